//! The definition of a function: signature, strictness, volatility and body.

use std::sync::Arc;

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::DataType;
use datafusion::logical_expr::Volatility;
use meridian_sql_types::{PgType, SqlError, Value};

use crate::arguments::Call;
use crate::signature::{Kind, Signature};

/// The result of one call.
pub type Outcome = Result<Value, SqlError>;
pub(crate) type SessionBody = dyn Fn(&[Value]) -> Outcome + Send + Sync;
/// Builds the elements of a function's result, which have the given type, without converting those of
/// its arguments. `None` leaves the call to the body.
pub(crate) type ItemsBody = fn(&Call<'_>, &DataType) -> Option<ArrayRef>;

/// What a function does.
#[derive(Clone)]
pub(crate) enum Body {
    Plain(fn(&Call<'_>) -> Outcome),
    /// A closure over one session's state.
    OfSession(Arc<SessionBody>),
}

/// One row of PostgreSQL's `pg_proc`.
#[derive(Clone)]
pub(crate) struct Function {
    pub(crate) signature: Signature,
    pub(crate) strict: bool,
    pub(crate) volatility: Volatility,
    pub(crate) body: Body,
    /// Used instead of the body for a single row.
    pub(crate) items: Option<ItemsBody>,
}

/// Functions that do the same, for arguments of other types.
pub struct Functions(pub(crate) Vec<Function>);

impl Functions {
    fn each(mut self, change: impl Fn(&mut Function)) -> Self {
        self.0.iter_mut().for_each(change);
        self
    }

    /// Called with NULLs, too.
    #[must_use]
    pub fn lenient(self) -> Self {
        self.each(|function| function.strict = false)
    }

    pub(crate) fn with_items(self, items: ItemsBody) -> Self {
        self.each(|function| function.items = Some(items))
    }

    pub(crate) fn stable(self) -> Self {
        self.each(|function| function.volatility = Volatility::Stable)
    }

    /// Called when the statement runs, for each row.
    #[must_use]
    pub fn volatile(self) -> Self {
        self.each(|function| function.volatility = Volatility::Volatile)
    }
}

/// A function of nothing but its arguments.
pub(crate) fn of(signatures: &'static str, body: fn(&Call<'_>) -> Outcome) -> Functions {
    let function = |text| Function {
        signature: Signature::parse(text),
        strict: true,
        volatility: Volatility::Immutable,
        body: Body::Plain(body),
        items: None,
    };
    Functions(signatures.split(';').map(function).collect())
}

/// A function over a session's catalogs, with as many arguments of any type.
pub fn of_session(
    name: &'static str,
    arity: std::ops::RangeInclusive<usize>,
    returns: PgType,
    body: impl Fn(&[Value]) -> Outcome + Send + Sync + 'static,
) -> Functions {
    let body: Arc<SessionBody> = Arc::new(body);
    let function = |count| Function {
        signature: Signature {
            name,
            parameters: vec![Kind::Any; count],
            variadic: false,
            returns: Kind::Is(returns),
        },
        strict: true,
        volatility: Volatility::Stable,
        body: Body::OfSession(Arc::clone(&body)),
        items: None,
    };
    Functions(arity.map(function).collect())
}
