//! A prepared statement, with the types of its parameters and result.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::common::ScalarValue;
use meridian_sql_parser::Statement;
use meridian_sql_types::{ColumnDescription, PgType};

use crate::bind::{Bound, Unbound};
use crate::plan::Parameters;
use crate::plan::cache::Pinned;

/// A statement with the types of its parameters and of its result.
#[derive(Clone, Debug)]
pub struct Prepared {
    pub(crate) inner: Arc<PreparedInner>,
}

#[derive(Clone, Debug)]
pub(crate) struct PreparedInner {
    pub(crate) statement: Statement,
    pub(crate) parameters: Vec<PgType>,
    pub(crate) columns: Option<Arc<[ColumnDescription]>>,
    /// Parameters that were constants: then a client gives none.
    pub(crate) constants: Parameters,
    pub(crate) original: Option<Original>,
    /// The text that a client has sent for it, which may be a PREPARE.
    pub(crate) client_text: Option<Arc<str>>,
    pub(crate) bound: Arc<Pinned<Bound>>,
    /// The object ids of the domains that PREPARE has declared, by the position of their parameter.
    pub(crate) domains: BTreeMap<usize, u32>,
}

impl PreparedInner {
    /// A statement without parameters or known columns.
    pub(crate) fn of(statement: Statement) -> Self {
        Self {
            client_text: statement.is_verbatim().then(|| statement.shared_sql()),
            bound: Arc::default(),
            statement,
            parameters: Vec::new(),
            columns: None,
            constants: Parameters::default(),
            original: None,
            domains: BTreeMap::new(),
        }
    }
}

/// A statement as it was written, before its constants became parameters.
#[derive(Clone, Debug)]
pub(crate) struct Original {
    pub(crate) statement: Statement,
    /// The snapshot that gave the constants their types.
    pub(crate) catalog: u64,
}

impl Prepared {
    /// The types of `$1`, `$2`, ...
    #[must_use]
    pub fn parameters(&self) -> &[PgType] {
        &self.inner.parameters
    }

    /// The result's columns, if it has rows.
    #[must_use]
    pub fn columns(&self) -> Option<&Arc<[ColumnDescription]>> {
        self.inner.columns.as_ref()
    }

    /// The same for a client that isn't told of its columns before it runs: they may be others then.
    #[must_use]
    pub fn untold(self) -> Self {
        let told = PreparedInner::clone(&self.inner);
        Self { inner: Arc::new(PreparedInner { columns: None, ..told }) }
    }

    /// The parameters of one execution: the client's values, or the constants that were taken out.
    pub(crate) fn arguments(&self, values: Vec<ScalarValue>) -> Parameters {
        match self.inner.constants.types.as_slice() {
            [] => Parameters { types: self.inner.parameters.clone(), values },
            _ => self.inner.constants.clone(),
        }
    }

    /// The statement with the constants that the client wrote.
    pub(crate) fn written(&self) -> &Statement {
        self.inner.original.as_ref().map_or(&self.inner.statement, |it| &it.statement)
    }

    /// What binds it, if it is a query or a write.
    pub(crate) fn unbound(&self) -> Option<Unbound<'_>> {
        Unbound::prepared(&self.inner.statement, &self.inner.bound)
    }

    /// The statement.
    #[must_use]
    pub fn statement(&self) -> &Statement {
        &self.inner.statement
    }
}
