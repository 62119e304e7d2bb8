//! The compiled form of a procedure.

use std::sync::{Arc, Mutex};

use datafusion::sql::sqlparser::ast::{self};
use meridian_sql_types::{PgType, SqlState};

use super::deterministic::Operations;
use crate::plan::cache::Pinned;
use crate::plan::scalar::Scalar;
use crate::prepared::Prepared;

/// A procedure, ready to run.
#[derive(Debug)]
pub(crate) struct Program {
    /// [`FOUND`], the arguments, and whatever is declared, in the order in which it comes.
    pub(super) variables: Vec<Variable>,
    pub(super) steps: Vec<Step>,
    /// The relations that its statements name.
    pub(super) relations: Vec<ast::ObjectName>,
    /// Whether it calls user functions.
    pub(super) calls_functions: bool,
    /// See [`Scope::needs_session`](crate::plan::Scope::needs_session).
    pub(super) needs_session: bool,
    pub(super) operations: Operations,
}

/// The variable that says whether the last statement has found anything.
pub(super) const FOUND: usize = 0;

#[derive(Debug)]
pub(super) struct Variable {
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) constant: bool,
    pub(super) not_null: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Of(PgType),
    /// A row of whatever columns it is given.
    Record,
}

/// Where a statement or an expression uses a variable: its parameter of that place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Use {
    pub(super) variable: usize,
    pub(super) part: Part,
}

/// Which part of a variable is used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Part {
    All,
    /// The column of a record.
    Field(String),
    /// The element of an array that another variable tells.
    Element(usize),
}

#[derive(Debug)]
pub(super) struct Expression {
    pub(super) of: Calculation,
    pub(super) uses: Vec<Use>,
}

#[derive(Debug)]
pub(super) enum Calculation {
    /// An expression of variables and constants, its text, and its bound form.
    Alone(Box<ast::Expr>, Arc<str>, Box<Pinned<Scalar>>),
    /// With whatever it reads: the only value of a query.
    Query(Arc<ast::Statement>, Kept),
}

/// What is kept of an SQL statement.
#[derive(Debug)]
pub(super) struct Kept {
    /// Which of the text's it is.
    pub(super) number: u32,
    /// As one of the session that runs the procedure, with the types of its parameters.
    pub(super) prepared: Mutex<Option<(Vec<PgType>, Prepared)>>,
}

#[derive(Debug)]
pub(super) struct Sql {
    pub(super) statement: Arc<ast::Statement>,
    pub(super) uses: Vec<Use>,
    pub(super) kept: Kept,
}

#[derive(Debug)]
pub(super) struct Step {
    /// Of the text, from 1.
    pub(super) line: u64,
    pub(super) what: What,
}

#[derive(Debug)]
pub(super) enum What {
    /// Initializes a variable, with or without a value.
    Declare(usize, Option<Expression>),
    Assign(usize, Expression),
    /// A statement, and where its first row goes; whether that must be the only one.
    Sql(Sql, Option<(Vec<usize>, bool)>),
    /// PERFORM: a query whose rows are discarded.
    Perform(Sql),
    /// What to do if one of these is the first that holds, and if none does.
    If(Vec<(Expression, Vec<Step>)>, Vec<Step>),
    Loop(Option<String>, Over, Vec<Step>),
    /// EXIT, or CONTINUE, which goes on `again`.
    Leave {
        label: Option<String>,
        again: bool,
        when: Option<Expression>,
    },
    Raise(Box<Raise>),
    Block(Option<String>, Vec<Step>),
    /// GET DIAGNOSTICS ... = `ROW_COUNT`.
    Count(usize),
    Return,
}

/// How often a loop goes round.
#[derive(Debug)]
pub(super) enum Over {
    /// Until it is left.
    Ever,
    While(Expression),
    /// Over integers.
    Range {
        variable: usize,
        /// The first and the last.
        bounds: Box<[Expression; 2]>,
        by: Option<Box<Expression>>,
        down: bool,
    },
    /// Over a query's rows.
    Query(Vec<usize>, Sql),
    /// Over an array's elements.
    Array(usize, Expression),
}

#[derive(Debug)]
pub(super) struct Raise {
    /// What it is sent as; an error, if nothing.
    pub(super) severity: Option<&'static str>,
    /// `%` stands for the next argument.
    pub(super) format: String,
    pub(super) arguments: Vec<Expression>,
    pub(super) sqlstate: SqlState,
    pub(super) detail: Option<Expression>,
    pub(super) hint: Option<Expression>,
}
