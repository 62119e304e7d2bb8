//! `pg_prepared_statements`

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use meridian_sql_types::{PgType, Value};
use meridian_truetime::Timestamp;

use super::{CatalogState, Definition, Row};

/// What the view shows of a session's statements, by their names.
#[derive(Clone, Debug, Default)]
pub(crate) struct NamedStatements(Arc<Mutex<BTreeMap<String, NamedStatement>>>);

#[derive(Debug)]
pub(crate) struct NamedStatement {
    pub(crate) text: Arc<str>,
    pub(crate) prepared_at: Timestamp,
    pub(crate) parameters: Vec<PgType>,
    /// Whether PREPARE made it, and not a protocol message.
    pub(crate) from_sql: bool,
}

impl NamedStatements {
    pub(crate) fn all(&self) -> MutexGuard<'_, BTreeMap<String, NamedStatement>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn rows(state: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |(name, statement): (&String, &NamedStatement)| {
        let types = statement.parameters.iter().map(|it| Value::Int(it.oid().into()));
        definition.row([
            ("name", name.into()),
            ("statement", statement.text.to_string().into()),
            (
                "prepare_time",
                i64::try_from(statement.prepared_at.as_micros()).ok().map(Value::Int).into(),
            ),
            ("parameter_types", Value::List(types.collect())),
            ("from_sql", statement.from_sql.into()),
        ])
    };
    state.statements.all().iter().map(row).collect()
}
