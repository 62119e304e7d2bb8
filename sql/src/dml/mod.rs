//! DML: INSERT, UPDATE and DELETE. DataFusion runs a source query, and this module turns its rows
//! into mutations.
//!
//! A statement runs in the session's transaction, or in its own ([`run`]). Its source query reads
//! under locks, with update locks on the target table. A [`writer`] checks the changed rows and hands
//! them to the transaction. Writes inside WITH are parts of one statement ([`with`]).
//!
//! In a block, an insert checks at once that its key is new. An autocommit statement leaves that to
//! the commit, which saves a round trip.

mod changes;
mod checks;
mod conflict;
mod copy_from;
mod deferred;
mod foreign_keys;
mod insert;
mod interleave;
mod leader;
mod privileges;
mod returning;
mod rows;
mod run;
mod source_query;
mod target;
mod update;
mod values;
mod violations;
mod with;
mod work;
mod writer;

pub(crate) use copy_from::{copied_columns, copy, lock_copied, readable_columns};
pub(crate) use deferred::check_deferred;
pub(crate) use leader::only_leader;
pub(crate) use run::{carry_out, evaluate, evaluate_rows, fill, run, run_within, truncate};
pub(crate) use values::{check_default, next_of};
pub(crate) use writer::limit_memory;

use std::sync::Arc;

use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::TableInfo;
use meridian_sql_types::{ColumnDescription, SqlError};

use self::returning::Returning;
use self::target::Target;
use self::work::Work;
use crate::context::StatementContext;
use crate::copy::{Copied, Record};
use crate::error_mapping::sql_error;
use crate::expr::Routine;
use crate::plan::{Inference, Parameters, Scope, describe_query, template};
use crate::rewrite;

/// How many keys are looked up with one request.
const LOOKUPS: usize = 1_000;

/// A statement that writes, and the WITH in front of it.
#[derive(Clone, Copy)]
pub(crate) struct Dml<'a> {
    with: Option<&'a ast::With>,
    write: Verb<'a>,
    /// The statement's text, under which its compiled parts are cached.
    text: Option<&'a Arc<str>>,
}

