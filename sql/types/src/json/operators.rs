//! The operators that read and change a `jsonb` value.

use super::{Json, parse, print};
use crate::error::{SqlError, SqlState};

/// A way into a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The member of that name; of an array, the element of that number.
    Named(String),
    /// The element at that place, from the end if it is negative.
    At(i64),
}

fn element(elements: &[Json], at: i64) -> Option<&Json> {
    let length = i64::try_from(elements.len()).ok()?;
    usize::try_from(if at < 0 { at + length } else { at }).ok().and_then(|at| elements.get(at))
}

fn step<'j>(value: &'j Json, step: &Step) -> Option<&'j Json> {
    match (value, step) {
        (Json::Object(members), Step::Named(name)) => {
            members.iter().find(|(key, _)| key == name).map(|(_, value)| value)
        }
        (Json::Array(elements), Step::At(at)) => element(elements, *at),
        _ => None,
    }
}

/// The value at a path. With `as_text`, a string loses its quotes and `null` is `None`.
///
/// # Errors
/// For invalid JSON.
pub fn get(value: &str, steps: &[Step], as_text: bool) -> Result<Option<String>, SqlError> {
    let value = parse(value)?;
    let Some(found) = steps.iter().try_fold(&value, |value, one| step(value, one)) else {
        return Ok(None);
    };
    shown(found, as_text)
}

fn shown(value: &Json, as_text: bool) -> Result<Option<String>, SqlError> {
    match value {
        Json::Text(text) if as_text => Ok(Some(text.clone())),
        Json::Plain(plain) if as_text && plain == "null" => Ok(None),
        value => print(value).map(Some),
    }
}

fn kind(value: &Json) -> &'static str {
    match value {
        Json::Object(_) => "an object",
        Json::Array(_) => "an array",
        Json::Plain(_) | Json::Text(_) => "a scalar",
    }
}

/// The elements of an array, as [`get`] returns them; or the kind of a value that is no array.
///
/// # Errors
/// For invalid JSON.
pub fn elements(
    value: &str,
    as_text: bool,
) -> Result<Result<Vec<Option<String>>, &'static str>, SqlError> {
    match parse(value)? {
        Json::Array(elements) => {
            elements.iter().map(|element| shown(element, as_text)).collect::<Result<_, _>>().map(Ok)
        }
        other => Ok(Err(kind(&other))),
    }
}

/// The names and values of an object's members, as in [`elements`].
///
/// # Errors
/// For invalid JSON.
pub fn members(
    value: &str,
    as_text: bool,
) -> Result<Result<Vec<(String, Option<String>)>, &'static str>, SqlError> {
    match parse(value)? {
        Json::Object(members) => {
            let member = |(name, value): (String, Json)| Ok((name, shown(&value, as_text)?));
            members.into_iter().map(member).collect::<Result<_, _>>().map(Ok)
        }
        other => Ok(Err(kind(&other))),
    }
}

/// The steps of a path such as `{a,0,b}`. A number is a key or an index, depending on the value.
///
/// # Errors
/// For invalid JSON.
pub fn path(value: &str, names: &[String]) -> Result<Vec<Step>, SqlError> {
    let value = parse(value)?;
    let (mut at, mut steps) = (Some(&value), Vec::new());
    for name in names {
        let next = match (at, name.parse()) {
            (Some(Json::Array(_)), Ok(place)) => Step::At(place),
            _ => Step::Named(name.clone()),
        };
        at = at.and_then(|value| step(value, &next));
        steps.push(next);
    }
    Ok(steps)
}

/// A number without the zeros at the end of its fraction.
fn shortest(number: &str) -> &str {
    if number.contains('.') { number.trim_end_matches('0').trim_end_matches('.') } else { number }
}

fn has(whole: &Json, part: &Json) -> bool {
    match (whole, part) {
        (Json::Object(whole), Json::Object(part)) => part.iter().all(|(key, value)| {
            whole.iter().any(|(other, there)| other == key && has(there, value))
        }),
        (Json::Array(whole), Json::Array(part)) => {
            part.iter().all(|value| whole.iter().any(|there| has(there, value)))
        }
        (Json::Plain(one), Json::Plain(other)) => shortest(one) == shortest(other),
        (Json::Text(one), Json::Text(other)) => one == other,
        _ => false,
    }
}

/// `@>`
///
/// # Errors
/// For invalid JSON.
pub fn contains(whole: &str, part: &str) -> Result<bool, SqlError> {
    let (whole, part) = (parse(whole)?, parse(part)?);
    // An array also contains what is one of its elements, if that is no structure itself.
    let element = matches!((&whole, &part), (Json::Array(_), Json::Plain(_) | Json::Text(_)));
    let part = if element { Json::Array(vec![part]) } else { part };
    Ok(has(&whole, &part))
}

