//! A parsed statement, and the kinds of statement that sqlparser does not parse.

pub(crate) mod alter_table;
pub mod command;
pub mod control;
pub mod copy;
pub mod cursor;
pub mod definition;
pub mod extension;
pub mod object;
pub mod privileges;
pub mod role;
pub mod routine;
pub mod trigger;
pub mod types;

use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use meridian_sql_types::SqlError;

use self::command::Command;
use self::control::Control;
use self::copy::Copying;
use self::cursor::CursorStatement;
use self::definition::Definition;
use crate::tokens::tokenize;
use crate::{error_position, normalize};

/// One statement, parsed.
#[derive(Clone, Debug)]
pub struct Statement {
    pub(crate) sql: Arc<str>,
    /// So many characters stood before it in what the client sent, if it is the client's own text.
    pub(crate) before: Option<usize>,
    pub(crate) kind: Kind,
    pub(crate) steps: Vec<Kind>,
    pub(crate) lock_mode: Option<usize>,
    pub(crate) command: Option<Arc<Command>>,
    /// AS OF SYSTEM TIME.
    pub(crate) as_of: Option<Arc<str>>,
    /// Known if the statement was parsed from its text.
    pub(crate) fingerprint: Option<u64>,
}

/// What a statement is.
#[derive(Clone, Debug)]
pub enum Kind {
    /// Nothing to do.
    Empty,
    /// About the transaction that it stands in.
    Control(Arc<Control>),
    /// About cursors.
    Cursor(Arc<CursorStatement>),
    /// COPY.
    Copy(Arc<Copying>),
    /// What sqlparser doesn't know.
    Definition(Arc<Definition>),
    /// Any statement that sqlparser parses.
    Sql(Arc<ast::Statement>),
}

impl Statement {
    /// Its own text, without what precedes or follows it.
    #[must_use]
    pub fn sql(&self) -> &str {
        &self.sql
    }

    /// One that stood within another.
    #[must_use]
    pub fn of(ast: Arc<ast::Statement>) -> Self {
        Self {
            sql: Arc::from(ast.to_string()),
            before: None,
            kind: Kind::Sql(ast),
            steps: Vec::new(),
            lock_mode: None,
            command: None,
            as_of: None,
            fingerprint: None,
        }
    }

    /// An error with the place of what it is about, where PostgreSQL tells it: not of what is dropped or altered.
    #[must_use]
    pub fn locate(&self, mut error: SqlError) -> SqlError {
        let tells = self.ast().is_some_and(|ast| {
            matches!(
                ast.as_ref(),
                ast::Statement::Query(_)
                    | ast::Statement::Insert(_)
                    | ast::Statement::Update(_)
                    | ast::Statement::Delete(_)
                    | ast::Statement::Explain { .. }
                    | ast::Statement::CreateView(_)
            )
        });
        if let (None, Some(before), true) = (error.position, self.before, tells) {
            error.position = error_position::of(&error, &self.sql).map(|at| before + at);
        }
        error
    }

    /// Whether its text is the one that was parsed, and was not printed from its syntax.
    #[must_use]
    pub fn is_verbatim(&self) -> bool {
        self.before.is_some()
    }

    /// Equal for statements that differ only in constants, layout and the case of unquoted words.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        self.fingerprint
            .unwrap_or_else(|| normalize::fingerprint(&tokenize(&self.sql).unwrap_or_default()))
    }

    /// The first 4 kB of its text, with parameters in place of constants.
    #[must_use]
    pub fn normalized(&self) -> String {
        normalize::text(&self.sql)
    }

    /// What was parsed.
    #[must_use]
    pub fn kind(&self) -> &Kind {
        &self.kind
    }

    /// The steps of a schema change that no single [`Kind`] can express, in the order in which they run.
    /// Its kind is then an unsupported statement. All other statements have no steps.
    #[must_use]
    pub fn steps(&self) -> &[Kind] {
        &self.steps
    }

    /// The mode of a LOCK TABLE in PostgreSQL's order, from 0 for ACCESS SHARE to 7 for ACCESS EXCLUSIVE.
    #[must_use]
    pub fn lock_mode(&self) -> Option<usize> {
        self.lock_mode
    }

    /// The statement, if it is a [`Command`]. Its kind is then an unsupported statement.
    #[must_use]
    pub fn command(&self) -> Option<&Command> {
        self.command.as_deref()
    }

    /// What sqlparser made of it, if it did.
    #[must_use]
    pub fn ast(&self) -> Option<&Arc<ast::Statement>> {
        match &self.kind {
            Kind::Sql(ast) => Some(ast),
            Kind::Empty
            | Kind::Control(_)
            | Kind::Copy(_)
            | Kind::Cursor(_)
            | Kind::Definition(_) => None,
        }
    }

    /// Whether there is nothing to do.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        matches!(self.kind, Kind::Empty)
    }

    /// The point in time that it is to read at.
    #[must_use]
    pub fn as_of(&self) -> Option<&str> {
        self.as_of.as_deref()
    }

    /// The same as [`Self::sql`], without a copy.
    #[must_use]
    pub fn shared_sql(&self) -> Arc<str> {
        Arc::clone(&self.sql)
    }
}
