//! Finds the relations and columns that a view's query depends on.
//!
//! The query is planned over empty relations that have only names and columns. The plan then shows
//! the origin of each column that it uses.

use std::collections::BTreeSet;

use std::sync::{Arc, Mutex, PoisonError};

use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, Constraints, Result, internal_err};
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::{Distinct, Expr, LogicalPlan, Subquery, TableSource, TableType};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::{CatalogSnapshot, ColumnInfo, SourceColumn, ViewInfo, ViewSource};
use meridian_sql_parser::inspect::names_of_with;
use meridian_sql_types::SqlError;
use meridian_truetime_macros::async_impl;

use crate::error_mapping::sql_error;
use crate::plan::{Relations, Scope};
use crate::rewrite::rewritten;

/// A relation that users created, in name only.
#[derive(Debug)]
struct Named {
    source: ViewSource,
    schema: SchemaRef,
    constraints: Option<Constraints>,
}

#[async_impl]
impl TableProvider for Named {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn constraints(&self) -> Option<&Constraints> {
        self.constraints.as_ref()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    async fn scan(
        &self,
        _: &dyn Session,
        _: Option<&[usize]>,
        _: &[Expr],
        _: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        internal_err!("a relation that is only named was to be read")
    }
}

/// Relations, of which those that users created are only named.
struct Names {
    others: Arc<dyn Relations>,
    snapshot: Arc<CatalogSnapshot>,
    /// Schemas and names that were asked for.
    asked: Mutex<BTreeSet<(String, String)>>,
}

impl Names {
    fn named(&self, (schema, name): (&str, &str), relation: u64, columns: &[ColumnInfo]) -> Named {
        let asked = (schema.to_owned(), name.to_owned());
        self.asked.lock().unwrap_or_else(PoisonError::into_inner).insert(asked);
        let column = |column: &ColumnInfo| {
            let (id, name) = (column.id, column.name.clone());
            SourceColumn { id, name, used: false }
        };
        let fields = columns.iter().map(|column| column.pg_type.field(&column.name, true));
        let schema_of = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
        let columns = columns.iter().map(column).collect();
        let (schema, name) = (schema.to_owned(), name.to_owned());
        let source = ViewSource { relation, schema, name, columns };
        Named { source, schema: schema_of, constraints: None }
    }
}

impl Relations for Names {
    fn table(&self, schema: &str, name: &str) -> Option<Arc<dyn TableProvider>> {
        if let Some(view) = self.snapshot.view(schema, name) {
            return Some(Arc::new(self.named((schema, name), view.id, &view.columns)));
        }
        let real = self.others.table(schema, name)?;
        let Some(table) = self.snapshot.table(schema, name).filter(|table| !table.is_system())
        else {
            return Some(real);
        };
        let named = self.named((schema, name), table.id, &table.columns[..table.shown()]);
        // What it is unique by, a query may group by.
        Some(Arc::new(Named { constraints: real.constraints().cloned(), ..named }))
    }

    fn view(&self, _: &str, _: &str) -> Option<Arc<ViewInfo>> {
        None
    }

    fn has_schema(&self, schema: &str) -> bool {
        self.others.has_schema(schema)
    }
}

/// The relations that users created and a query reads.
///
/// # Errors
/// Whatever is wrong with the query.
pub(super) fn sources(scope: &Scope, query: &ast::Query) -> Result<Vec<ViewSource>, SqlError> {
    let (others, snapshot) = (Arc::clone(&scope.relations), Arc::clone(&scope.snapshot));
    let names = Arc::new(Names { others, snapshot, asked: Mutex::default() });
    let mut naming = scope.clone();
    naming.relations = Arc::clone(&names) as Arc<dyn Relations>;
    let plan = naming.plan_query(rewritten(query)?, &[])?;
    let mut uses = Uses::default();
    plan.apply_with_subqueries(|node| uses.look_at(node)).map_err(|e| sql_error(&e))?;
    for place in 0..plan.schema().fields().len() {
        uses.trace(&plan, place);
    }
    let asked = names.asked.lock().unwrap_or_else(PoisonError::into_inner);
    let is_read = |schema: &str, name: &str| {
        uses.sources.iter().any(|source| source.schema == schema && source.name == name)
    };
    // A name may stand for a query of WITH. Else it is in one that the plan leaves out, but has to be there.
    let own = names_of_with(query);
    if let Some((_, name)) =
        asked.iter().find(|(schema, name)| !is_read(schema, name) && !own.contains(name))
    {
        let message = "a query of WITH that is not used is not supported in a view";
        return Err(SqlError::unsupported(message).detail(format!("It reads \"{name}\".")));
    }
    Ok(uses.finish())
}

/// What a plan reads, as far as it was looked at.
#[derive(Default)]
struct Uses {
    sources: Vec<ViewSource>,
    /// Names of columns that can't be followed: whatever is called so is used.
    loose: BTreeSet<String>,
}

impl Uses {
    /// The relation that a scan reads, if it is one of those.
    fn source(&mut self, scanned: &Arc<dyn TableSource>) -> Option<&mut ViewSource> {
        let provider = source_as_provider(scanned).ok()?;
        let named = &provider.downcast_ref::<Named>()?.source;
        let same =
            |known: &ViewSource| (&known.schema, &known.name) == (&named.schema, &named.name);
        let place = self.sources.iter().position(same).unwrap_or_else(|| {
            self.sources.push(named.clone());
            self.sources.len() - 1
        });
        self.sources.get_mut(place)
    }

