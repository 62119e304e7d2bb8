//! Maps the errors of DataFusion and of the tablets to SQL errors.
//!
//! Our own errors pass through DataFusion unchanged. Most of DataFusion's carry only a text, so
//! here, and only here, the SQLSTATE is derived from a message.

use std::error::Error;
use std::fmt::Debug;

use datafusion::arrow::error::ArrowError;
use datafusion::common::utils::datafusion_strsim::levenshtein;
use datafusion::common::{Column, DataFusionError, SchemaError};
use meridian_sql_catalog::admin_functions::Function;
use meridian_sql_catalog::admin_functions::check::{self, NAME};
use meridian_sql_functions::is_postgresqls;
use meridian_sql_types::{SqlError, SqlState};
use meridian_storage::KeyRange;
use meridian_truetime::Timestamp;
use meridian_txn::{LONGEST_READ, TxnError};
use serde::{Deserialize, Serialize};

/// PostgreSQL's error for one of DataFusion's.
pub(crate) fn sql_error(error: &DataFusionError) -> SqlError {
    if let Some(found) = find::<SqlError>(error) {
        return found.clone();
    }
    match find::<ReadError>(error) {
        Some(ReadError::Sql(error)) => return error.clone(),
        Some(ReadError::Txn(error)) => return txn_error(error),
        Some(ReadError::CutOff { reason, .. }) => {
            let message = "the connection to the tablet's leader was lost";
            return SqlError::new(SqlState::CANNOT_CONNECT_NOW, message)
                .detail(format!("{reason}."))
                .hint("The statement only read; it might succeed if retried.");
        }
        None => {}
    }
    match error.find_root() {
        DataFusionError::SchemaError(error, _) => schema_error(error),
        DataFusionError::NotImplemented(text) => unsupported(text),
        DataFusionError::ResourcesExhausted(text) => {
            SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
                .detail(sentence(&first_line(text)))
                .hint(
                    "A query may use meridian.max_query_memory, and all queries of a node share \
                     1 GB. Process fewer rows at a time.",
                )
        }
        DataFusionError::ArrowError(error, _) => arrow_error(error),
        DataFusionError::Plan(text)
        | DataFusionError::Execution(text)
        | DataFusionError::Configuration(text) => from_text(text),
        DataFusionError::SQL(error, _) => SqlError::syntax(error.to_string()),
        DataFusionError::Collection(errors) => match errors.first() {
            Some(first) => sql_error(first),
            None => SqlError::internal("an empty collection of errors"),
        },
        DataFusionError::Diagnostic(_, inner) | DataFusionError::Context(_, inner) => {
            sql_error(inner)
        }
        DataFusionError::Shared(inner) => sql_error(inner),
        other => match from_known_text(&other.strip_backtrace()) {
            Some(error) => error,
            None => SqlError::internal(first_line(&other.strip_backtrace())),
        },
    }
}

/// The tablets' error that lies at the bottom, if one does: the caller may retry.
pub(crate) fn txn_cause(error: &DataFusionError) -> Option<&TxnError> {
    match find::<ReadError>(error)? {
        ReadError::Txn(error) => Some(error),
        ReadError::Sql(_) | ReadError::CutOff { .. } => None,
    }
}

/// The error of NOWAIT.
pub(crate) fn row_is_locked(table: &str) -> SqlError {
    let message = format!("could not obtain lock on row in relation \"{table}\"");
    SqlError::new(SqlState::LOCK_NOT_AVAILABLE, message)
}

