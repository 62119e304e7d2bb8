//! Functions of `json`, which keeps its original text. Results have PostgreSQL's spacing.

use meridian_sql_types::json::operators::{Step, quoted};
use meridian_sql_types::json::{Written, written};
use meridian_sql_types::{PgType, SqlError, Value};

use super::jsonb::{invalid, place};
use crate::arguments::Call;
use crate::function::{Functions, Outcome, of};

/// What a text is, as `json` or as text; NULL for `null` then.
fn shown(value: &str, as_text: bool) -> Result<Option<String>, SqlError> {
    if !as_text {
        return Ok(Some(value.to_owned()));
    }
    Ok(match written(value)? {
        Written::Text(text) => Some(text),
        Written::Plain("null") => None,
        _ => Some(value.trim().to_owned()),
    })
}

/// A member's or an element's text; in a path, a name may be an element's number.
fn step<'t>(value: &'t str, step: &Step, in_path: bool) -> Result<Option<&'t str>, SqlError> {
    Ok(match (written(value)?, step) {
        (Written::Object(members), Step::Named(name)) => {
            members.into_iter().rev().find(|(key, _)| key == name).map(|(_, value)| value)
        }
        (Written::Array(elements), Step::At(at)) => {
            place(*at, elements.len()).map(|at| elements[at])
        }
        (Written::Array(elements), Step::Named(name)) if in_path => {
            let at = name.parse().ok().and_then(|at| place(at, elements.len()));
            at.map(|at| elements[at])
        }
        _ => None,
    })
}

fn get(call: &Call<'_>, as_text: bool) -> Outcome {
    let found = step(call.text(0), &call.step(1), false)?;
    Ok(found.map_or(Ok(None), |found| shown(found, as_text))?.into())
}

fn get_path(call: &Call<'_>, as_text: bool) -> Outcome {
    let names = if call.pg_type(1).is_array() { call.path(1) } else { Some(call.names()) };
    let Some(names) = names else { return Ok(Value::Null) };
    let mut value = call.text(0);
    for name in names {
        match step(value, &Step::Named(name), true)? {
            Some(found) => value = found,
            None => return Ok(Value::Null),
        }
    }
    shown(value, as_text).map(Value::from)
}

fn kind(value: &Written<'_>) -> &'static str {
    match value {
        Written::Object(_) => "object",
        Written::Array(_) => "array",
        Written::Text(_) => "string",
        Written::Plain("null") => "null",
        Written::Plain("true" | "false") => "boolean",
        Written::Plain(_) => "number",
    }
}

fn elements(call: &Call<'_>, as_text: bool) -> Outcome {
    match written(call.text(0))? {
        Written::Array(elements) => {
            let elements = elements.into_iter().map(|element| shown(element, as_text));
            Ok(elements.collect::<Result<Vec<_>, _>>()?.into_iter().collect())
        }
        Written::Object(_) => Err(invalid("cannot call json_array_elements on a non-array")),
        _ => Err(invalid("cannot call json_array_elements on a scalar")),
    }
}

fn members<'t>(call: &Call<'t>) -> Result<Vec<(String, &'t str)>, SqlError> {
    match written(call.text(0))? {
        Written::Object(members) => Ok(members),
        Written::Array(_) => Err(invalid("cannot deconstruct an array as an object")),
        _ => Err(invalid("cannot deconstruct a scalar")),
    }
}

fn values(call: &Call<'_>, as_text: bool) -> Outcome {
    let values = members(call)?.into_iter().map(|(_, value)| shown(value, as_text));
    Ok(values.collect::<Result<Vec<_>, _>>()?.into_iter().collect())
}

fn build_object(call: &Call<'_>) -> Outcome {
    let members = call.members("json_build_object")?.into_iter();
    let members: Vec<_> = members.map(|(name, value)| format!("{name} : {value}")).collect();
    Ok(format!("{{{}}}", members.join(", ")).into())
}

