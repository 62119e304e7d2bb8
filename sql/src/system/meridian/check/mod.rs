//! `meridian.check('table')`: compares a table's replicas with each other, and its indexes with the
//! table, all at one timestamp.
//!
//! DataFusion evaluates the arguments of table functions before parameters are bound. A call is
//! therefore planned as a scan of a hidden relation, with the argument as a filter that the scan
//! consumes ([`query`](meridian_sql_catalog::admin_functions::check::query)).

mod indexes;

use std::fmt;
use std::sync::Arc;

use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{Result, ScalarValue};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, Operator, TableProviderFilterPushDown, TableType};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use meridian_sql_catalog::admin_functions::check::{ARGUMENT, COLUMNS, NAME, misplaced};
use meridian_sql_catalog::codec::whole_table;
use meridian_sql_catalog::index_entries::Entries;
use meridian_sql_catalog::key_text::readable_bound;
use meridian_sql_catalog::{CatalogSnapshot, TableInfo};
use meridian_sql_types::error::external;
use meridian_sql_types::{PgType, SqlError, SqlState};
use meridian_storage::{NodeId, TabletId};
use meridian_txn::{CommitProtocol, ReplicaCheck, Verdict};

use super::{integers, list, texts};
use crate::error_mapping::txn_error;
use crate::tablets::Tablets;
use crate::tablets::catalog_cache::CatalogCache;

/// What a check reads through.
#[derive(Clone)]
pub(crate) struct Checker {
    /// Compiles an index of a table in a catalog.
    pub(crate) entries: EntriesOf,

    pub(crate) tablets: Arc<dyn Tablets>,
    pub(crate) catalog: Arc<CatalogCache>,
    pub(crate) protocol: CommitProtocol,
}

/// Finds the table that the argument names.
type EntriesOf = Arc<
    dyn Fn(&Arc<CatalogSnapshot>, &Arc<TableInfo>, &Arc<TableInfo>) -> Result<Entries, SqlError>
        + Send
        + Sync,
>;

impl fmt::Debug for Checker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(NAME)
    }
}

type Resolve = Box<dyn Fn(&str) -> Result<Arc<TableInfo>, SqlError> + Send + Sync>;

/// The hidden relation.
pub(crate) fn relation(checker: Checker, resolve: Resolve) -> Arc<dyn TableProvider> {
    let columns = COLUMNS.into_iter().chain([(ARGUMENT, PgType::Text)]);
    let fields: Vec<_> = columns.map(|(name, pg_type)| pg_type.field(name, true)).collect();
    Arc::new(Relation { schema: Arc::new(Schema::new(fields)), checker, resolve })
}

struct Relation {
    schema: SchemaRef,
    checker: Checker,
    resolve: Resolve,
}

impl fmt::Debug for Relation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(NAME)
    }
}

/// The argument, if the filter is the one that carries it.
fn argument(filter: &Expr) -> Option<&Expr> {
    let Expr::BinaryExpr(binary) = filter else { return None };
    let is_column = |side: &Expr| side.try_as_col().is_some_and(|column| column.name == ARGUMENT);
    let sides = [(&*binary.left, &*binary.right), (&*binary.right, &*binary.left)];
    let (_, argument) = sides.into_iter().find(|(side, _)| is_column(side))?;
    (binary.op == Operator::Eq).then_some(argument)
}

/// The value of a constant, with any casts removed.
fn constant(expr: &Expr) -> Option<&ScalarValue> {
    match expr {
        Expr::Literal(value, _) => Some(value),
        Expr::Cast(cast) => constant(&cast.expr),
        Expr::Alias(alias) => constant(&alias.expr),
        _ => None,
    }
}

impl Relation {
    fn plan(
        &self,
        projection: Option<&[usize]>,
        filters: &[Expr],
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let value = filters.iter().find_map(argument).and_then(constant);
        let name = value.and_then(ScalarValue::try_as_str).flatten();
        let name = name.ok_or_else(|| external(misplaced()))?;
        let table = (self.resolve)(name).map_err(external)?;
        let (schema, checker) = (Arc::clone(&self.schema), self.checker.clone());
        let run: Arc<dyn PartitionStream> =
            Arc::new(Run { schema: Arc::clone(&schema), checker, table });
        Ok(Arc::new(StreamingTableExec::try_new(schema, vec![run], projection, [], false, None)?))
    }
}

