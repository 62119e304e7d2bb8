//! PostgreSQL's functions: those that DataFusion lacks, or has under the same name with another meaning.
//!
//! A function is a line: its signature and what it does, `of("left(text, int4) text", left)`. Several signatures
//! that do the same stand in one text, with semicolons between. The functions lie in files by theme; which one a
//! call means, [`signature`] says; [`settle`] gives its arguments the types that it takes, once, while planning.
//!
//! - They are called value by value, which is slower than DataFusion's own. Arguments are read out of Arrow's
//!   arrays without a copy ([`Call`]); answers are [`Value`]s.
//! - NULL in, NULL out, unless a function is `lenient`. One that depends on the session (its time zone) is
//!   `stable`, so that it isn't sent to other nodes, nor its answer kept with a plan.
//! - A numeric that is answered has a scale of its own ([`crate::types::free`]), the one that PostgreSQL gives it.
//! - The functions of a session (`current_schema`, `pg_get_indexdef`, ...) are in `pg_catalog`, and are called with
//!   its catalogs.

#![expect(clippy::unnecessary_wraps, reason = "a function may fail, though many never do")]

mod arrays;
mod bytes;
mod call;
mod documents;
mod formats;
mod instants;
mod missing;
mod numbers;
mod operators;
mod patterns;
mod reals;
mod records;
mod series;
mod settled;
mod signature;
mod sizes;
mod spans;
mod strings;
mod summaries;
mod texts_of_json;
mod udf;
pub(crate) mod value;

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use datafusion::execution::SessionStateDefaults;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{Expr, ScalarUDF, Volatility};

pub(crate) use call::Call;
pub(crate) use missing::missing;
pub(crate) use operators::planner;
pub(crate) use settled::settle;
pub(crate) use value::Value;

use crate::error::SqlError;
use crate::pg_catalog::World;
use crate::types::PgType;
use signature::{Kind, Signature};
use udf::Udf;

pub(crate) type Outcome = Result<Value, SqlError>;

