//! The functions over the catalogs and the session. They expect catalogs of a few hundred rows.

#[allow(clippy::unnecessary_wraps, reason = "it is the signature of all functions")]
mod definitions;
#[allow(clippy::unnecessary_wraps, reason = "every function has the one shape that they share")]
mod library;
#[allow(clippy::unnecessary_wraps, reason = "as above")]
mod names;
mod privileges;

use std::ops::RangeInclusive;
use std::sync::Arc;

use datafusion::logical_expr::ScalarUDF;
use meridian_sql_functions::{Functions, Outcome, bound, of_session};
use meridian_sql_types::{PgType, Value};

use super::state::CatalogState;

/// The body of a function. It gets as many arguments as its arity allows.
type Body = fn(&CatalogState, &[Value]) -> Outcome;

/// A function that needs a session's catalogs, before it is bound to them.
struct SessionFunction {
    name: &'static str,
    arity: RangeInclusive<usize>,
    returns: PgType,
    body: Body,
    lenient: bool,
    volatile: bool,
}

impl SessionFunction {
    fn new(name: &'static str, arity: RangeInclusive<usize>, returns: PgType, body: Body) -> Self {
        Self { name, arity, returns, body, lenient: false, volatile: false }
    }

    fn lenient(self) -> Self {
        Self { lenient: true, ..self }
    }

    fn volatile(self) -> Self {
        Self { volatile: true, ..self }
    }

    fn bind(self, state: Arc<CatalogState>) -> Functions {
        let Self { name, arity, returns, body, lenient, volatile } = self;
        let bound = of_session(name, arity, returns, move |arguments| body(&state, arguments));
        let bound = if lenient { bound.lenient() } else { bound };
        if volatile { bound.volatile() } else { bound }
    }
}

/// Every function, bound to one session's catalogs.
pub(super) fn all(state: &Arc<CatalogState>) -> Vec<ScalarUDF> {
    bound(library::all().into_iter().map(|function| function.bind(Arc::clone(state))).collect())
}

/// The text of an argument, as `text` would show it.
fn text_of(cell: &Value) -> String {
    match cell {
        Value::Bool(value) => if *value { "t" } else { "f" }.to_owned(),
        Value::Int(number) => number.to_string(),
        Value::Text(text) => text.to_string(),
        _ => String::new(),
    }
}