/// `?`: a member of that name, or a string in an array.
///
/// # Errors
/// For invalid JSON.
pub fn exists(value: &str, name: &str) -> Result<bool, SqlError> {
    let is_it = |value: &Json| matches!(value, Json::Text(text) if text == name);
    Ok(match parse(value)? {
        Json::Object(members) => members.iter().any(|(key, _)| key == name),
        Json::Array(elements) => elements.iter().any(is_it),
        text => is_it(&text),
    })
}

/// `jsonb_typeof`
///
/// # Errors
/// For invalid JSON.
pub fn type_of(value: &str) -> Result<&'static str, SqlError> {
    Ok(match parse(value)? {
        Json::Object(_) => "object",
        Json::Array(_) => "array",
        Json::Text(_) => "string",
        Json::Plain(plain) => match plain.as_str() {
            "null" => "null",
            "true" | "false" => "boolean",
            _ => "number",
        },
    })
}

/// `jsonb_array_length`; none if it is no array.
///
/// # Errors
/// For invalid JSON.
pub fn array_length(value: &str) -> Result<Option<usize>, SqlError> {
    Ok(match parse(value)? {
        Json::Array(elements) => Some(elements.len()),
        _ => None,
    })
}

/// `||`
///
/// # Errors
/// For invalid JSON.
pub fn concat(one: &str, other: &str) -> Result<String, SqlError> {
    let elements = |value| match value {
        Json::Array(elements) => elements,
        other => vec![other],
    };
    let joined = match (parse(one)?, parse(other)?) {
        (Json::Object(mut one), Json::Object(other)) => {
            one.retain(|(key, _)| !other.iter().any(|(new, _)| new == key));
            one.extend(other);
            one.sort_by(|(a, _), (b, _)| (a.len(), a).cmp(&(b.len(), b)));
            Json::Object(one)
        }
        (one, other) => {
            let mut all = elements(one);
            all.extend(elements(other));
            Json::Array(all)
        }
    };
    print(&joined)
}

/// `-`: removes a member by name, equal strings of an array, or an element by index.
///
/// # Errors
/// For invalid JSON, and `22023` if the value has no such parts.
pub fn without(value: &str, gone: &Step) -> Result<String, SqlError> {
    let rest = match (parse(value)?, gone) {
        (Json::Object(mut members), Step::Named(name)) => {
            members.retain(|(key, _)| key != name);
            Json::Object(members)
        }
        (Json::Array(mut elements), Step::Named(name)) => {
            elements.retain(|element| !matches!(element, Json::Text(text) if text == name));
            Json::Array(elements)
        }
        (Json::Array(mut elements), Step::At(at)) => {
            let length = i64::try_from(elements.len()).unwrap_or(i64::MAX);
            let at = usize::try_from(if *at < 0 { at + length } else { *at });
            if let Ok(at) = at
                && at < elements.len()
            {
                elements.remove(at);
            }
            Json::Array(elements)
        }
        (Json::Object(_), Step::At(_)) => {
            return Err(SqlError::new(
                SqlState::INVALID_PARAMETER_VALUE,
                "cannot delete from object using integer index",
            ));
        }
        _ => {
            return Err(SqlError::new(
                SqlState::INVALID_PARAMETER_VALUE,
                "cannot delete from scalar",
            ));
        }
    };
    print(&rest)
}

fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

/// A string as a JSON literal.
///
/// # Errors
/// If it cannot be represented in `jsonb`.
pub fn quoted(text: &str) -> Result<String, SqlError> {
    print(&Json::Text(text.to_owned()))
}

fn merge(members: &mut Vec<(String, Json)>, other: Vec<(String, Json)>) {
    members.retain(|(key, _)| !other.iter().any(|(new, _)| new == key));
    members.extend(other);
    members.sort_by(|(a, _), (b, _)| (a.len(), a).cmp(&(b.len(), b)));
}

/// Where an element is, from the end if it is negative; outside, it is before the first or behind the last.
fn place(at: i64, length: usize) -> i64 {
    if at < 0 { at + i64::try_from(length).unwrap_or(i64::MAX) } else { at }
}

/// What happens at the end of a path.
#[derive(Debug)]
pub enum Change {
    /// `#-`
    Delete,
    /// `jsonb_set`
    Set {
        /// The new value.
        value: String,
        /// Whether a missing member or element is created.
        create: bool,
    },
    /// `jsonb_insert`
    Insert {
        /// The new value.
        value: String,
        /// Whether it goes after the element instead of before it.
        after: bool,
    },
}

fn index(step: &str, position: usize) -> Result<i64, SqlError> {
    step.parse().map_err(|_| {
        let message = format!("path element at position {position} is not an integer: \"{step}\"");
        SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
    })
}

