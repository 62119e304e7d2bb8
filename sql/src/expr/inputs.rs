//! What differs between the executions of a row expression.

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::common::{Result, ScalarValue};
use meridian_sql_functions::clock;
use meridian_sql_types::error::external;
use meridian_sql_types::{PgType, SessionFormat, SqlError, SqlState};

use super::routine::Routines;

/// A value that is the same for all rows of one execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Input {
    Parameter(usize),
    /// The transaction's time, as this type.
    Clock(PgType),
}

/// The inputs of one execution, and its connection to the session.
#[derive(Debug, Default)]
pub(crate) struct Inputs {
    pub(crate) parameters: Vec<ScalarValue>,
    /// The transaction's time, in microseconds since the epoch.
    pub(crate) now: i64,
    pub(crate) format: SessionFormat,
    pub(crate) routines: Arc<Routines>,
}

impl Inputs {
    /// For expressions whose inputs were replaced by constants.
    pub(crate) fn calling(routines: Arc<Routines>) -> Self {
        Self { routines, ..Self::default() }
    }

    pub(crate) fn get(&self, input: Input) -> Result<ScalarValue> {
        self.get_ref(input).map(Cow::into_owned)
    }

    pub(super) fn get_ref(&self, input: Input) -> Result<Cow<'_, ScalarValue>> {
        match input {
            Input::Parameter(at) => self.parameters.get(at).map(Cow::Borrowed).ok_or_else(|| {
                let message = format!("there is no parameter ${}", at + 1);
                external(SqlError::new(SqlState::UNDEFINED_PARAMETER, message))
            }),
            Input::Clock(as_type) => clock::value(self.now, as_type, &self.format).map(Cow::Owned),
        }
    }
}