    fn look_at(&mut self, node: &LogicalPlan) -> Result<TreeNodeRecursion> {
        match node {
            LogicalPlan::TableScan(scan) => {
                self.source(&scan.source);
            }
            // LATERAL: what it refers to stands beside it.
            LogicalPlan::Subquery(subquery) => {
                self.loose.extend(outer_columns(subquery).map(|column| column.name.clone()));
            }
            _ => {}
        }
        node.apply_expressions(|expr| {
            expr.apply(|expr| {
                match expr {
                    Expr::Column(column) => self.column(node, column),
                    Expr::ScalarSubquery(subquery) => self.outer(node, subquery),
                    Expr::Exists(exists) => self.outer(node, &exists.subquery),
                    Expr::InSubquery(within) => self.outer(node, &within.subquery),
                    Expr::SetComparison(compared) => self.outer(node, &compared.subquery),
                    _ => {}
                }
                Ok(TreeNodeRecursion::Continue)
            })
        })
    }

    /// A subquery mentions columns of what is around it.
    fn outer(&mut self, node: &LogicalPlan, subquery: &Subquery) {
        for column in outer_columns(subquery) {
            self.column(node, column);
        }
    }

    /// An expression of a node mentions a column.
    fn column(&mut self, node: &LogicalPlan, column: &Column) {
        let mut found = false;
        for input in node.inputs() {
            if let Some(place) = input.schema().maybe_index_of_column(column) {
                self.trace(input, place);
                found = true;
            }
        }
        if !found {
            self.loose.insert(column.name.clone());
        }
    }

    /// Follows a column of a node's result to where it comes from.
    fn trace(&mut self, node: &LogicalPlan, place: usize) {
        match node {
            LogicalPlan::TableScan(scan) => {
                let name = scan.projected_schema.field(place).name();
                let source = self.source(&scan.source);
                let mut columns = source.into_iter().flat_map(|source| &mut source.columns);
                if let Some(column) = columns.find(|column| column.name == *name) {
                    column.used = true;
                }
            }
            LogicalPlan::SubqueryAlias(alias) => self.trace(&alias.input, place),
            LogicalPlan::Union(union) => {
                union.inputs.iter().for_each(|input| self.trace(input, place));
            }
            // What these are made of, their expressions mention.
            LogicalPlan::Projection(_)
            | LogicalPlan::Aggregate(_)
            | LogicalPlan::Distinct(Distinct::On(_))
            | LogicalPlan::Values(_)
            | LogicalPlan::EmptyRelation(_) => {}
            other => {
                let (of, field) = other.schema().qualified_field(place);
                self.column(other, &Column::new(of.cloned(), field.name()));
            }
        }
    }

    fn finish(mut self) -> Vec<ViewSource> {
        for column in self.sources.iter_mut().flat_map(|source| &mut source.columns) {
            column.used |= self.loose.contains(&column.name);
        }
        self.sources
    }
}

fn outer_columns(subquery: &Subquery) -> impl Iterator<Item = &Column> {
    subquery.outer_ref_columns.iter().filter_map(|outer| match outer {
        Expr::OuterReferenceColumn(_, column) | Expr::Column(column) => Some(column),
        _ => None,
    })
}
