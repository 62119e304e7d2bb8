//! Functions and operators of `jsonb`.

use datafusion::arrow::array::Array;
use meridian_sql_types::cell::Cell;
use meridian_sql_types::json::operators::{self, Change, Step};
use meridian_sql_types::{PgType, SessionFormat, SqlError, SqlState, Value, normalize_json, text};

use crate::arguments::Call;
use crate::function::{Functions, Outcome, of};

pub(super) fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

fn boolean(value: Result<bool, SqlError>) -> Outcome {
    value.map(Value::Bool)
}

fn document(value: Result<String, SqlError>) -> Outcome {
    value.map(Value::from)
}

fn normal(value: &str) -> Outcome {
    document(normalize_json(value))
}

/// An element's place, from the end if it is negative.
pub(super) fn place(at: i64, length: usize) -> Option<usize> {
    let at = if at < 0 { at + i64::try_from(length).ok()? } else { at };
    usize::try_from(at).ok().filter(|at| *at < length)
}

/// A value of any type as JSON.
fn json_of(cell: &Cell<'_>, pg_type: PgType, format: &SessionFormat) -> Result<String, SqlError> {
    let shown = match cell {
        Cell::Null => return Ok("null".to_owned()),
        Cell::List(items) => {
            let element = pg_type.base().plain();
            let items = (0..items.len()).map(|at| json_of(&Cell::of(items, at)?, element, format));
            return Ok(format!("[{}]", items.collect::<Result<Vec<_>, _>>()?.join(",")));
        }
        Cell::Struct(records, row) => {
            let members = records.fields().iter().zip(records.columns()).map(|(field, column)| {
                let value = json_of(&Cell::of(column, *row)?, PgType::of_field(field), format)?;
                Ok(format!("{}:{value}", operators::quoted(field.name())?))
            });
            return Ok(format!("{{{}}}", members.collect::<Result<Vec<_>, SqlError>>()?.join(",")));
        }
        _ => text::format_cell(cell, pg_type, &format.clone().with_iso_dates())?,
    };
    let finite = !matches!(shown.as_str(), "NaN" | "Infinity" | "-Infinity");
    match pg_type {
        PgType::Json | PgType::Jsonb => Ok(shown),
        PgType::Bool => Ok(if shown == "t" { "true" } else { "false" }.to_owned()),
        pg_type if pg_type.is_number() && finite => Ok(shown),
        // As ISO 8601 has it, and with minutes in the offset.
        PgType::Timestamp => operators::quoted(&shown.replacen(' ', "T", 1)),
        PgType::Timestamptz => {
            let shown = shown.replacen(' ', "T", 1);
            let (time, era) = shown.strip_suffix(" BC").map_or((&*shown, ""), |time| (time, " BC"));
            let has_only_hours = time.rfind(['+', '-']).is_some_and(|at| time.len() - at == 3);
            let minutes = if has_only_hours { ":00" } else { "" };
            operators::quoted(&format!("{time}{minutes}{era}"))
        }
        _ => operators::quoted(&shown),
    }
}