/// What a function does.
#[derive(Clone, Copy, Debug)]
enum Body {
    Plain(fn(&Call<'_>) -> Outcome),
    /// Over the catalogs, as a session sees them.
    OfSession(fn(&World, &[Value]) -> Outcome),
}

/// One row of PostgreSQL's `pg_proc`.
#[derive(Clone, Debug)]
pub(crate) struct Function {
    signature: Signature,
    strict: bool,
    volatility: Volatility,
    body: Body,
}

/// Functions that do the same, for arguments of other types.
pub(crate) struct Functions(Vec<Function>);

impl Functions {
    fn each(mut self, change: impl Fn(&mut Function)) -> Self {
        self.0.iter_mut().for_each(change);
        self
    }

    /// Called with NULLs, too.
    pub(crate) fn lenient(self) -> Self {
        self.each(|function| function.strict = false)
    }

    pub(crate) fn stable(self) -> Self {
        self.each(|function| function.volatility = Volatility::Stable)
    }

    /// Called when the statement runs, for each row.
    pub(crate) fn volatile(self) -> Self {
        self.each(|function| function.volatility = Volatility::Volatile)
    }
}

/// A function of nothing but its arguments.
fn of(signatures: &'static str, body: fn(&Call<'_>) -> Outcome) -> Functions {
    let function = |text| Function {
        signature: Signature::parse(text),
        strict: true,
        volatility: Volatility::Immutable,
        body: Body::Plain(body),
    };
    Functions(signatures.split(';').map(function).collect())
}

/// A function over a session's catalogs, with as many arguments of any type.
pub(crate) fn of_session(
    name: &'static str,
    arity: std::ops::RangeInclusive<usize>,
    returns: PgType,
    body: fn(&World, &[Value]) -> Outcome,
) -> Functions {
    let function = |count| Function {
        signature: Signature {
            name,
            parameters: vec![Kind::Any; count],
            variadic: false,
            returns: Kind::Is(returns),
        },
        strict: true,
        volatility: Volatility::Stable,
        body: Body::OfSession(body),
    };
    Functions(arity.map(function).collect())
}

/// The functions as DataFusion calls them, one for each name.
pub(crate) fn bound(functions: Vec<Functions>, world: Option<&Arc<World>>) -> Vec<ScalarUDF> {
    let mut all: Vec<Function> = functions.into_iter().flat_map(|functions| functions.0).collect();
    all.sort_by_key(|function| function.signature.name);
    let same = |one: &Function, other: &Function| one.signature.name == other.signature.name;
    all.chunk_by(same).map(|overloads| ScalarUDF::from(Udf::new(overloads, world))).collect()
}

/// Calls one of a session's functions.
#[cfg(test)]
pub(crate) fn answer(
    functions: &[Functions],
    name: &str,
    world: &World,
    args: &[Value],
) -> Outcome {
    let mut all = functions.iter().flat_map(|functions| &functions.0);
    let named =
        |f: &&Function| f.signature.name == name && f.signature.parameters.len() == args.len();
    match all.find(named).expect("it exists").body {
        Body::OfSession(body) => body(world, args),
        Body::Plain(_) => panic!("{name} needs no session"),
    }
}

static ALL: LazyLock<Vec<Arc<ScalarUDF>>> = LazyLock::new(|| {
    let themes = [
        arrays::functions(),
        bytes::functions(),
        documents::functions(),
        formats::functions(),
        instants::functions(),
        numbers::functions(),
        patterns::functions(),
        reals::functions(),
        series::functions(),
        sizes::functions(),
        spans::functions(),
        strings::functions(),
        summaries::functions(),
        texts_of_json::functions(),
    ];
    let functions = bound(themes.into_iter().flatten().collect(), None);
    functions.into_iter().chain([records::function()]).map(Arc::new).collect()
});

/// All that need no session.
pub(crate) fn all() -> Vec<Arc<ScalarUDF>> {
    ALL.clone()
}

/// A call of the function of that name.
pub(crate) fn call(name: &str, arguments: Vec<Expr>) -> Option<Expr> {
    let function = ALL.iter().find(|function| function.name() == name)?;
    Some(Expr::ScalarFunction(ScalarFunction::new_udf(Arc::clone(function), arguments)))
}

/// What the rows of a function are, if it answers rows: an array, which the planner takes apart.
pub(crate) fn rows_of(name: &str) -> Option<PgType> {
    let function = ALL.iter().find(|function| function.name() == name)?;
    function.inner().downcast_ref::<Udf>()?.rows()
}

/// What the grammar and the rules for queries make of a statement, though PostgreSQL has no such functions.
const MADE: [&str; 14] = [
    "array_has",
    "coalesce",
    "current_date",
    "current_time",
    "current_timestamp",
    "greatest",
    "least",
    "localtime",
    "localtimestamp",
    "make_array",
    "named_struct",
    "nullif",
    "row",
    "struct",
];

/// DataFusion's functions that PostgreSQL hasn't.
static FOREIGN: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    let functions = SessionStateDefaults::default_scalar_functions();
    let names = functions.iter().flat_map(|function| {
        std::iter::once(function.name()).chain(function.aliases().iter().map(String::as_str))
    });
    let ours = |name: &str| ALL.iter().any(|function| function.name() == name);
    names
        .filter(|name| !is_postgresqls(name) && !MADE.contains(name) && !ours(name))
        .map(str::to_owned)
        .collect()
});

/// Whether a statement may not call a function, though it is there.
pub(crate) fn is_foreign(name: &str) -> bool {
    FOREIGN.contains(name)
}

/// The names of PostgreSQL 15's functions, but for what its operators and types are made of.
pub(crate) fn is_postgresqls(name: &str) -> bool {
    include_str!("postgresql.txt").split_whitespace().any(|known| known == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_signature_is_understood() {
        for function in ALL.iter() {
            let Some(udf) = function.inner().downcast_ref::<Udf>() else { continue };
            for signature in udf.signatures() {
                let unknown = Kind::Is(PgType::Unknown);
                assert!(signature.returns != unknown, "{signature:?}");
                assert!(!signature.parameters.contains(&unknown), "{signature:?}");
            }
        }
    }
}
