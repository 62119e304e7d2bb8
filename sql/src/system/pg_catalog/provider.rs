//! The catalogs' relations as DataFusion's tables. Their rows are made when they are scanned.

use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{SchemaProvider, Session, TableProvider};
use datafusion::common::Result;
use datafusion::datasource::TableType;
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown};
use datafusion::physical_plan::ExecutionPlan;
use meridian_truetime_macros::async_impl;

use super::definition::{self, Definition};
use super::listing::{Listing, equality};
use super::state::CatalogState;

/// A schema of system catalogs.
#[derive(Debug)]
pub(super) struct Schema {
    name: &'static str,
    world: Arc<CatalogState>,
}

impl Schema {
    pub(super) fn new(name: &'static str, world: Arc<CatalogState>) -> Self {
        Self { name, world }
    }

    fn definition(&self, name: &str) -> Option<&'static Definition> {
        definition::relations(self.name)?.get(name)
    }
}

#[async_impl]
impl SchemaProvider for Schema {
    fn table_names(&self) -> Vec<String> {
        let relations = definition::relations(self.name).into_iter().flatten();
        relations.map(|(name, _)| (*name).to_owned()).collect()
    }

    async fn table(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>> {
        let relation = |definition| Relation { definition, world: Arc::clone(&self.world) };
        Ok(self.definition(name).map(|found| Arc::new(relation(found)) as Arc<dyn TableProvider>))
    }

    fn table_exist(&self, name: &str) -> bool {
        self.definition(name).is_some()
    }
}

/// A relation of a system catalog, over the world that its rows are made from.
#[derive(Debug)]
struct Relation {
    definition: &'static Definition,
    world: Arc<CatalogState>,
}

#[async_impl]
impl TableProvider for Relation {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.definition.arrow)
    }

    fn table_type(&self) -> TableType {
        TableType::View
    }

    fn supports_filters_pushdown(
        &self,
        filters: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>> {
        let support = |filter: &&Expr| match equality(self.definition, filter) {
            Some(_) => TableProviderFilterPushDown::Inexact,
            None => TableProviderFilterPushDown::Unsupported,
        };
        Ok(filters.iter().map(support).collect())
    }

    async fn scan(
        &self,
        _: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        _: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Listing::new(self.definition, filters, projection).plan(&self.world).await
    }
}