/// PostgreSQL's error for one of the tablets'.
pub(crate) fn txn_error(error: &TxnError) -> SqlError {
    match error {
        TxnError::Conflict => SqlError::new(
            SqlState::SERIALIZATION_FAILURE,
            "could not serialize access due to concurrent update",
        )
        .hint("The transaction might succeed if retried."),
        TxnError::Moved { .. } => SqlError::new(
            SqlState::CANNOT_CONNECT_NOW,
            "the tablets that the statement touches keep changing",
        )
        .detail("They were split or moved during every attempt.")
        .hint("Nothing was changed; the statement might succeed if retried."),
        TxnError::SchemaChanged { .. } | TxnError::NoSuchTablet { .. } => schema_changed(),
        TxnError::Locked => {
            SqlError::new(SqlState::LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout")
        }
        TxnError::DuplicateKey { .. } => SqlError::new(
            SqlState::UNIQUE_VIOLATION,
            "duplicate key value violates unique constraint",
        ),
        TxnError::NotLeader { tablet, .. } => {
            SqlError::new(SqlState::CANNOT_CONNECT_NOW, format!("tablet {tablet} has no leader"))
        }
        TxnError::Unavailable { tablet, reason } => {
            let message = format!("tablet {tablet} is unavailable");
            SqlError::new(SqlState::CANNOT_CONNECT_NOW, message)
                .detail(format!("{reason}."))
                .hint("Nothing was changed. A majority of the tablet's replicas must be reachable.")
        }
        TxnError::Unknown { reason } => {
            let message = "the outcome of the write is unknown";
            SqlError::new(SqlState::TRANSACTION_RESOLUTION_UNKNOWN, message)
                .detail(format!("{reason}."))
                .hint("It may have been committed. Check its effect before retrying.")
        }
        TxnError::TooLarge { size, limit } => {
            let message = format!("the write of {size} bytes is larger than {limit} bytes");
            SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                .hint("A row can have 60 MiB, and a primary key or an index entry 12 MiB.")
        }
        TxnError::Refused { message, hint } => {
            let error = SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message.clone());
            match hint {
                Some(hint) => error.hint(hint.clone()),
                None => error,
            }
        }
        TxnError::TooFresh { tablet, safe, .. } => {
            let message = format!("no replica of tablet {tablet} can serve the read yet");
            SqlError::new(SqlState::CANNOT_CONNECT_NOW, message)
                .detail(format!("The last replica that was asked can serve reads up to {safe}."))
        }
        TxnError::TooOld { horizon, .. } => {
            let message = "snapshot too old";
            SqlError::new(SqlState::SNAPSHOT_TOO_OLD, message)
                .detail(format!("The oldest timestamp that can be read is {horizon}."))
                .hint(format!(
                    "Old row versions are kept for the retention period, and for up to \
                     {LONGEST_READ} periods while a transaction reads them."
                ))
        }
        TxnError::Storage(reason) => {
            SqlError::new(SqlState::IO_ERROR, "the storage of a node has failed")
                .detail(format!("{reason}."))
                .hint("Nothing was changed. The node restarts when its disk works again.")
        }
        TxnError::Damaged(reason) => {
            SqlError::new(SqlState::DATA_CORRUPTED, "a replica holds damaged data")
                .detail(format!("{reason}."))
                .hint("Try again shortly. The replica is rebuilt if another node has a copy.")
        }
        TxnError::Internal(text) => SqlError::internal(text.clone()),
    }
}

/// The error of a read of the transaction's own spilled changes.
pub(crate) fn own_writes_error(error: &TxnError) -> SqlError {
    let TxnError::TooLarge { limit, .. } = error else { return txn_error(error) };
    let message = format!("the statement reads more than {limit} bytes that its transaction wrote");
    SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
        .hint("Commit first, or raise meridian.max_transaction_size before the transaction.")
}

/// Looks for an error of type `E` below DataFusion's wrappings.
fn find<E: Error + 'static>(error: &DataFusionError) -> Option<&E> {
    match error {
        DataFusionError::External(inner) => find_boxed(inner.as_ref()),
        DataFusionError::Context(_, inner) | DataFusionError::Diagnostic(_, inner) => find(inner),
        DataFusionError::Shared(inner) => find(inner),
        DataFusionError::Collection(errors) => errors.iter().find_map(find),
        DataFusionError::ArrowError(inner, _) => match inner.as_ref() {
            ArrowError::ExternalError(inner) => find_boxed(inner.as_ref()),
            _ => None,
        },
        _ => None,
    }
}

fn find_boxed<'e, E: Error + 'static>(error: &'e (dyn Error + 'static)) -> Option<&'e E> {
    if let Some(found) = error.downcast_ref::<E>() {
        return Some(found);
    }
    if let Some(inner) = error.downcast_ref::<DataFusionError>() {
        return find(inner);
    }
    if let Some(ArrowError::ExternalError(inner)) = error.downcast_ref::<ArrowError>() {
        return find_boxed(inner.as_ref());
    }
    None
}

