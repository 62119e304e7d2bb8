//! The compiled form of a routine.

use std::sync::{Arc, Mutex};

use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::{CatalogSnapshot, DeclaredType};
use meridian_sql_parser::Statement;
use meridian_sql_parser::statement::cursor::Scroll;
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::conditions::Condition;
use super::deterministic::Operations;
use crate::expr::result_shape::Columns;
use crate::plan::cache::Pinned;
use crate::plan::scalar::Scalar;
use crate::prepared::Prepared;

/// A function, procedure or DO block, ready to run.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Program {
    /// What errors call it.
    pub(super) signature: String,
    /// [`FOUND`], the parameters, and the declared variables, in the order of the text.
    pub(super) variables: Vec<Variable>,
    pub(super) steps: Vec<Step>,
    /// The relations that its statements name.
    pub(super) relations: Vec<ast::ObjectName>,
    /// Whether it calls routines or has statements other than queries and writes, which may use any table.
    pub(super) may_use_any_table: bool,
    /// See [`Scope::needs_session`](crate::plan::Scope::needs_session).
    pub(super) needs_session: bool,
    /// Whether it is a STABLE or IMMUTABLE function.
    pub(super) is_read_only: bool,
    /// Whether it may move a cursor backward, so that its cursors retain their rows.
    pub(super) scrolls: bool,
    pub(super) operations: Operations,
    /// The input parameters that have a domain.
    pub(super) domain_inputs: Vec<usize>,
    /// For each column of a function's result, the id of its domain.
    pub(super) result_domains: Vec<Option<u64>>,
}

/// The variable that says whether the last statement has found a row.
pub(super) const FOUND: usize = 0;

#[derive(Debug)]
pub(super) struct Variable {
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) constant: bool,
    pub(super) not_null: bool,
    /// The declared type of an array's elements, if it has a length or a precision.
    pub(super) element: Option<PgType>,
    /// The id of its domain.
    pub(super) domain: Option<u64>,
    /// The number of digits that its seconds keep.
    pub(super) precision: Option<u8>,
    /// Set for a cursor variable, which holds the cursor's name.
    pub(super) cursor: Option<Cursor>,
}

impl Variable {
    pub(super) fn new(name: impl Into<String>, kind: Kind) -> Self {
        Self {
            name: name.into(),
            kind,
            constant: false,
            not_null: false,
            element: None,
            domain: None,
            precision: None,
            cursor: None,
        }
    }

    pub(super) fn require_writable(&self) -> Result<(), SqlError> {
        if self.constant {
            let message = format!("variable \"{}\" is declared CONSTANT", self.name);
            return Err(SqlError::new(SqlState::ERROR_IN_ASSIGNMENT, message));
        }
        Ok(())
    }

    /// A variable of a type that [`Scope::routine_type`](crate::plan::Scope::routine_type) has returned.
    pub(super) fn declared(
        catalog: &CatalogSnapshot,
        name: impl Into<String>,
        (pg_type, declared): (PgType, Option<DeclaredType>),
    ) -> Self {
        let plain = Self::new(name, Kind::Of(pg_type));
        match declared {
            Some(DeclaredType::Domain(id)) => Self { domain: Some(id), ..plain },
            Some(DeclaredType::Row(id)) => {
                Self { kind: Kind::Row(catalog.row_columns(id).unwrap_or_default()), ..plain }
            }
            Some(DeclaredType::Cursor) => Self { cursor: Some(Cursor::Unbound), ..plain },
            _ => plain,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Of(PgType),
    /// A row of a table's type or a composite type.
    Row(Columns),
    /// A row of whatever columns it is given.
    Record,
}

#[derive(Debug)]
pub(super) enum Cursor {
    /// A `refcursor`, which OPEN gives a query.
    Unbound,
    Bound {
        query: Sql,
        parameters: Vec<usize>,
        scroll: Scroll,
    },
}

/// Where a statement or an expression uses a variable. Each use is one of its parameters.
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
    /// The element of an array whose subscript is another variable.
    Element(usize),
    /// The element with this subscript.
    ElementAt(i32),
    /// An array's elements, numbered from 1.
    Values,
    /// By how much an array's first subscript exceeds 1.
    Shift,
    /// What precedes the text of an array whose first subscript is not 1: `[0:2]=`.
    Bounds,
}

/// The left side of an assignment.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) variable: usize,
    pub(super) field: Option<String>,
}

