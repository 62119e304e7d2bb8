//! Function signatures and overload resolution.
//!
//! A signature is written as PostgreSQL documents it: `left(text, int4) text`. Besides type names
//! there are `any`, which takes an argument unchanged; `element` and `array`, which correspond to
//! `anycompatible` and `anycompatiblearray`; `...` after a variadic last parameter; and `setof`
//! before the result of a set-returning function.
//!
//! Source: "Function Type Resolution" in PostgreSQL's documentation, and `func_select_candidate` in
//! `src/backend/parser/parse_func.c`.

use datafusion::arrow::datatypes::Field;
use datafusion::common::ScalarValue;
use meridian_sql_types::{PgType, SqlError, SqlState};

/// The type of a parameter, or of what is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Is(PgType),
    Any,
    Element,
    Array,
    /// What the first array consists of, which for one of two dimensions is an array.
    Item,
    /// Rows of one column: a list, which the planner takes apart (`setof`).
    Rows(PgType),
}

/// The elements of an array, or of a vector of the catalogs.
#[must_use]
pub fn items_of(pg_type: PgType) -> Option<PgType> {
    match pg_type {
        PgType::Array(element) => Some(element.plain()),
        PgType::Int2Vector => Some(PgType::Int2),
        PgType::OidVector => Some(PgType::Oid),
        _ => None,
    }
}