fn schema_error(error: &SchemaError) -> SqlError {
    match error {
        SchemaError::FieldNotFound { field, valid_fields } => undefined_column(field, valid_fields),
        SchemaError::AmbiguousReference { field } => SqlError::new(
            SqlState::AMBIGUOUS_COLUMN,
            format!("column reference \"{}\" is ambiguous", field.name),
        )
        .name([&field.name]),
        SchemaError::DuplicateQualifiedField { qualifier, .. } => SqlError::new(
            SqlState::DUPLICATE_ALIAS,
            format!("table name \"{}\" specified more than once", qualifier.table()),
        ),
        SchemaError::DuplicateUnqualifiedField { name } => SqlError::new(
            SqlState::DUPLICATE_COLUMN,
            format!("column \"{name}\" specified more than once"),
        ),
    }
}

fn undefined_column(column: &Column, others: &[Column]) -> SqlError {
    let table = |column: &Column| column.relation.as_ref().map(|t| t.table().to_owned());
    let own = table(column);
    let error = match &own {
        Some(own) if others.iter().all(|other| table(other).as_ref() != Some(own)) => {
            return missing_entry(own);
        }
        Some(own) => {
            let message = format!("column {own}.{} does not exist", column.name);
            SqlError::new(SqlState::UNDEFINED_COLUMN, message).name([own, &column.name])
        }
        None => {
            let message = format!("column \"{}\" does not exist", column.name);
            SqlError::new(SqlState::UNDEFINED_COLUMN, message).name([&column.name])
        }
    };
    let others: Vec<(String, &str)> =
        others.iter().filter_map(|other| Some((table(other)?, other.name()))).collect();
    match similar((own.as_deref(), &column.name), &others).as_slice() {
        [one] => error.hint(format!("Perhaps you meant to reference the column \"{one}\".")),
        [one, other] => error.hint(format!(
            "Perhaps you meant to reference the column \"{one}\" or the column \"{other}\"."
        )),
        _ => error,
    }
}

/// The columns with the most similar name, if at most three characters are others, and no more than half.
/// Source: `updateFuzzyAttrMatchState` in PostgreSQL's `parse_relation.c`.
fn similar((table, name): (Option<&str>, &str), columns: &[(String, &str)]) -> Vec<String> {
    let (mut least, mut found) = (3, Vec::new());
    for (own_table, own) in columns {
        let distance = levenshtein(own, name);
        if distance > name.len() / 2 {
            continue;
        }
        let distance = distance + table.map_or(0, |table| levenshtein(table, own_table));
        if distance < least {
            (least, found) = (distance, Vec::new());
        }
        let like = format!("{own_table}.{own}");
        if distance == least && !found.contains(&like) {
            found.push(like);
        }
    }
    found
}

fn missing_entry(table: &str) -> SqlError {
    let message = format!("missing FROM-clause entry for table \"{table}\"");
    SqlError::new(SqlState::UNDEFINED_TABLE, message).name([table])
}

fn arrow_error(error: &ArrowError) -> SqlError {
    match error {
        ArrowError::DivideByZero => division_by_zero(),
        ArrowError::ArithmeticOverflow(text) => out_of_range(text),
        ArrowError::MemoryError(text) => {
            SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory").detail(sentence(text))
        }
        ArrowError::NotYetImplemented(text) => unsupported(text),
        other => from_text(&other.to_string()),
    }
}

/// A number that its type doesn't hold, of which Arrow tells `Overflow happened on: 32767 * 2`, or
/// `Can't cast value 70000 to type Int16`.
fn out_of_range(text: &str) -> SqlError {
    let target = ["smallint", "integer", "bigint"].into_iter().zip(["Int16", "Int32", "Int64"]);
    let told = target.into_iter().find(|(_, arrow)| text.contains(&format!("to type {arrow}")));
    let name = told.map(|(name, _)| name).or_else(|| {
        let (_, operation) = text.split_once("happened on: ")?;
        let mut parts = operation.split(' ');
        let number = |part: Option<&str>| part?.parse::<i128>().ok();
        let (left, op, right) = (number(parts.next())?, parts.next()?, number(parts.next())?);
        let result = match op {
            "+" => left + right,
            "-" => left - right,
            "*" => left.checked_mul(right)?,
            _ => return None,
        };
        // The narrowest type that the operands are of, and the result isn't.
        let fits = |bits: u32, value: i128| value >= -(1 << (bits - 1)) && value < 1 << (bits - 1);
        let widths = [(16, "smallint"), (32, "integer"), (64, "bigint")];
        let mut widths = widths.into_iter();
        widths
            .find(|(bits, _)| fits(*bits, left) && fits(*bits, right) && !fits(*bits, result))
            .map(|w| w.1)
    });
    match name {
        Some(name) => {
            SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, format!("{name} out of range"))
        }
        None => SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "value out of range")
            .detail(sentence(&first_line(text))),
    }
}