impl TableProvider for Relation {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::View
    }

    fn supports_filters_pushdown(
        &self,
        filters: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>> {
        let support = |filter: &&Expr| match argument(filter) {
            Some(_) => TableProviderFilterPushDown::Exact,
            None => TableProviderFilterPushDown::Unsupported,
        };
        Ok(filters.iter().map(support).collect())
    }

    fn scan<'s: 'f, 'a: 'f, 'p: 'f, 'e: 'f, 'f>(
        &'s self,
        _: &'a dyn Session,
        projection: Option<&'p [usize]>,
        filters: &'e [Expr],
        _: Option<usize>,
    ) -> BoxFuture<'f, Result<Arc<dyn ExecutionPlan>>> {
        Box::pin(std::future::ready(self.plan(projection, filters)))
    }
}

/// A check that starts when its rows are read, so that EXPLAIN does not run it.
#[derive(Debug)]
struct Run {
    schema: SchemaRef,
    checker: Checker,
    table: Arc<TableInfo>,
}

impl PartitionStream for Run {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let findings = check(self.checker.clone(), Arc::clone(&self.table)).map_err(external);
        let schema = Arc::clone(&self.schema);
        let rows = findings.boxed().map(move |findings| batch(schema, &findings?));
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.schema), rows.into_stream()))
    }
}

/// A row of the result.
struct Finding {
    relation: String,
    /// The replica that it describes; none for the comparison of an index with its table.
    replica: Option<(TabletId, NodeId)>,
    status: &'static str,
    rows: Option<u64>,
    detail: Option<String>,
}

fn batch(schema: SchemaRef, findings: &[Finding]) -> Result<RecordBatch> {
    let all = || findings.iter();
    let kind = |finding: &Finding| if finding.replica.is_some() { "replica" } else { "index" };
    let columns = vec![
        texts(all().map(|finding| Some(&finding.relation))),
        texts(all().map(|finding| Some(kind(finding)))),
        integers(all().map(|finding| finding.replica.map(|(tablet, _)| tablet.get()))),
        integers(all().map(|finding| finding.replica.map(|(_, node)| node.get()))),
        texts(all().map(|finding| Some(finding.status))),
        integers(all().map(|finding| finding.rows)),
        texts(all().map(|finding| finding.detail.as_ref())),
        texts(all().map(|_| None::<&str>)),
    ];
    Ok(RecordBatch::try_new(schema, columns)?)
}

fn qualified(relation: &TableInfo) -> String {
    format!("{}.{}", relation.schema, relation.name)
}

async fn check(checker: Checker, named: Arc<TableInfo>) -> Result<Vec<Finding>, SqlError> {
    let tablets = checker.tablets.as_ref();
    let at = tablets.present(checker.protocol).await.map_err(|error| txn_error(&error))?;
    let _reading = tablets.readers().read_at(at);
    // The definitions must be those of the timestamp: an index may become ready at any moment.
    let catalog = Arc::clone(&checker.catalog.as_of(at).await?.snapshot);
    let Some(table) = catalog.table_by_id(named.id) else {
        let message = format!("relation \"{}\" does not exist", named.name);
        return Err(SqlError::new(SqlState::UNDEFINED_TABLE, message)
            .detail("Only committed tables can be checked."));
    };
    let indexes: Vec<_> = catalog.indexes_of(table.id).collect();
    // An interleaved index is stored in the tablets of its table.
    let mut stored = vec![table];
    stored.extend(indexes.iter().copied().filter(|index| index.root != table.root));
    let mut findings = Vec::new();
    for relation in stored {
        let checks = tablets.compare_replicas(&whole_table(relation), at).await;
        for check in checks.map_err(|error| txn_error(&error))? {
            findings.push(of_replica(&catalog, relation, check));
        }
    }
    for index in indexes {
        findings.push(
            indexes::check(tablets, table, (checker.entries)(&catalog, table, index)?, at).await?,
        );
    }
    Ok(findings)
}

fn of_replica(catalog: &CatalogSnapshot, relation: &TableInfo, check: ReplicaCheck) -> Finding {
    let ReplicaCheck { tablet, node, rows, verdict } = check;
    let (status, rows, detail) = match verdict {
        Verdict::Same => ("ok", Some(rows), None),
        Verdict::Unverified => {
            ("unverified", Some(rows), Some("no other replica could be read".to_owned()))
        }
        Verdict::Differs { range, from } => {
            let start = readable_bound(catalog, Some(&range.start));
            let end = readable_bound(catalog, range.end.as_deref());
            let detail = format!("differs from nodes {} between {start} and {end}", list(&from));
            ("differs", Some(rows), Some(detail))
        }
        Verdict::Unreachable(error) => ("unreachable", None, Some(error.to_string())),
        Verdict::Failed(error) => ("error", None, Some(error.to_string())),
    };
    Finding { relation: qualified(relation), replica: Some((tablet, node)), status, rows, detail }
}