impl Kind {
    fn parse(text: &str) -> Self {
        match text {
            "any" => Self::Any,
            "element" => Self::Element,
            "array" => Self::Array,
            "item" => Self::Item,
            rows if rows.starts_with("setof ") => {
                Self::Rows(PgType::from_text(&rows[6..]).unwrap_or(PgType::Unknown))
            }
            // A test looks for types that aren't there.
            known => Self::Is(PgType::from_text(known).unwrap_or(PgType::Unknown)),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Signature {
    pub(crate) name: &'static str,
    pub(crate) parameters: Vec<Kind>,
    /// The last parameter stands for any number of arguments, but for none.
    pub(crate) variadic: bool,
    pub(crate) returns: Kind,
}

impl Signature {
    pub(crate) fn parse(text: &'static str) -> Self {
        let (name, rest) = text.trim().split_once('(').unwrap_or((text, ""));
        let (parameters, returns) = rest.split_once(')').unwrap_or((rest, ""));
        let (parameters, variadic) = match parameters.strip_suffix("...") {
            Some(parameters) => (parameters, true),
            None => (parameters, false),
        };
        let parameters = parameters.split(',').map(str::trim).filter(|text| !text.is_empty());
        let parameters = parameters.map(Kind::parse).collect();
        Self { name, parameters, variadic, returns: Kind::parse(returns.trim()) }
    }

    /// The parameter that an argument is for.
    pub(crate) fn parameter(&self, at: usize) -> Kind {
        let last = self.parameters.last().copied().unwrap_or(Kind::Any);
        self.parameters.get(at).copied().unwrap_or(last)
    }

    fn takes(&self, arguments: &[Given]) -> bool {
        let (count, least) = (arguments.len(), self.parameters.len());
        let fits = |(at, given): (usize, &Given)| match self.parameter(at) {
            Kind::Is(target) => given.becomes(target),
            Kind::Array => given.pg_type == PgType::Unknown || items_of(given.pg_type).is_some(),
            _ => true,
        };
        (count == least || self.variadic && count > least)
            && arguments.iter().enumerate().all(fits)
            && self.element(arguments).is_some()
    }

    /// The type that the elements and arrays among the arguments have in common; `Unknown` if there are none.
    /// Nothing if they don't go together.
    pub(crate) fn element(&self, arguments: &[Given]) -> Option<PgType> {
        let with_arrays = self.parameters.contains(&Kind::Array);
        let mut common = PgType::Unknown;
        for (at, given) in arguments.iter().enumerate() {
            let own = match (self.parameter(at), given.pg_type) {
                (Kind::Element | Kind::Array, PgType::Unknown) => continue,
                (Kind::Array, array) => items_of(array)?,
                (Kind::Element, own) if with_arrays && items_of(own).is_some() => return None,
                (Kind::Element, own) => own,
                _ => continue,
            };
            common = in_common(common, own)?;
        }
        Some(common)
    }
}

/// An argument as far as planning knows it.
#[derive(Clone, Copy, Debug)]
pub struct Given {
    /// `Unknown` for a quoted literal, NULL, and a parameter without a type.
    pub pg_type: PgType,
    /// An integer literal that DataFusion calls a bigint, and PostgreSQL an integer.
    pub(crate) small: bool,
}

impl Given {
    /// Describes an argument by its field, and its value if it is a constant.
    #[must_use]
    pub fn of(field: &Field, constant: Option<&ScalarValue>) -> Self {
        let pg_type = match constant {
            _ if field.data_type().is_null() => PgType::Unknown,
            Some(ScalarValue::Utf8(_)) if field.metadata().is_empty() => PgType::Unknown,
            _ => PgType::of_field(field),
        };
        let small = field.metadata().is_empty()
            && matches!(constant, Some(ScalarValue::Int64(Some(value))) if i32::try_from(*value).is_ok());
        Self { pg_type, small }
    }

    fn is(self, target: PgType) -> bool {
        same(self.pg_type, target) || self.small && target == PgType::Int4
    }

    /// Whether there is an implicit cast.
    fn becomes(self, target: PgType) -> bool {
        self.pg_type == PgType::Unknown || self.is(target) || implicit(self.pg_type, target)
    }

    fn name(self) -> String {
        if self.small { PgType::Int4 } else { self.pg_type }.display_name()
    }
}

fn same(one: PgType, other: PgType) -> bool {
    one.base() == other.base() && one.is_array() == other.is_array()
}

/// The implicit casts of `pg_cast`, as far as functions need them.
#[must_use]
pub fn implicit(source: PgType, target: PgType) -> bool {
    use PgType as P;
    if let (Some(source), Some(target)) = (rank(source), rank(target)) {
        return source < target;
    }
    match (source, target) {
        (P::Array(source), P::Array(target)) => implicit(source.plain(), target.plain()),
        _ if source.is_array() || target.is_array() => false,
        (P::Date, P::Timestamp | P::Timestamptz)
        | (P::Timestamp, P::Timestamptz)
        | (P::Time, P::Interval)
        | (P::Int2 | P::Int4 | P::Int8, P::Oid) => true,
        (source, P::Oid) if source.is_oid() => true,
        _ => source.is_string() && target.is_string(),
    }
}

/// Numbers in the order in which they become each other.
fn rank(pg_type: PgType) -> Option<u8> {
    Some(match pg_type {
        PgType::Int2 => 0,
        PgType::Int4 => 1,
        PgType::Int8 => 2,
        PgType::Numeric { .. } | PgType::UnboundedNumeric => 3,
        PgType::Float4 => 4,
        PgType::Float8 => 5,
        _ => return None,
    })
}

fn in_common(one: PgType, other: PgType) -> Option<PgType> {
    // Of the types that convert to each other, the first stays.
    let is_text = |own| matches!(own, PgType::Text | PgType::Varchar(_) | PgType::Char(_));
    if is_text(one) && is_text(other) {
        return Some(one);
    }
    if one == PgType::Unknown || same(one, other) || implicit(one, other) {
        return Some(other);
    }
    implicit(other, one).then_some(one)
}

/// What can be told apart by how well each argument fits: the most matches win.
fn best<'f, T>(
    candidates: Vec<&'f T>,
    signature: impl Fn(&T) -> &Signature,
    arguments: &[Given],
    fits: impl Fn(Given, PgType) -> bool,
) -> Vec<&'f T> {
    let matches = |candidate: &T| {
        let given = arguments.iter().enumerate();
        let fits = given.filter(|(at, given)| match signature(candidate).parameter(*at) {
            Kind::Is(target) => given.pg_type != PgType::Unknown && fits(**given, target),
            _ => false,
        });
        fits.count()
    };
    let most = candidates.iter().map(|candidate| matches(candidate)).max();
    candidates.into_iter().filter(|candidate| Some(matches(candidate)) == most).collect()
}

/// What quoted literals and NULLs may stand for: text if any function takes that, else what all agree on.
fn by_category<'f, T>(
    mut candidates: Vec<&'f T>,
    signature: impl Fn(&T) -> &Signature,
    arguments: &[Given],
) -> Vec<&'f T> {
    for (at, _) in
        arguments.iter().enumerate().filter(|(_, given)| given.pg_type == PgType::Unknown)
    {
        let facts = |candidate: &T| match signature(candidate).parameter(at) {
            Kind::Is(PgType::Array(_)) | Kind::Array => ('A', false),
            Kind::Is(target) => (target.base().facts().category, target.base().facts().preferred),
            _ => ('P', false),
        };
        let Some(first) = candidates.first().map(|first| facts(first).0) else { break };
        let category = match candidates.iter().any(|candidate| facts(candidate).0 == 'S') {
            true => 'S',
            false if candidates.iter().all(|candidate| facts(candidate).0 == first) => first,
            false => continue,
        };
        candidates.retain(|candidate| facts(candidate).0 == category);
        if candidates.iter().any(|candidate| facts(candidate).1) {
            candidates.retain(|candidate| facts(candidate).1);
        }
    }
    candidates
}