fn division_by_zero() -> SqlError {
    SqlError::new(SqlState::DIVISION_BY_ZERO, "division by zero")
}

fn unsupported(text: &str) -> SqlError {
    if text.starts_with("Query ") && text.contains(" not implemented yet") {
        let message = "INSERT, UPDATE and DELETE inside of WITH are not supported";
        return SqlError::unsupported(message);
    }
    // DataFusion prints the whole node in Rust's debug form, which starts with its name.
    if let Some((_, node)) = text.split_once("Unsupported ast node in sqltorel: ") {
        let name = node.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default();
        let name = name.to_uppercase();
        return SqlError::unsupported(format!("{name} is not supported in this expression"));
    }
    SqlError::unsupported(lower_first(&first_line(text)))
}

fn from_text(text: &str) -> SqlError {
    from_known_text(text).unwrap_or_else(|| {
        // What DataFusion refuses for a reason that is not listed is a limit of DataFusion.
        unsupported(text)
    })
}

/// Parts of DataFusion's messages, and the codes that PostgreSQL has for the same mistakes.
const CODES: [(&str, SqlState); 23] = [
    ("non-boolean predicate", SqlState::DATATYPE_MISMATCH),
    ("requires a boolean expression", SqlState::DATATYPE_MISMATCH),
    ("for logical boolean operation", SqlState::DATATYPE_MISMATCH),
    ("Incompatible inputs for Union", SqlState::DATATYPE_MISMATCH),
    ("in CASE WHEN expression", SqlState::DATATYPE_MISMATCH),
    ("LIMIT must be >=", SqlState::INVALID_ROW_COUNT_IN_LIMIT_CLAUSE),
    ("OFFSET must be >=", SqlState::INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE),
    ("GROUPS requires an ORDER BY", SqlState::WINDOWING_ERROR),
    ("RANGE requires exactly one ORDER BY", SqlState::WINDOWING_ERROR),
    ("cannot be larger than end bound", SqlState::WINDOWING_ERROR),
    ("bound cannot be UNBOUNDED", SqlState::WINDOWING_ERROR),
    ("indow function calls cannot be nested", SqlState::WINDOWING_ERROR),
    ("ggregate function calls cannot", SqlState::GROUPING_ERROR),
    ("ggregate functions are not allowed", SqlState::GROUPING_ERROR),
    ("is not in grouping columns", SqlState::GROUPING_ERROR),
    ("WITHIN GROUP is only supported", SqlState::WRONG_OBJECT_TYPE),
    ("annot find column with position", SqlState::INVALID_COLUMN_REFERENCE),
    ("must appear in argument list", SqlState::INVALID_COLUMN_REFERENCE),
    ("names given as column alias", SqlState::INVALID_COLUMN_REFERENCE),
    ("should only return one column", SqlState::SYNTAX_ERROR),
    ("nconsistent data length across values", SqlState::SYNTAX_ERROR),
    ("in LIKE expression", SqlState::UNDEFINED_FUNCTION),
    ("common type for bitwise operation", SqlState::UNDEFINED_FUNCTION),
];

