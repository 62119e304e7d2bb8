//! The built-in functions as `pg_proc` lists them.

use std::sync::LazyLock;

use datafusion::logical_expr::Volatility;
use meridian_sql_types::PgType;

use crate::function::Function;
use crate::library::{all, is_postgresqls};
use crate::signature::Kind;
use crate::udf::Udf;

/// One overload of a function.
#[derive(Debug)]
#[non_exhaustive]
pub struct Listed {
    /// Its name.
    pub name: &'static str,
    /// The types of its parameters.
    pub parameters: Vec<PgType>,
    /// The type of its result.
    pub returns: PgType,
    /// Whether a NULL argument makes the result NULL.
    pub is_strict: bool,
    /// Whether the result depends only on the arguments.
    pub is_immutable: bool,
}

fn listed(function: &Function) -> Option<Listed> {
    let fixed = |kind: &Kind| if let Kind::Is(pg_type) = kind { Some(*pg_type) } else { None };
    let signature = Some(&function.signature).filter(|it| !it.variadic)?;
    Some(Listed {
        name: signature.name,
        parameters: signature.parameters.iter().map(fixed).collect::<Option<_>>()?,
        returns: fixed(&signature.returns)?,
        is_strict: function.strict,
        is_immutable: function.volatility == Volatility::Immutable,
    })
}

/// The scalar functions with fixed types that need no session.
#[must_use]
pub fn scalar_functions() -> &'static [Listed] {
    static LISTED: LazyLock<Vec<Listed>> = LazyLock::new(|| {
        let functions = all();
        let known = functions.iter().filter(|it| is_postgresqls(it.name()));
        let overloads =
            known.filter_map(|it| it.inner().downcast_ref::<Udf>()).flat_map(Udf::overloads);
        overloads.filter_map(listed).collect()
    });
    &LISTED
}
