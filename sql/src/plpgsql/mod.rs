//! Functions, procedures and DO blocks in PL/pgSQL (PostgreSQL's manual, chapter 43), and functions in SQL.
//! [`parser`] compiles a text into a [`program`], which the [`interpreter`] runs in the caller's transaction.
//! `docs/routines.md` lists what is supported.
//!
//! ```sql
//! CREATE PROCEDURE transfer(source int, target int, amount numeric, INOUT rest numeric)
//! LANGUAGE plpgsql AS $$
//! BEGIN
//!   UPDATE accounts SET balance = balance - amount WHERE id = source RETURNING balance INTO rest;
//!   IF rest < 0 THEN
//!     RAISE EXCEPTION 'account % has not enough', source;
//!   END IF;
//!   UPDATE accounts SET balance = balance + amount WHERE id = target;
//! END $$;
//! ```
//!
//! # Stale definitions
//!
//! A gateway with a stale catalog (see [`crate::ddl`]) may run a procedure that was replaced.
//! Replacing or dropping one therefore raises the versions of the tables that it names. Their
//! tablets refuse the old statements, and the gateway reloads the catalog and sees the change.
//!
//! # Caveats
//!
//! * Procedures are in `public`, and no routine can be overloaded.
//! * A procedure that names no table can be stale.
//! * Under Calvin, a re-executed procedure ([`deterministic`]) is limited to the statements of its first
//!   run ([`budget`]). One of them may still meet far more rows, and later transactions wait for it.

mod budget;
mod call;
mod conditions;
mod deterministic;
mod function;
mod interpreter;
mod names;
mod parser;
mod program;
mod reexecution;
mod routing;

pub(crate) use call::{call, describe, run_block};
pub(crate) use function::{call_function, fire, uses_tables};
pub(crate) use reexecution::{SentNotice, reexecute};
pub(crate) use routing::{needs_gateway, route};

use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::sql::sqlparser::ast;
use futures::future::BoxFuture;
use meridian_sql_catalog::{FunctionInfo, PUBLIC, ProcedureInfo, TableInfo};
use meridian_sql_parser::{Kind, Statement, fold};
use meridian_sql_types::{PgType, SqlError};

use self::program::Program;
use crate::bind::Unbound;
use crate::context::StatementContext;
use crate::plan::Scope;
use crate::plan::cache::{CacheKey, Cached};
use crate::prepared::Prepared;
use crate::reply::Reply;

impl Cached for Program {}

/// Reads a procedure's text.
///
/// # Errors
/// `42601`, `0A000` and others for what is wrong with it.
pub(crate) fn read(scope: &Scope, procedure: &ProcedureInfo) -> Result<Program, SqlError> {
    parser::read(scope, procedure, None, None).map_err(without_position)
}

/// Reads a function's text. That of a trigger function can run only if it is read for a table.
pub(crate) fn read_function(
    scope: &Scope,
    function: &FunctionInfo,
    table: Option<&TableInfo>,
) -> Result<Program, SqlError> {
    parser::read(scope, &function.routine, Some(function), table).map_err(without_position)
}

/// A position in a routine's text would be taken for one in the client's statement.
fn without_position(mut error: SqlError) -> SqlError {
    error.position = None;
    error
}

/// Refuses the statements that no routine can run, and changes in a function that `is_read_only`.
fn check_statement(statement: &Statement, is_read_only: bool) -> Result<(), SqlError> {
    let ast = statement.ast().map(AsRef::as_ref);
    let refused = match statement.kind() {
        _ if statement.as_of().is_some() => "AS OF SYSTEM TIME in a procedure is not supported",
        Kind::Control(_) => "unsupported transaction command in PL/pgSQL",
        Kind::Copy(_) => "cannot COPY to/from client in PL/pgSQL",
        Kind::Cursor(_) => "SQL statements on cursors are not supported in a routine",
        _ if is_read_only && ast.and_then(Unbound::of).is_none_or(|it| it.writes()) => {
            "a statement that writes is not allowed in a non-volatile function"
        }
        _ => return Ok(()),
    };
    Err(SqlError::unsupported(refused))
}

/// The name of a procedure, which is in `public`.
pub(crate) fn named(name: &ast::ObjectName) -> Result<String, SqlError> {
    let parts: Vec<_> = name.0.iter().filter_map(|part| part.as_ident().map(fold)).collect();
    match parts.as_slice() {
        [name] => Ok(name.clone()),
        [schema, name] if schema == PUBLIC => Ok(name.clone()),
        _ => {
            Err(SqlError::unsupported("procedures outside of the schema public are not supported"))
        }
    }
}

/// Runs the SQL statements of a routine. The session implements it.
pub(crate) trait Executor: Send + Sync {
    fn context(&self) -> &StatementContext;

    fn context_mut(&mut self) -> &mut StatementContext;

    /// Whether it runs a statement that another node has forwarded.
    fn is_guest(&self) -> bool {
        false
    }

    fn prepare<'a>(
        &'a self,
        statement: &'a Statement,
        types: &'a [Option<PgType>],
    ) -> BoxFuture<'a, Result<Prepared, SqlError>>;

    /// Runs a statement as part of the context's transaction.
    fn execute<'a>(
        &'a mut self,
        prepared: &'a Prepared,
        parameters: Vec<ScalarValue>,
    ) -> BoxFuture<'a, Result<Reply, SqlError>>;
}

/// The program of a procedure, under the executor's current catalog and settings, if its role may run it.
fn compiled(executor: &dyn Executor, of: &ProcedureInfo) -> Result<Arc<Program>, SqlError> {
    let scope = executor.context().scope();
    scope.require_usage(PUBLIC)?;
    scope.require_execute(of.id, ("procedure", &of.name))?;
    scope.cached(CacheKey::of_object(&scope, of.id), || read(&scope, of))
}