/// The function of these that a call means.
///
/// # Errors
/// `42883` if none takes the arguments, `42725` if several do as well as each other.
pub(crate) fn resolve<'f, T>(
    name: &str,
    functions: &'f [T],
    signature: impl Fn(&T) -> &Signature + Copy,
    arguments: &[Given],
) -> Result<&'f T, SqlError> {
    let mut found: Vec<&T> =
        functions.iter().filter(|function| signature(function).takes(arguments)).collect();
    if is_operator(name)
        && let [one, other] = arguments
        && (one.pg_type == PgType::Unknown) != (other.pg_type == PgType::Unknown)
    {
        // A literal beside a value is another of its kind, if there is such an operator.
        let known = if one.pg_type == PgType::Unknown { *other } else { *one };
        let alike = |function: &&T| match signature(function).parameters.as_slice() {
            [Kind::Array, Kind::Array] => items_of(known.pg_type).is_some(),
            [Kind::Is(left), Kind::Is(right)] => known.is(*left) && known.is(*right),
            _ => false,
        };
        if let Some(function) = found.iter().copied().find(alike) {
            return Ok(function);
        }
    }
    if found.len() > 1 {
        found = best(found, signature, arguments, Given::is);
    }
    if found.len() > 1 {
        let preferred = |given: Given, target: PgType| {
            given.is(target) || !target.is_array() && target.base().facts().preferred
        };
        found = best(found, signature, arguments, preferred);
    }
    if found.len() > 1 {
        found = by_category(found, signature, arguments);
    }
    if found.len() > 1 {
        // Literals are what the other arguments are.
        let mut known = arguments.iter().filter(|given| given.pg_type != PgType::Unknown);
        if let Some(first) = known.next().copied()
            && known.all(|given| same(given.pg_type, first.pg_type))
        {
            let all = vec![first; arguments.len()];
            found = best(found, signature, &all, Given::is);
        }
    }
    if found.len() > 1 {
        // An integer literal is a bigint until it is settled.
        found = best(found, signature, arguments, |given, target| same(given.pg_type, target));
    }
    match found.as_slice() {
        [function] => Ok(function),
        [] => Err(undefined(name, arguments)),
        _ => {
            let (what, call) = (kind_of(name), call(name, arguments));
            let message = match what {
                "operator" => format!("operator is not unique: {call}"),
                _ => format!("function {call} is not unique"),
            };
            Err(SqlError::new(SqlState::AMBIGUOUS_FUNCTION, message).hint(format!(
                "Could not choose a best candidate {what}. You might need to add explicit type casts."
            )))
        }
    }
}

fn is_operator(name: &str) -> bool {
    !name.starts_with(|first: char| first.is_alphanumeric() || first == '_')
}

fn call(name: &str, arguments: &[Given]) -> String {
    let types: Vec<_> = arguments.iter().map(|given| given.name()).collect();
    if is_operator(name) {
        types.join(&format!(" {name} "))
    } else {
        format!("{name}({})", types.join(", "))
    }
}

/// `42883`
#[must_use]
pub fn undefined(name: &str, arguments: &[Given]) -> SqlError {
    let (what, call) = (kind_of(name), call(name, arguments));
    let message = match what {
        "operator" => format!("operator does not exist: {call}"),
        _ => format!("function {call} does not exist"),
    };
    SqlError::new(SqlState::UNDEFINED_FUNCTION, message).name([name]).hint(format!(
        "No {what} matches the given name and argument types. You might need to add explicit type \
         casts."
    ))
}

fn kind_of(name: &str) -> &'static str {
    if is_operator(name) { "operator" } else { "function" }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(functions: &[&'static str], arguments: &[&str]) -> String {
        let functions: Vec<Signature> = functions.iter().map(|f| Signature::parse(f)).collect();
        let given = |name: &&str| Given {
            pg_type: PgType::from_text(name).unwrap_or(PgType::Unknown),
            small: false,
        };
        let arguments: Vec<Given> = arguments.iter().map(given).collect();
        match resolve("f", &functions, |f| f, &arguments) {
            Ok(found) => format!("{:?}", found.returns),
            Err(error) => error.sqlstate.to_string(),
        }
    }

    // What PostgreSQL 15 chooses.
    #[test]
    fn overloads_are_told_apart() {
        let round =
            ["round(float8) float8", "round(numeric) numeric", "round(numeric, int4) numeric"];
        assert_eq!(chosen(&round, &["int4"]), "Is(Float8)");
        assert_eq!(chosen(&round, &["numeric"]), "Is(UnboundedNumeric)");
        assert_eq!(chosen(&round, &["unknown"]), "Is(Float8)");
        assert_eq!(chosen(&round, &["float8", "int4"]), "42883");
        let trunc = ["t(text, timestamp) timestamp", "t(text, timestamptz) timestamptz"];
        assert_eq!(chosen(&trunc, &["unknown", "date"]), "Is(Timestamptz)");
        let length = ["l(text) int4", "l(bytea) bytea"];
        assert_eq!(chosen(&length, &["unknown"]), "Is(Int4)");
        assert_eq!(chosen(&length, &["int4"]), "42883");
        let append = ["a(array, element) array"];
        assert_eq!(chosen(&append, &["int4[]", "numeric"]), "Array");
        assert_eq!(chosen(&append, &["int4[]", "bool"]), "42883");
        assert_eq!(chosen(&["c(any...) text"], &[]), "42883");
        let char = ["to_char(numeric, text) text", "to_char(timestamp, text) text"];
        assert_eq!(chosen(&char, &["unknown", "unknown"]), "42725");
    }
}