impl Call<'_> {
    pub(super) fn json(&self, at: usize) -> Result<String, SqlError> {
        json_of(&self.cell(at)?, self.pg_type(at), self.format)
    }

    pub(super) fn name_of_member(&self, at: usize) -> Result<String, SqlError> {
        match self.value(at) {
            value
                if matches!(value, Value::List(_))
                    || matches!(self.pg_type(at), PgType::Json | PgType::Jsonb) =>
            {
                Err(invalid("key value must be scalar, not array, composite, or json"))
            }
            Value::Bool(value) => operators::quoted(&value.to_string()),
            _ if matches!(self.pg_type(at), PgType::Timestamp | PgType::Timestamptz) => {
                self.json(at)
            }
            _ => operators::quoted(&self.shown(at)?.unwrap_or_default()),
        }
    }

    /// Names and values in turn.
    pub(super) fn members(&self, function: &str) -> Result<Vec<(String, String)>, SqlError> {
        if !self.len().is_multiple_of(2) {
            return Err(invalid("argument list must have even number of elements").hint(format!(
                "The arguments of {function}() must consist of alternating keys and values."
            )));
        }
        let member = |at: usize| {
            if self.is_null(at) {
                return Err(invalid(format!("argument {}: key must not be null", at + 1)));
            }
            Ok((self.name_of_member(at)?, self.json(at + 1)?))
        };
        (0..self.len()).step_by(2).map(member).collect()
    }

    /// Names and values, all texts: in turn, or in two arrays.
    pub(super) fn members_of_texts(&self) -> Result<Vec<(String, String)>, SqlError> {
        let wrong = |message| Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
        let (names, values) = if self.len() > 1 {
            (self.list(0), self.list(1))
        } else {
            let all = self.list(0);
            if !all.len().is_multiple_of(2) {
                return wrong("array must have even number of elements");
            }
            let every = |from| all.iter().skip(from).step_by(2).cloned().collect();
            (every(0), every(1))
        };
        if names.len() != values.len() {
            return wrong("mismatched array dimensions");
        }
        let member = |(name, value): (&Value, &Value)| {
            let name = name.as_str().ok_or_else(|| {
                let message = "null value not allowed for object key";
                SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message)
            })?;
            Ok((
                operators::quoted(name)?,
                value.as_str().map_or(Ok("null".to_owned()), operators::quoted)?,
            ))
        };
        names.iter().zip(&values).map(member).collect()
    }

    /// A member's name, or an element's place.
    pub(super) fn step(&self, at: usize) -> Step {
        match self.value(at) {
            Value::Int(place) => Step::At(place),
            _ => Step::Named(self.text(at).to_owned()),
        }
    }

    fn get(&self, as_text: bool) -> Outcome {
        let (value, step) = (self.text(0), self.step(1));
        // PostgreSQL keeps a scalar alone as the one element of an array.
        let alone = !value.starts_with(['[', '{']) && matches!(step, Step::At(0 | -1));
        operators::get(value, if alone { &[] } else { std::slice::from_ref(&step) }, as_text)
            .map(Value::from)
    }

    fn get_path(&self, names: &[String], as_text: bool) -> Outcome {
        let steps = operators::path(self.text(0), names)?;
        operators::get(self.text(0), &steps, as_text).map(Value::from)
    }

    /// The arguments behind the first.
    pub(super) fn names(&self) -> Vec<String> {
        (1..self.len()).map(|at| self.text(at).to_owned()).collect()
    }

    fn changed(&self, change: &Change) -> Outcome {
        if let Some(path) = self.path(1) {
            return document(operators::changed(self.text(0), &path, change));
        }
        // A NULL in the path is an error only if the steps before it lead somewhere.
        let steps = self.list(1).iter().take_while(|step| **step != Value::Null).count();
        let before = &self.texts(1)[..steps];
        let unchanged = operators::changed(self.text(0), &[], &Change::Delete)?;
        // The steps before it can fail as well, but they insert nothing.
        let replace = Change::Set { value: "null".to_owned(), create: true };
        let inserts = matches!(change, Change::Insert { .. });
        operators::changed(self.text(0), before, if inserts { &replace } else { change })?;
        let skipped = matches!(self.text(0), "[]" | "{}")
            && matches!(change, Change::Delete | Change::Set { create: false, .. });
        if skipped || self.get_path(before, false)? == Value::Null {
            return document(Ok(unchanged));
        }
        let message = format!("path element at position {} is null", steps + 1);
        Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message))
    }

    /// The steps of a path, unless one of them is NULL.
    pub(super) fn path(&self, at: usize) -> Option<Vec<String>> {
        (!self.list(at).contains(&Value::Null)).then(|| self.texts(at))
    }
}

fn object(members: Vec<(String, String)>) -> Outcome {
    let members: Vec<_> = members.iter().map(|(name, value)| format!("{name}: {value}")).collect();
    normal(&format!("{{{}}}", members.join(", ")))
}

fn build_array(call: &Call<'_>) -> Outcome {
    let items = (0..call.len()).map(|at| call.json(at));
    normal(&format!("[{}]", items.collect::<Result<Vec<_>, _>>()?.join(", ")))
}