/// Without members that are `null`, and without blanks.
fn stripped(value: &str) -> Result<String, SqlError> {
    Ok(match written(value)? {
        Written::Object(members) => {
            let known = members.into_iter().filter(|(_, value)| *value != "null");
            let member = |(name, value): (String, &str)| {
                Ok(format!("{}:{}", quoted(&name)?, stripped(value)?))
            };
            format!("{{{}}}", known.map(member).collect::<Result<Vec<_>, SqlError>>()?.join(","))
        }
        Written::Array(elements) => {
            let elements = elements.into_iter().map(stripped).collect::<Result<Vec<_>, _>>()?;
            format!("[{}]", elements.join(","))
        }
        _ => value.trim().to_owned(),
    })
}

fn makers() -> Vec<Functions> {
    vec![
        of("to_json(any) json; array_to_json(array) json; row_to_json(any) json", |c| {
            c.json(0).map(Value::from)
        })
        .stable(),
        of("json_build_object() json; json_build_object(any...) json", build_object)
            .lenient()
            .stable(),
        of("json_build_array() json; json_build_array(any...) json", |c| {
            let items = (0..c.len()).map(|at| c.json(at));
            Ok(format!("[{}]", items.collect::<Result<Vec<_>, _>>()?.join(", ")).into())
        })
        .lenient()
        .stable(),
        // What json_agg and json_object_agg are made of: structures begin a line.
        of("json_item(any) text", |c| {
            let structured = c.pg_type(0).is_array() || c.pg_type(0) == PgType::Record;
            let line = if structured && !c.is_null(0) { "\n " } else { "" };
            Ok(format!("{line}{}", c.json(0)?).into())
        })
        .lenient()
        .stable(),
        of("json_of_items(text[]) json", |c| {
            Ok(format!("[{}]", c.texts(0).join(", ").trim_start_matches("\n ")).into())
        }),
        of("json_member(any, any) text", |c| {
            if c.is_null(0) {
                return Err(invalid("field name must not be null"));
            }
            Ok(format!("{} : {}", c.name_of_member(0)?, c.json(1)?).into())
        })
        .lenient()
        .stable(),
        of("json_of_members(text[]) json", |c| {
            Ok(format!("{{ {} }}", c.texts(0).join(", ")).into())
        }),
        of("json_object(text[]) json; json_object(text[], text[]) json", |c| {
            let members = c.members_of_texts()?.into_iter();
            let members: Vec<_> =
                members.map(|(name, value)| format!("{name} : {value}")).collect();
            Ok(format!("{{{}}}", members.join(", ")).into())
        }),
    ]
}

pub(super) fn functions() -> Vec<Functions> {
    let mut functions = makers();
    functions.extend([
        of("->(json, text) json; ->(json, int4) json", |c| get(c, false)),
        of("->>(json, text) text; ->>(json, int4) text", |c| get(c, true)),
        of("#>(json, text[]) json; json_extract_path(json, text...) json", |c| get_path(c, false)),
        of("#>>(json, text[]) text; json_extract_path_text(json, text...) text", |c| {
            get_path(c, true)
        }),
        of("json_typeof(json) text", |c| Ok(kind(&written(c.text(0))?).into())),
        of("json_array_length(json) int4", |c| match written(c.text(0))? {
            Written::Array(elements) => Ok(elements.len().into()),
            Written::Object(_) => Err(invalid("cannot get array length of a non-array")),
            _ => Err(invalid("cannot get array length of a scalar")),
        }),
        of("json_array_elements(json) setof json", |c| elements(c, false)),
        of("json_array_elements_text(json) setof text", |c| elements(c, true)),
        of("json_object_keys(json) setof text", |c| {
            Ok(members(c)?.into_iter().map(|(name, _)| name).collect())
        }),
        of("json_object_values(json) setof json", |c| values(c, false)),
        of("json_object_values_text(json) setof text", |c| values(c, true)),
        of("json_known(any) json", |c| Ok(c.value(0))),
        of("json_strip_nulls(json) json", |c| stripped(c.text(0)).map(Value::from)),
    ]);
    functions
}