#[derive(Clone, Copy)]
enum Verb<'a> {
    Insert(&'a ast::Insert),
    Update(&'a ast::Update),
    Delete(&'a ast::Delete),
    Copy(&'a Copied, &'a [Record]),
    /// All rows go, and all that have anything to do with them.
    Truncate(&'a ast::Delete),
    /// A query that has writes in its WITH.
    Select(&'a ast::Query),
}

impl<'a> Dml<'a> {
    /// The statement, if it writes.
    pub(crate) fn of(statement: &'a ast::Statement) -> Option<Self> {
        let (with, statement) = match statement {
            ast::Statement::Query(query) => match query.body.as_ref() {
                ast::SetExpr::Insert(write)
                | ast::SetExpr::Update(write)
                | ast::SetExpr::Delete(write) => (query.with.as_ref(), write),
                _ => {
                    let with = query.with.as_ref().filter(|with| with::has_writes(with));
                    return with.map(|_| Self { with, write: Verb::Select(query), text: None });
                }
            },
            statement => (None, statement),
        };
        let write = match statement {
            ast::Statement::Insert(insert) => Verb::Insert(insert),
            ast::Statement::Update(update) => Verb::Update(update),
            ast::Statement::Delete(delete) => Verb::Delete(delete),
            _ => return None,
        };
        Some(Self { with, write, text: None })
    }

    /// Lets the statement take the fast path; `text` is all of it.
    pub(crate) fn with_text(self, text: &'a Arc<str>) -> Self {
        Self { text: Some(text), ..self }
    }

    /// Whether it is a query, whose writes are all in its WITH.
    pub(crate) fn is_select(&self) -> bool {
        matches!(self.write, Verb::Select(_))
    }

    /// Whether it only adds rows, or changes none itself.
    fn only_adds(&self) -> bool {
        self.is_select() || matches!(self.write, Verb::Insert(insert) if insert.on.is_none())
    }

    /// The routines that it calls, outside of the views that it reads.
    fn routines(&self, scope: &Scope) -> Vec<Routine> {
        let mut all = match self.write {
            Verb::Insert(insert) => scope.routines_in(insert),
            Verb::Update(update) => scope.routines_in(update),
            Verb::Delete(delete) => scope.routines_in(delete),
            Verb::Select(query) => scope.routines_in(query),
            Verb::Copy(..) | Verb::Truncate(_) => Vec::new(),
        };
        all.extend(self.with.into_iter().flat_map(|with| scope.routines_in(with)));
        all
    }

    /// Whether it has RETURNING.
    pub(crate) fn returns_rows(&self) -> bool {
        self.is_select() || matches!(self.returning(), Ok(Some(_)))
    }

    /// The table that it writes.
    pub(crate) fn table(&self, scope: &Scope) -> Result<Arc<TableInfo>, SqlError> {
        Ok(match self.write {
            Verb::Insert(insert) => Target::of(scope, target::name(insert)?, "INSERT")?.table,
            Verb::Update(update) => update::updated(scope, update)?.table,
            Verb::Delete(delete) | Verb::Truncate(delete) => update::deleted(scope, delete)?.table,
            Verb::Copy(copied, _) => target::table(scope, &copied.table)?,
            Verb::Select(_) => return Err(SqlError::internal("a query has no target")),
        })
    }

    /// What it is called.
    pub(crate) fn verb(&self) -> &'static str {
        match self.write {
            Verb::Insert(_) => "INSERT",
            Verb::Update(_) => "UPDATE",
            Verb::Delete(_) => "DELETE",
            Verb::Truncate(_) => "TRUNCATE",
            Verb::Copy(..) => "COPY",
            Verb::Select(_) => "SELECT",
        }
    }

    /// Its command tag, but for the number of rows.
    fn tag(&self) -> &'static str {
        match self.write {
            Verb::Insert(_) => "INSERT 0",
            _ => self.verb(),
        }
    }

    fn returning(&self) -> Result<Option<Returning<'a>>, SqlError> {
        match self.write {
            Verb::Insert(insert) => {
                let with_queries = |clause| Returning { with: self.with, ..clause };
                Ok(insert::returning(insert)?.map(with_queries))
            }
            Verb::Update(update) => Ok(update::returning_of_update(update, self.with)),
            Verb::Delete(delete) => update::returning_of_delete(delete, self.with),
            Verb::Copy(..) | Verb::Truncate(_) | Verb::Select(_) => Ok(None),
        }
    }

    /// The types of its parameters, and what it returns.
    pub(crate) fn describe(
        &self,
        scope: &Scope,
        inference: &mut Inference,
    ) -> Result<Option<Arc<[ColumnDescription]>>, SqlError> {
        if self.with.is_some_and(with::has_writes) {
            return with::describe(scope, self, inference);
        }
        let (scope, with) = (&self.authorized(scope.clone())?, self.with);
        match self.write {
            Verb::Insert(insert) => insert::infer(scope, (insert, with), inference)?,
            Verb::Update(update) => update::infer_update(scope, (update, with), inference)?,
            Verb::Delete(delete) => update::infer_delete(scope, (delete, with), inference)?,
            Verb::Select(query) => {
                let query = ast::Query { with: with.cloned(), ..query.clone() };
                return describe_query(scope, None, &query, inference).map(Some);
            }
            Verb::Copy(..) | Verb::Truncate(_) => {}
        }
        let returning = self.returning()?;
        returning.map(|returning| returning.describe(scope, inference)).transpose()
    }
}

/// What EXPLAIN says of a write: what it does, to which table, and the physical plan of the reading part.
pub(crate) async fn explain(
    context: &StatementContext,
    statement: &Dml<'_>,
    parameters: &Parameters,
) -> Result<(&'static str, Arc<TableInfo>, Option<Arc<dyn ExecutionPlan>>), SqlError> {
    if statement.with.is_some_and(with::has_writes) {
        return Err(SqlError::unsupported("EXPLAIN of a write inside WITH is not supported"));
    }
    let (scope, with) = (statement.authorized(context.scope())?, statement.with);
    let (verb, table, plan) = match statement.write {
        Verb::Insert(insert) => {
            let (table, plan) = insert::reading(&scope, (insert, with), parameters)?;
            ("Insert", table, plan)
        }
        Verb::Update(update) => {
            let (table, plan) = update::reading_of_update(&scope, (update, with), parameters)?;
            ("Update", table, Some(plan))
        }
        Verb::Delete(delete) => {
            let (table, plan) = update::reading_of_delete(&scope, (delete, with), parameters)?;
            ("Delete", table, Some(plan))
        }
        Verb::Copy(..) | Verb::Truncate(_) | Verb::Select(_) => {
            return Err(SqlError::internal("this write is not explained"));
        }
    };
    let physical = match plan {
        Some(plan) => {
            let physical = scope.physical(&plan).await;
            Some(physical.map_err(|e| sql_error(&e))?)
        }
        None => None,
    };
    Ok((verb, table, physical))
}

/// The types of parameters in the reading part of a write. If all are known, its plan is kept for when it runs.
fn infer_reading(
    scope: &Scope,
    query: &ast::Query,
    inference: &mut Inference,
) -> Result<(), SqlError> {
    if inference.is_complete() {
        let text = Some(query.to_string().into());
        return template::template(scope, text, query, &inference.fields()).map(drop);
    }
    let plan = scope.plan_query(rewrite::rewritten(query)?, &inference.fields())?;
    inference.learn(&plan)
}

/// The plan of the reading part of a write, with its parameters in place.
fn reading_plan(
    scope: &Scope,
    query: &ast::Query,
    parameters: &Parameters,
) -> Result<LogicalPlan, SqlError> {
    template::plan(scope, Some(query.to_string().into()), query, parameters)
}