#[derive(Debug)]
pub(super) struct Expression {
    pub(super) of: Calculation,
    pub(super) uses: Vec<Use>,
}

#[derive(Debug)]
pub(super) enum Calculation {
    /// The value of its only use.
    Variable,
    /// An expression of variables and constants, its text, and its bound form.
    Scalar(Box<ast::Expr>, Arc<str>, Box<Pinned<Scalar>>),
    /// The only value of a query.
    Query(Arc<ast::Statement>, Kept),
}

/// What is kept of an SQL statement.
#[derive(Debug)]
pub(super) struct Kept {
    /// Its number in the text. Calvin's log has these numbers.
    pub(super) number: u32,
    /// Its prepared form, with the types of its parameters.
    pub(super) prepared: Mutex<Option<(Vec<PgType>, Prepared)>>,
}

/// A statement whose variables have become parameters.
#[derive(Debug)]
pub(super) struct Sql {
    pub(super) statement: Arc<ast::Statement>,
    pub(super) uses: Vec<Use>,
    pub(super) kept: Kept,
}

/// Any SQL statement of a routine.
#[derive(Debug)]
pub(super) enum Query {
    Static(Sql),
    /// A statement that takes no variables, such as DDL.
    Utility(Statement),
    /// EXECUTE, with its text and the values of USING.
    Dynamic(Expression, Vec<Expression>),
}

/// Where the first row of a statement goes.
#[derive(Debug)]
pub(super) struct Destination {
    pub(super) targets: Vec<Target>,
    /// Whether there must be exactly one row.
    pub(super) strict: bool,
}

#[derive(Debug)]
pub(super) struct Step {
    /// Its line in the text, from 1.
    pub(super) line: u64,
    pub(super) what: What,
}

#[derive(Debug)]
pub(super) enum What {
    Block(Block),
    If(Branches),
    /// CASE. A simple one first assigns its expression to a hidden variable.
    Case(Option<(usize, Expression)>, Branches),
    Loop(Option<String>, Over, Vec<Step>),
    /// EXIT, or CONTINUE if `again`.
    Leave {
        label: Option<String>,
        again: bool,
        when: Option<Expression>,
    },
    Return(Option<Expression>),
    /// A step after which the next one follows.
    Action(Action),
}

#[derive(Debug)]
pub(super) enum Action {
    /// Initializes a variable, with or without a value.
    Declare(usize, Option<Expression>),
    Assign(Target, Expression),
    /// An array variable, a subscript and a value.
    AssignElement(usize, Box<[Expression; 2]>),
    Sql(Query, Option<Destination>),
    /// A query whose rows are discarded.
    Perform(Sql),
    /// CALL, whose output parameters are assigned to the variables that they were given.
    Call(Box<ast::Function>, Vec<Use>),
    /// RETURN NEXT of a value, or of the output parameters.
    ReturnNext(Option<Expression>),
    ReturnQuery(Query),
    /// The last statement of a function in SQL.
    SqlResult(Sql),
    Raise(Box<Raise>),
    /// RAISE without arguments.
    Reraise,
    /// A condition and a message.
    Assert(Expression, Option<Box<Expression>>),
    /// GET DIAGNOSTICS.
    Diagnostics(Vec<(Target, Diagnostic)>),
    /// OPEN of a bound cursor, with its arguments.
    OpenBound(usize, Vec<Expression>),
    OpenFor(usize, Scroll, Query),
    /// FETCH, or MOVE if there are no targets.
    Fetch(usize, Movement, Vec<Target>),
    Close(usize),
    /// COMMIT or ROLLBACK.
    EndTransaction {
        commit: bool,
        chain: bool,
    },
}

