//! The built-in scalar functions, one module for each subject.

mod arrays;
mod bits;
mod bytea;
mod datetime;
mod formatting;
mod intervals;
mod json;
mod jsonb;
mod math;
mod numbers;
mod ordered_set;
mod patterns;
mod records;
mod series;
mod sizes;
mod strings;
mod system;

pub use datetime::with_precision;

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use datafusion::execution::SessionStateDefaults;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{Expr, ScalarUDF};
use meridian_sql_types::PgType;

use crate::extensions;
use crate::udf::{Udf, bound};

static ALL: LazyLock<Vec<Arc<ScalarUDF>>> = LazyLock::new(|| {
    let themes = [
        arrays::functions(),
        bits::functions(),
        bytea::functions(),
        extensions::immutable_functions(),
        jsonb::functions(),
        formatting::functions(),
        datetime::functions(),
        numbers::functions(),
        patterns::functions(),
        math::functions(),
        series::functions(),
        sizes::functions(),
        intervals::functions(),
        strings::functions(),
        ordered_set::functions(),
        json::functions(),
        system::functions(),
        records::null_tests(),
    ];
    let functions = bound(themes.into_iter().flatten().collect());
    functions.into_iter().chain([records::function()]).map(Arc::new).collect()
});

/// All that need no session.
pub fn all() -> Vec<Arc<ScalarUDF>> {
    ALL.clone()
}

/// A call of the function of that name.
pub fn call(name: &str, arguments: Vec<Expr>) -> Option<Expr> {
    let function = ALL.iter().find(|function| function.name() == name)?;
    Some(Expr::ScalarFunction(ScalarFunction::new_udf(Arc::clone(function), arguments)))
}

/// What the rows of a function are, if it answers rows: an array, which the planner takes apart.
pub fn rows_of(name: &str) -> Option<PgType> {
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

/// Whether a function is not in `pg_catalog`, though it is there.
pub fn is_foreign(name: &str) -> bool {
    FOREIGN.contains(name) || extensions::with_function(name).is_some() && !is_postgresqls(name)
}

/// The names of PostgreSQL 15's functions, but for what its operators and types are made of.
#[must_use]
pub fn is_postgresqls(name: &str) -> bool {
    include_str!("postgresql.txt").split_whitespace().any(|known| known == name)
}

#[cfg(test)]
mod tests {
    use datafusion::arrow::array::Int32Array;
    use datafusion::arrow::datatypes::{DataType, Field};
    use datafusion::common::ScalarValue;
    use datafusion::common::config::ConfigOptions;
    use datafusion::common::utils::SingleRowListArrayBuilder;

    use super::*;
    use crate::RowCall;
    use crate::arguments::CONVERTED_ELEMENTS;
    use crate::signature::Kind;

    /// The array of the numbers from 1 to `last`.
    fn numbers(last: i32) -> ScalarValue {
        let items = Arc::new(Int32Array::from_iter_values(1..=last));
        SingleRowListArrayBuilder::new(items).build_list_scalar()
    }

    /// The result of a call for one row, and how many elements of arrays it has converted.
    fn counted(name: &str, values: &[&ScalarValue], returns: DataType) -> (ScalarValue, usize) {
        let function = ALL.iter().find(|function| function.name() == name).expect("known");
        let field = |data_type| Arc::new(Field::new("", data_type, true));
        let fields: Vec<_> = values.iter().map(|value| field(value.data_type())).collect();
        let (constants, options) = (vec![None; values.len()], ConfigOptions::default());
        let call = RowCall::new(function, &fields, &constants, &field(returns), &options);
        CONVERTED_ELEMENTS.set(0);
        (call.expect("resolved").invoke(values).expect("a result"), CONVERTED_ELEMENTS.get())
    }

    #[test]
    fn the_functions_of_a_loop_over_an_array_do_not_convert_its_elements() {
        let array = numbers(1_000);
        for (name, values, expected, converted) in [
            ("array_subscript", vec![&array, &700.into()], 700.into(), 0),
            ("array_length", vec![&array, &1.into()], 1_000.into(), 0),
            ("array_upper", vec![&array, &1.into()], 1_000.into(), 0),
            ("cardinality", vec![&array], 1_000.into(), 0),
            ("array_append", vec![&array, &1_001.into()], numbers(1_001), 0),
            ("array_remove", vec![&array, &1_000.into()], numbers(999), 1_000),
        ] {
            assert_eq!(
                counted(name, &values, expected.data_type()),
                (expected, converted),
                "{name}"
            );
        }
    }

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