fn elements(call: &Call<'_>, as_text: bool) -> Outcome {
    match operators::elements(call.text(0), as_text)? {
        Ok(elements) => Ok(elements.into_iter().collect()),
        Err(kind) => Err(invalid(format!("cannot extract elements from {kind}"))),
    }
}

fn members(call: &Call<'_>, as_text: bool) -> Result<Vec<(String, Option<String>)>, SqlError> {
    operators::members(call.text(0), as_text)?
        .map_err(|kind| invalid(format!("cannot deconstruct {kind}")))
}

fn keys(call: &Call<'_>) -> Outcome {
    match operators::members(call.text(0), true)? {
        Ok(members) => Ok(members.into_iter().map(|(name, _)| name).collect()),
        Err(kind) => Err(invalid(format!("cannot call jsonb_object_keys on {kind}"))),
    }
}

fn values(call: &Call<'_>, as_text: bool) -> Outcome {
    Ok(members(call, as_text)?.into_iter().map(|(_, value)| value).collect())
}

fn set_lax(call: &Call<'_>) -> Outcome {
    if call.is_null(0) || call.is_null(1) || call.len() > 3 && call.is_null(3) {
        return Ok(Value::Null);
    }
    let create = call.len() < 4 || call.bool(3);
    if !(call.is_null(2) || call.len() > 4 && call.is_null(4)) {
        return call.changed(&Change::Set { value: call.text(2).to_owned(), create });
    }
    match if call.len() > 4 { call.text(4) } else { "use_json_null" } {
        "use_json_null" => call.changed(&Change::Set { value: "null".to_owned(), create }),
        "delete_key" => call.changed(&Change::Delete),
        "return_target" => Ok(call.value(0)),
        "raise_exception" => {
            Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, "JSON value must not be null"))
        }
        _ => Err(invalid(
            "null_value_treatment must be \"delete_key\", \"return_target\", \"use_json_null\", or \
             \"raise_exception\"",
        )),
    }
}

fn operators() -> Vec<Functions> {
    vec![
        of("->(jsonb, text) jsonb; ->(jsonb, int4) jsonb", |c| c.get(false)),
        of("->>(jsonb, text) text; ->>(jsonb, int4) text", |c| c.get(true)),
        of("#>(jsonb, text[]) jsonb", |c| {
            c.path(1).map_or(Ok(Value::Null), |path| c.get_path(&path, false))
        }),
        of("#>>(jsonb, text[]) text", |c| {
            c.path(1).map_or(Ok(Value::Null), |path| c.get_path(&path, true))
        }),
        of("@>(jsonb, jsonb) bool", |c| boolean(operators::contains(c.text(0), c.text(1)))),
        of("<@(jsonb, jsonb) bool", |c| boolean(operators::contains(c.text(1), c.text(0)))),
        of("?(jsonb, text) bool", |c| boolean(operators::exists(c.text(0), c.text(1)))),
        of("?|(jsonb, text[]) bool", |c| {
            let found = c.texts(1).into_iter().map(|name| operators::exists(c.text(0), &name));
            Ok(found.collect::<Result<Vec<_>, _>>()?.contains(&true).into())
        }),
        of("?&(jsonb, text[]) bool", |c| {
            let found = c.texts(1).into_iter().map(|name| operators::exists(c.text(0), &name));
            Ok((!found.collect::<Result<Vec<_>, _>>()?.contains(&false)).into())
        }),
        of("||(jsonb, jsonb) jsonb", |c| document(operators::concat(c.text(0), c.text(1)))),
        of("-(jsonb, text) jsonb; -(jsonb, int4) jsonb", |c| {
            document(operators::without(c.text(0), &c.step(1)))
        }),
        of("-(jsonb, text[]) jsonb", |c| {
            let mut names = c.texts(1).into_iter().map(Step::Named);
            let rest = c.text(0).to_owned();
            // A scalar is refused even if there is nothing to delete.
            operators::changed(&rest, &[], &Change::Delete)?;
            document(names.try_fold(rest, |rest, name| operators::without(&rest, &name)))
        }),
        of("#-(jsonb, text[]) jsonb; jsonb_delete_path(jsonb, text[]) jsonb", |c| {
            c.changed(&Change::Delete)
        }),
        of("jsonb_subscript(jsonb, text) jsonb; jsonb_subscript(jsonb, int4) jsonb", |c| {
            c.get_path(&[c.shown(1)?.unwrap_or_default()], false)
        }),
    ]
}