/// The texts of DataFusion and Arrow that stand for an error with a code of its own.
fn from_known_text(text: &str) -> Option<SqlError> {
    let between = |start: &str, end: &str| {
        let (_, rest) = text.split_once(start)?;
        Some(rest.split_once(end)?.0)
    };
    if let Some((_, code)) = CODES.iter().find(|(part, _)| text.contains(part)) {
        return Some(SqlError::new(*code, lower_first(&first_line(text))));
    }
    if text.contains("Divide by zero") || text.contains("divide by zero") {
        return Some(division_by_zero());
    }
    if text.contains("ORDER BY expressions") && text.contains("must appear in select list") {
        return Some(SqlError::new(
            SqlState::INVALID_COLUMN_REFERENCE,
            "for SELECT DISTINCT, ORDER BY expressions must appear in select list",
        ));
    }
    if let Some(place) = between("Order by column out of bounds, specified: ", ",") {
        let message = format!("ORDER BY position {place} is not in select list");
        return Some(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message));
    }
    if let Some((_, table)) = text.split_once("Invalid qualifier ") {
        return Some(missing_entry(&first_line(table)));
    }
    if text.contains("Step cannot be zero") {
        let message = "step size cannot equal zero";
        return Some(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
    }
    if let Some(name) = between("Invalid function '", "'") {
        if is_postgresqls(name) {
            return Some(SqlError::unsupported(format!("the function {name} is not supported")));
        }
        return Some(undefined_function(name));
    }
    if let Some(call) = between("given name and argument types '", "'") {
        return Some(undefined_function(call));
    }
    if text.contains("Failed to coerce arguments") || text.contains("coercion from") {
        let name = between("function '", "'").or_else(|| between("'", "'")).unwrap_or("?");
        return Some(undefined_function(name));
    }
    if let Some(operation) = between("argument type for comparison operation ", " to valid")
        .or_else(|| text.split_once("argument type for comparison operation ").map(|(_, r)| r))
        .or_else(|| between("Cannot coerce arithmetic expression ", " to valid types"))
        .or_else(|| between("Cannot get result type for arithmetic operation ", ": "))
    {
        let message = format!("operator does not exist: {}", operator(operation));
        return Some(SqlError::new(SqlState::UNDEFINED_FUNCTION, message).hint(
            "No operator matches the given name and argument types. You might need to add \
             explicit type casts.",
        ));
    }
    if text.contains("nary operator '-' only supports") {
        let message = "operator does not exist: unary minus on a non-numeric value";
        return Some(SqlError::new(SqlState::UNDEFINED_FUNCTION, message));
    }
    if text.contains("GROUP BY") {
        return Some(SqlError::new(SqlState::GROUPING_ERROR, lower_first(&first_line(text))));
    }
    if text.contains("more than one row") {
        return Some(SqlError::new(
            SqlState::CARDINALITY_VIOLATION,
            "more than one row returned by a subquery used as an expression",
        ));
    }
    if ["out of range", "verflow", "is too large to store in a Decimal", "an't cast value"]
        .iter()
        .any(|part| text.contains(part))
    {
        return Some(out_of_range(text));
    }
    if let Some(value) = between("Cannot cast string '", "'") {
        return Some(SqlError::new(
            SqlState::INVALID_TEXT_REPRESENTATION,
            format!("invalid input syntax: \"{value}\""),
        ));
    }
    if text.contains("Error parsing timestamp") || text.contains("Parser error") {
        return Some(SqlError::new(
            SqlState::INVALID_DATETIME_FORMAT,
            lower_first(&first_line(text)),
        ));
    }
    if text.contains("Unsupported CAST") || text.contains("not supported") && text.contains("ast") {
        return Some(SqlError::new(SqlState::CANNOT_COERCE, lower_first(&first_line(text))));
    }
    if text.contains("same number of columns") {
        return Some(SqlError::syntax("each query must have the same number of columns"));
    }
    if text.contains("not supported") || text.contains("Unsupported") {
        return Some(unsupported(text));
    }
    None
}

fn undefined_function(call: &str) -> SqlError {
    let name = call.split('(').next().and_then(|name| name.strip_prefix("meridian."));
    if name == Some(NAME) {
        return check::misplaced();
    }
    if name.is_some_and(|name| Function::named(name).next().is_some()) {
        let name = name.unwrap_or_default();
        return SqlError::unsupported(format!("meridian.{name} must be the whole statement"))
            .hint(format!("SELECT meridian.{name}(...), with nothing else in the statement."));
    }
    let call = match call.split_once('(') {
        Some((name, arguments)) => format!("{name}({}", type_names(arguments)),
        None => call.to_owned(),
    };
    let name = call.split('(').next().unwrap_or_default();
    SqlError::new(SqlState::UNDEFINED_FUNCTION, format!("function {call} does not exist"))
        .name(name.split('.'))
        .hint(
            "No function matches the given name and argument types. You might need to add explicit \
             type casts.",
        )
}