#[derive(Debug)]
pub(super) struct Block {
    pub(super) label: Option<String>,
    /// The handlers do not catch the errors of these.
    pub(super) declarations: Vec<Step>,
    pub(super) steps: Vec<Step>,
    pub(super) exceptions: Option<Exceptions>,
}

#[derive(Debug)]
pub(super) struct Exceptions {
    /// The variables SQLSTATE and SQLERRM.
    pub(super) variables: [usize; 2],
    pub(super) handlers: Vec<(Vec<Condition>, Vec<Step>)>,
}

/// Conditions with their steps, and the steps of ELSE.
#[derive(Debug)]
pub(super) struct Branches {
    pub(super) cases: Vec<(Expression, Vec<Step>)>,
    pub(super) otherwise: Option<Vec<Step>>,
}

/// What a loop goes over.
#[derive(Debug)]
pub(super) enum Over {
    /// It runs until it is left.
    Ever,
    While(Expression),
    /// Integers.
    Range {
        variable: usize,
        /// The first and the last.
        bounds: Box<[Expression; 2]>,
        by: Option<Box<Expression>>,
        down: bool,
    },
    Query(Vec<Target>, Query),
    /// The rows of a bound cursor with its arguments.
    Cursor(Target, usize, Vec<Expression>),
    /// An array's elements.
    Array(Target, Expression),
}

/// The direction of FETCH or MOVE.
#[derive(Debug)]
pub(super) enum Movement {
    /// By this many rows, or by one.
    Forward(Option<Expression>),
    Backward(Option<Expression>),
    /// ALL, forward or not.
    All(bool),
    First,
    Last,
    Absolute(Expression),
    Relative(Expression),
}

#[derive(Debug)]
pub(super) struct Raise {
    /// The severity of its notice; `None` for an error.
    pub(super) severity: Option<&'static str>,
    /// The code, and the name under which it was written.
    pub(super) condition: Option<(SqlState, String)>,
    /// A text in which `%` stands for the next argument.
    pub(super) format: Option<String>,
    pub(super) arguments: Vec<Expression>,
    pub(super) options: Vec<(ErrorField, Expression)>,
}

/// A part of an error that RAISE sets, or that GET STACKED DIAGNOSTICS reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorField {
    Code,
    Message,
    Detail,
    Hint,
    Context,
    Schema,
    Table,
    Column,
    Constraint,
    /// The name of a type, which Meridian's errors do not have.
    DataType,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Diagnostic {
    RowCount,
    /// Of the error that is being handled.
    Stacked(ErrorField),
}

impl What {
    /// What the context of an error calls it.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Block(_) | Self::Action(Action::Declare(..)) => "statement block",
            Self::If(_) => "IF",
            Self::Case(..) => "CASE",
            Self::Loop(..) => "loop",
            Self::Leave { again: true, .. } => "CONTINUE",
            Self::Leave { .. } => "EXIT",
            Self::Return(_) => "RETURN",
            Self::Action(action) => match action {
                Action::Assign(..) | Action::AssignElement(..) => "assignment",
                Action::Sql(Query::Dynamic(..), _) => "EXECUTE",
                Action::Perform(_) => "PERFORM",
                Action::Call(..) => "CALL",
                Action::ReturnNext(_) => "RETURN NEXT",
                Action::ReturnQuery(_) => "RETURN QUERY",
                Action::Raise(_) | Action::Reraise => "RAISE",
                Action::Assert(..) => "ASSERT",
                Action::Diagnostics(_) => "GET DIAGNOSTICS",
                Action::OpenBound(..) | Action::OpenFor(..) => "OPEN",
                Action::Fetch(..) => "FETCH",
                Action::Close(_) => "CLOSE",
                Action::EndTransaction { commit: true, .. } => "COMMIT",
                Action::EndTransaction { .. } => "ROLLBACK",
                _ => "SQL statement",
            },
        }
    }
}