fn change(value: &mut Json, path: &[String], depth: usize, with: &Change) -> Result<(), SqlError> {
    let [step, rest @ ..] = path else { return Ok(()) };
    let last = rest.is_empty();
    match value {
        Json::Object(members) => {
            let found = members.iter().position(|(key, _)| key == step);
            match (found, with) {
                (Some(at), _) if !last => return change(&mut members[at].1, rest, depth + 1, with),
                (Some(at), Change::Delete) => drop(members.remove(at)),
                (Some(at), Change::Set { value, .. }) => members[at].1 = parse(value)?,
                (Some(_), Change::Insert { .. }) => {
                    return Err(invalid("cannot replace existing key")
                        .hint("Try using the function jsonb_set to replace key value."));
                }
                (None, Change::Set { value, create: true } | Change::Insert { value, .. })
                    if last =>
                {
                    merge(members, vec![(step.clone(), parse(value)?)]);
                }
                _ => {}
            }
        }
        Json::Array(elements) => {
            let place = place(index(step, depth + 1)?, elements.len());
            let found = usize::try_from(place).ok().filter(|at| *at < elements.len());
            match (found, with) {
                (Some(at), _) if !last => return change(&mut elements[at], rest, depth + 1, with),
                (Some(at), Change::Delete) => drop(elements.remove(at)),
                (Some(at), Change::Set { value, .. }) => elements[at] = parse(value)?,
                (Some(at), Change::Insert { value, after }) => {
                    elements.insert(at + usize::from(*after), parse(value)?);
                }
                (None, Change::Set { value, create: true } | Change::Insert { value, .. })
                    if last =>
                {
                    let end = if place < 0 { 0 } else { elements.len() };
                    elements.insert(end, parse(value)?);
                }
                _ => {}
            }
        }
        Json::Plain(_) | Json::Text(_) => {}
    }
    Ok(())
}

/// Applies a change at the end of a path.
///
/// # Errors
/// For invalid JSON, or a path that does not fit the value.
pub fn changed(value: &str, path: &[String], with: &Change) -> Result<String, SqlError> {
    let mut json = parse(value)?;
    if let Json::Plain(_) | Json::Text(_) = json {
        let verb = if matches!(with, Change::Delete) { "delete path" } else { "set path" };
        return Err(invalid(format!("cannot {verb} in scalar")));
    }
    let adds = matches!(with, Change::Set { create: true, .. } | Change::Insert { .. });
    if adds || !matches!(&json, Json::Array(elements) if elements.is_empty()) {
        change(&mut json, path, 0, with)?;
    }
    print(&json)
}

/// Without members that are `null`.
///
/// # Errors
/// For invalid JSON.
pub fn without_nulls(value: &str) -> Result<String, SqlError> {
    fn strip(value: Json) -> Json {
        match value {
            Json::Object(members) => {
                let known = |(_, value): &(String, Json)| !matches!(value, Json::Plain(plain) if plain == "null");
                let members = members.into_iter().filter(known);
                Json::Object(members.map(|(key, value)| (key, strip(value))).collect())
            }
            Json::Array(elements) => Json::Array(elements.into_iter().map(strip).collect()),
            plain => plain,
        }
    }
    print(&strip(parse(value)?))
}

/// `jsonb_pretty`: one line for each member, indented by four spaces.
///
/// # Errors
/// For invalid JSON.
pub fn pretty(value: &str) -> Result<String, SqlError> {
    fn write(value: &Json, depth: usize, out: &mut String) -> Result<(), SqlError> {
        let line = |depth: usize, out: &mut String| {
            out.push('\n');
            out.push_str(&"    ".repeat(depth));
        };
        let (open, close) = match value {
            Json::Object(_) => ('{', '}'),
            Json::Array(_) => ('[', ']'),
            plain => {
                out.push_str(&print(plain)?);
                return Ok(());
            }
        };
        out.push(open);
        let mut next = |name: Option<&String>, value: &Json, first: bool| {
            if !first {
                out.push(',');
            }
            line(depth + 1, out);
            if let Some(name) = name {
                out.push_str(&print(&Json::Text(name.clone()))?);
                out.push_str(": ");
            }
            write(value, depth + 1, out)
        };
        match value {
            Json::Object(members) => {
                for (place, (name, value)) in members.iter().enumerate() {
                    next(Some(name), value, place == 0)?;
                }
            }
            Json::Array(elements) => {
                for (place, value) in elements.iter().enumerate() {
                    next(None, value, place == 0)?;
                }
            }
            _ => {}
        }
        line(depth, out);
        out.push(close);
        Ok(())
    }
    let mut out = String::new();
    write(&parse(value)?, 0, &mut out)?;
    Ok(out)
}