fn operator(operation: &str) -> String {
    type_names(&first_line(operation))
}

/// PostgreSQL's names for the most frequent of Arrow's types.
fn type_names(text: &str) -> String {
    const NAMES: [(&str, &str); 12] = [
        ("Utf8View", "text"),
        ("LargeUtf8", "text"),
        ("Utf8", "text"),
        ("Int16", "smallint"),
        ("Int32", "integer"),
        ("Int64", "bigint"),
        ("Float32", "real"),
        ("Float64", "double precision"),
        ("Boolean", "boolean"),
        ("Date32", "date"),
        ("FixedSizeBinary(16)", "uuid"),
        ("Binary", "bytea"),
    ];
    NAMES.iter().fold(text.to_owned(), |text, (arrow, name)| text.replace(arrow, name))
}

fn first_line(text: &str) -> String {
    text.lines().next().unwrap_or_default().trim().trim_end_matches('.').to_owned()
}

fn sentence(text: &str) -> String {
    format!("{}.", text.trim_end_matches('.'))
}

fn lower_first(text: &str) -> String {
    let text = text.strip_prefix("Error during planning: ").unwrap_or(text);
    let mut characters = text.chars();
    let second_is_lower = text.chars().nth(1).is_some_and(|c| !c.is_uppercase());
    match characters.next() {
        Some(first) if second_is_lower => first.to_lowercase().chain(characters).collect(),
        _ => text.to_owned(),
    }
}

/// Why a read failed.
#[derive(Clone, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum ReadError {
    /// The tablet didn't serve it.
    #[error(transparent)]
    Txn(#[from] TxnError),
    /// The statement is wrong for the data (a division by zero in a filter).
    #[error(transparent)]
    Sql(#[from] SqlError),
    /// The connection to the node that was reading was lost.
    #[error("the connection to the tablet's leader was lost: {reason}")]
    CutOff {
        /// What was not read yet, unless there is no going on from there.
        left: Option<Vec<KeyRange>>,
        /// How it was lost.
        reason: String,
    },
}

/// `40001` for a transaction that has used an outdated catalog.
pub(crate) fn schema_changed() -> SqlError {
    SqlError::new(SqlState::SERIALIZATION_FAILURE, "the schema changed while the transaction ran")
        .hint("The transaction might succeed if retried.")
}

/// Whether an error may come from the rows that a statement has read.
pub(crate) fn depends_on_rows(error: &SqlError) -> bool {
    ["21", "22", "23", "XX001"].iter().any(|class| error.sqlstate.code().starts_with(class))
}

/// A panic in a library, as an error of the statement that set it off.
pub(crate) fn panicked(panic: &(dyn std::any::Any + Send)) -> SqlError {
    let text = panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("of an unknown kind");
    tracing::error!(text, "a statement ended with a panic");
    SqlError::internal("internal error: the statement caused a panic").detail(format!("{text}."))
}

/// An error, and whether it may be gone after reading the catalog again.
pub(crate) struct QueryError {
    pub(crate) sql: SqlError,
    pub(crate) staleness: Staleness,
}

/// Whether an error comes from a catalog that lags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Staleness {
    No,

    /// There is a newer catalog or tablet map as of this timestamp.
    Certain(Timestamp),
}

impl From<SqlError> for QueryError {
    fn from(sql: SqlError) -> Self {
        Self { sql, staleness: Staleness::No }
    }
}

impl From<DataFusionError> for QueryError {
    fn from(error: DataFusionError) -> Self {
        match txn_cause(&error) {
            Some(cause) => cause.clone().into(),
            None => sql_error(&error).into(),
        }
    }
}

impl From<TxnError> for QueryError {
    fn from(error: TxnError) -> Self {
        let staleness = match error {
            TxnError::NoSuchTablet { .. } => Staleness::Certain(Timestamp::MIN),
            TxnError::SchemaChanged { at, .. } => Staleness::Certain(at),
            _ => Staleness::No,
        };
        Self { sql: txn_error(&error), staleness }
    }
}

/// Whether an error is about this server, and not about the data or the statement. No routine can
/// raise one.
pub(crate) fn is_of_the_server(sqlstate: SqlState) -> bool {
    ["08", "53", "57", "58", "72", "XX"].contains(&&sqlstate.code()[..2])
}
