//! The work that a transaction leaves for its commit.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::common::ScalarValue;
use futures::future::BoxFuture;
use meridian_sql_catalog::Subject;
use meridian_sql_types::SqlError;

use super::StatementContext;
use crate::tablets::sequences::Restart;

/// Runs just before the commit, which fails if this does.
pub(crate) type CommitStep =
    for<'a> fn(&'a mut StatementContext) -> BoxFuture<'a, Result<(), SqlError>>;

/// A savepoint does not restore `suspects`: checking a value that no row has any more is harmless.
#[derive(Debug, Default)]
pub(crate) struct Deferred {
    /// What SET CONSTRAINTS has said, in order: of which constraint, or of all, and whether it is deferred.
    pub(crate) modes: Vec<(Option<Subject>, bool)>,
    /// By constraint, the values of its columns that may violate it.
    pub(crate) suspects: BTreeMap<Subject, Vec<Vec<ScalarValue>>>,
    /// The sequences that it has restarted. The catalog tells which were not rolled back.
    pub(crate) restarts: Vec<Arc<Restart>>,
    /// They run in the order of their names.
    pub(crate) steps: BTreeMap<&'static str, CommitStep>,
}

impl Deferred {
    /// Whether a deferrable constraint is deferred now.
    pub(crate) fn defers(&self, constraint: &Subject, initially: bool) -> bool {
        let said = self.modes.iter().rfind(|(of, _)| of.as_ref().is_none_or(|of| of == constraint));
        said.map_or(initially, |(_, deferred)| *deferred)
    }
}
