//! INSERT, UPDATE and DELETE inside WITH.
//!
//! The writes run one after the other in one transaction, and the rest of the statement reads what they
//! have returned from memory. As in PostgreSQL, no part's query sees the changes of another part.
//!
//! # Caveats
//!
//! * Constraints are checked after each part, so a referenced row must be written first.
//! * At most one part may update or delete the rows of a table, also through cascades.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::datatypes::Schema;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::catalog::TableProvider;
use datafusion::datasource::MemTable;
use datafusion::sql::sqlparser::ast::{self, SetExpr, Statement};
use futures::TryStreamExt;
use meridian_sql_catalog::{CatalogSnapshot, ReferentialAction};
use meridian_sql_parser::{fold, parse_query};
use meridian_sql_types::{ColumnDescription, SqlError};

use crate::context::{StatementContext, WithQueries};
use crate::dml::{self, Dml};
use crate::error_mapping::sql_error;
use crate::outcome::Outcome;
use crate::plan::{Inference, Parameters, Scope};
use crate::query;

/// The schema in which the results are found. No user can name it.
const SCHEMA: &str = "\u{1}with";

fn returns(query: &ast::Query) -> Option<bool> {
    match query.body.as_ref() {
        SetExpr::Insert(Statement::Insert(own)) => Some(own.returning.is_some()),
        SetExpr::Update(Statement::Update(own)) => Some(own.returning.is_some()),
        SetExpr::Delete(Statement::Delete(own)) => Some(own.returning.is_some()),
        _ => None,
    }
}

/// Whether a statement has writes in its WITH.
pub(super) fn are_in(statement: &Statement) -> bool {
    let Statement::Query(query) = statement else { return false };
    query.with.iter().flat_map(|with| &with.cte_tables).any(|own| returns(&own.query).is_some())
}

/// The writes in a statement's WITH, each with its name; and the statement that reads their results.
fn split(statement: &Statement) -> Result<(Vec<(String, Statement)>, Statement), SqlError> {
    let Statement::Query(query) = statement else { return Err(SqlError::internal("no WITH")) };
    let (mut main, mut writes) = (query.clone(), Vec::new());
    let mut with = main.with.take().ok_or_else(|| SqlError::internal("no WITH"))?;
    for mut table in std::mem::take(&mut with.cte_tables) {
        let Some(returns) = returns(&table.query) else {
            with.cte_tables.push(table);
            continue;
        };
        let name = fold(&table.alias.name);
        let result = parse_query(&format!(
            "SELECT * FROM \"{SCHEMA}\".{}",
            ast::Ident::with_quote('"', &name)
        ))?;
        let mut write = std::mem::replace(&mut table.query, Box::new(result));
        let mut visible = with.clone();
        visible.cte_tables.extend(write.with.take().into_iter().flat_map(|own| own.cte_tables));
        write.with = Some(visible).filter(|own| !own.cte_tables.is_empty());
        writes.push((name, Statement::Query(write)));
        with.cte_tables.extend(returns.then_some(table));
    }
    main.with = Some(with).filter(|own| !own.cte_tables.is_empty());
    Ok((writes, Statement::Query(main)))
}

fn relation(
    columns: &[ColumnDescription],
    batches: Vec<RecordBatch>,
) -> Result<Arc<dyn TableProvider>, SqlError> {
    let field = |(place, column): (usize, &ColumnDescription)| {
        let stored = batches.first().map_or_else(
            || column.pg_type.arrow_type(),
            |batch| batch.column(place).data_type().clone(),
        );
        column.pg_type.field(&column.name, true).with_data_type(stored)
    };
    let schema = Arc::new(Schema::new(columns.iter().enumerate().map(field).collect::<Vec<_>>()));
    let batches = batches
        .into_iter()
        .map(|batch| RecordBatch::try_new(Arc::clone(&schema), batch.columns().to_vec()));
    let batches = batches.collect::<Result<_, _>>().map_err(|error| sql_error(&error.into()))?;
    Ok(Arc::new(MemTable::try_new(schema, vec![batches]).map_err(|error| sql_error(&error))?))
}

/// Learns the types of the writes' parameters. Returns the main statement, and the scope to describe it in.
pub(super) fn describe(
    scope: &Scope,
    statement: &Statement,
    inference: &mut Inference,
) -> Result<(Scope, Statement), SqlError> {
    let ((writes, main), mut scope) = (split(statement)?, scope.clone());
    for (name, write) in writes {
        if let Some(columns) =
            Dml::of(&write).map(|write| write.describe(&scope, inference)).transpose()?.flatten()
        {
            scope = scope.placing((SCHEMA, &name), relation(&columns, Vec::new())?);
        }
    }
    Ok((scope, main))
}

/// A table, and those whose rows may change with its rows.
fn reach(snapshot: &CatalogSnapshot, table: u64) -> BTreeSet<u64> {
    let acts =
        |action| !matches!(action, ReferentialAction::NoAction | ReferentialAction::Restrict);
    let (mut found, mut waiting) = (BTreeSet::new(), vec![table]);
    while let Some(table) = waiting.pop() {
        if found.insert(table) {
            let referring = snapshot
                .references_to(table)
                .filter(|(_, key)| acts(key.on_delete) || acts(key.on_update));
            waiting.extend(
                referring
                    .map(|(other, _)| other)
                    .chain(snapshot.children(table))
                    .map(|other| other.id),
            );
        }
    }
    found
}

pub(super) async fn run(
    context: &mut StatementContext,
    statement: &Statement,
    parameters: &Parameters,
) -> Result<Outcome, SqlError> {
    let ((writes, main), scope, mut changed) =
        (split(statement)?, context.scope(), BTreeSet::new());
    for write in writes.iter().map(|(_, own)| own).chain([&main]).filter_map(Dml::of) {
        context.check_may_write(write.verb())?;
        if !write.only_adds()
            && !reach(&scope.snapshot, write.table(&scope)?.id)
                .into_iter()
                .all(|table| changed.insert(table))
        {
            return Err(SqlError::unsupported(
                "updating or deleting rows of one table in two parts of a statement is not supported",
            ));
        }
    }
    context.open_series();
    context.use_block().await?;
    let before =
        context.block_txn().ok_or_else(|| SqlError::internal("in no transaction"))?.own_writes();
    context.with_queries = Some(WithQueries { results: Vec::new(), before });
    let outcome = run_parts(context, &writes, &main, parameters).await;
    context.with_queries = None;
    outcome
}

async fn run_parts(
    context: &mut StatementContext,
    writes: &[(String, Statement)],
    main: &Statement,
    parameters: &Parameters,
) -> Result<Outcome, SqlError> {
    for (name, write) in writes {
        let write = Dml::of(write).ok_or_else(|| SqlError::internal("no write"))?;
        if let Outcome::Rows { columns, batches, .. } =
            dml::run(context, &write, parameters).await?
        {
            let rows = relation(&columns, batches.try_collect().await?)?;
            if let Some(own) = &mut context.with_queries {
                own.results.push(((SCHEMA, name.clone()), rows));
            }
        }
    }
    match (Dml::of(main), main) {
        (Some(write), _) => dml::run(context, &write, parameters).await,
        (None, Statement::Query(query)) => query::select(context, None, query, parameters).await,
        _ => Err(SqlError::internal("no query")),
    }
}