/// How times are shown depends on the session.
fn makers() -> Vec<Functions> {
    vec![
        of("jsonb_build_object() jsonb; jsonb_build_object(any...) jsonb", |c| {
            object(c.members("jsonb_build_object")?)
        })
        .lenient()
        .stable(),
        of("jsonb_build_array() jsonb; jsonb_build_array(any...) jsonb", build_array)
            .lenient()
            .stable(),
        of("to_jsonb(any) jsonb", |c| normal(&c.json(0)?)).stable(),
        // What jsonb_agg and jsonb_object_agg are made of.
        of("jsonb_item(any) text", |c| document(c.json(0))).lenient().stable(),
        of("jsonb_member(any, any) text", |c| {
            if c.is_null(0) {
                return Err(invalid("field name must not be null"));
            }
            document(Ok(format!("{}: {}", c.name_of_member(0)?, c.json(1)?)))
        })
        .lenient()
        .stable(),
        of("jsonb_of_items(text[]) jsonb", |c| normal(&format!("[{}]", c.texts(0).join(", ")))),
        of("jsonb_of_members(text[]) jsonb", |c| normal(&format!("{{{}}}", c.texts(0).join(", ")))),
        of("jsonb_object(text[]) jsonb; jsonb_object(text[], text[]) jsonb", |c| {
            object(c.members_of_texts()?)
        }),
    ]
}

pub(super) fn functions() -> Vec<Functions> {
    let mut functions = operators();
    functions.extend(makers());
    functions.extend([
        of("jsonb_extract_path(jsonb, text...) jsonb", |c| c.get_path(&c.names(), false)),
        of("jsonb_extract_path_text(jsonb, text...) text", |c| c.get_path(&c.names(), true)),
        of("jsonb_typeof(jsonb) text", |c| operators::type_of(c.text(0)).map(Value::from)),
        of("jsonb_array_length(jsonb) int4", |c| match operators::array_length(c.text(0))? {
            Some(length) => Ok(length.into()),
            None if operators::type_of(c.text(0))? == "object" => {
                Err(invalid("cannot get array length of a non-array"))
            }
            None => Err(invalid("cannot get array length of a scalar")),
        }),
        of("jsonb_array_elements(jsonb) setof jsonb", |c| elements(c, false)),
        of("jsonb_array_elements_text(jsonb) setof text", |c| elements(c, true)),
        // DataFusion forgets what the elements of an array are.
        of("jsonb_known(any) jsonb", |c| Ok(c.value(0))),
        of("jsonb_object_keys(jsonb) setof text", keys),
        // The values that go with them, of jsonb_each.
        of("jsonb_object_values(jsonb) setof jsonb", |c| values(c, false)),
        of("jsonb_object_values_text(jsonb) setof text", |c| values(c, true)),
        of("jsonb_set(jsonb, text[], jsonb) jsonb; jsonb_set(jsonb, text[], jsonb, bool) jsonb", |c| {
            let create = c.len() < 4 || c.bool(3);
            c.changed(&Change::Set { value: c.text(2).to_owned(), create })
        }),
        of(
            "jsonb_set_lax(jsonb, text[], jsonb) jsonb; jsonb_set_lax(jsonb, text[], jsonb, bool) jsonb; \
             jsonb_set_lax(jsonb, text[], jsonb, bool, text) jsonb",
            set_lax,
        )
        .lenient(),
        of(
            "jsonb_insert(jsonb, text[], jsonb) jsonb; jsonb_insert(jsonb, text[], jsonb, bool) jsonb",
            |c| c.changed(&Change::Insert { value: c.text(2).to_owned(), after: c.bool(3) }),
        ),
        of("jsonb_strip_nulls(jsonb) jsonb", |c| document(operators::without_nulls(c.text(0)))),
        of("jsonb_pretty(jsonb) text", |c| document(operators::pretty(c.text(0)))),
    ]);
    functions
}
