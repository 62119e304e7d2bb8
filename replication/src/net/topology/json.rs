//! Reads JSON: objects by source and destination, a list of pairs, or names with a matrix. Each may
//! lie inside of other objects. It becomes a [`Sheet`], so the rules for columns and units apply.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::layout::{Record, Sheet};
use super::{Problem, Table, pairs, times};

type Rows = Vec<Vec<String>>;

/// The round trips; `None` if the text is not JSON.
pub(super) fn read(text: &str) -> Option<Result<Table, Problem>> {
    let rest = text.trim_start().strip_prefix(['{', '['])?;
    rest.trim_start().starts_with(['"', '{', '[', '}', ']']).then(|| table(text))
}

fn table(text: &str) -> Result<Table, Problem> {
    let values =
        serde_json::Deserializer::from_str(text).into_iter().collect::<Result<Vec<Value>, _>>();
    let mut values =
        values.map_err(|error| Problem::new(error.line(), format!("invalid JSON: {error}")))?;
    refuse_repeated_keys(text)?;
    // JSON Lines is a list without brackets.
    let document = if values.len() == 1 { values.remove(0) } else { Value::Array(values) };
    let mut search = Search::default();
    for (line, text) in (1..).zip(text.lines()) {
        for (column, word) in text.split('"').enumerate() {
            search.places.entry(word).or_insert((line, column));
        }
    }
    search.visit("", &document);
    let Search { mut tables, notes, places } = search;
    let names: Vec<_> = tables.iter().map(|(path, _)| format!("{:?}", path.trim())).collect();
    tables.retain(|(path, _)| !pairs::is_other_quantity(&path.replace("samples", "")));
    if tables.is_empty() && !names.is_empty() {
        return Err(Problem::new(
            1,
            format!(
                "the name {} is not that of typical round trips; use \"rtt\"",
                names.join(" or ")
            ),
        ));
    }
    let no_table = || {
        Problem::new(
            1,
            "expected JSON with times by source and destination, or a list of {src, dst, rtt}",
        )
    };
    let [(path, rows)] = <[_; 1]>::try_from(tables).map_err(|_| match names.is_empty() {
        true => no_table(),
        false => Problem::new(
            1,
            format!("each of {} may hold the round trips; keep only one", names.join(", ")),
        ),
    })?;
    let record = |cells: Vec<String>| Record {
        line: cells.iter().filter_map(|it| Some(places.get(it.as_str())?.0)).max().unwrap_or(1),
        cells,
    };
    let mut sheet = Sheet {
        delimiter: b',',
        records: rows.into_iter().map(record).filter(|it| it.filled() > 0).collect(),
    };
    path.split_whitespace()
        .chain(notes.iter().map(String::as_str))
        .for_each(|note| sheet.add_note(1, note));
    sheet.table().unwrap_or_else(|| Err(no_table()))
}

/// Checks valid JSON for an object that has a key twice, of which `serde_json` keeps only the last.
fn refuse_repeated_keys(text: &str) -> Result<(), Problem> {
    let (mut objects, mut rest) = (Vec::new(), text);
    while let Some(at) = rest.find(['{', '}', '"']) {
        let token = &rest[at..];
        rest = &token[1..];
        if token.starts_with('{') {
            objects.push(BTreeSet::new());
        } else if token.starts_with('}') {
            objects.pop();
        } else {
            let mut strings = serde_json::Deserializer::from_str(token).into_iter::<String>();
            let Some(Ok(key)) = strings.next() else { break };
            rest = &token[strings.byte_offset()..];
            if rest.trim_start().starts_with(':')
                && let Some(key) = objects.last_mut().and_then(|keys| keys.replace(key))
            {
                let line = text[..text.len() - rest.len()].lines().count();
                return Err(Problem::new(line, format!("an object has the key {key:?} twice")));
            }
        }
    }
    Ok(())
}

fn cell(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.trim().to_owned()),
        Value::Array(_) | Value::Object(_) => None,
        other => Some(other.to_string()),
    }
}

/// `{"region": "a", "times": [{"to": "b", "rtt": 40}]}` gives a record for each item of its list.
fn unnested(object: &Map<String, Value>) -> Vec<Map<String, Value>> {
    let lists = object.values().filter_map(Value::as_array);
    let lists: Vec<_> = lists.filter(|it| it.iter().all(Value::is_object)).collect();
    let ([items], false) = (&lists[..], object.values().any(Value::is_number)) else {
        return vec![object.clone()];
    };
    let record = |item: &Map<String, Value>| {
        let outer = object.iter().filter(|(_, it)| it.is_string()).map(|(key, text)| {
            (if item.contains_key(key) { format!("src {key}") } else { key.clone() }, text.clone())
        });
        outer.chain(item.clone()).collect()
    };
    items.iter().filter_map(Value::as_object).map(record).collect()
}

#[derive(Default)]
struct Search<'t> {
    /// Where each string first occurs. Regions keep the order of the file.
    places: BTreeMap<&'t str, (usize, usize)>,
    /// The candidates, each with the keys that lead to it.
    tables: Vec<(String, Rows)>,
    /// The strings outside of them, with their keys.
    notes: Vec<String>,
}

impl Search<'_> {
    fn visit(&mut self, path: &str, value: &Value) {
        match value {
            Value::String(text) if path.to_lowercase().contains("unit") => {
                self.notes.push(format!("unit ({text})"));
            }
            Value::String(text) => self.notes.push(text.clone()),
            Value::Bool(true) => self.notes.push(path.to_owned()),
            Value::Array(items) => {
                let objects: Option<Vec<_>> = items.iter().map(Value::as_object).collect();
                let objects =
                    objects.map(|all| all.into_iter().flat_map(unnested).collect::<Vec<_>>());
                self.add(path, objects.map(|all| self.records(&all)));
            }
            Value::Object(members) => {
                let nested = self.nested(members);
                let is_table = nested.is_some();
                self.add(path, nested);
                for (key, value) in members.iter().filter(|(_, it)| !is_table || !it.is_object()) {
                    let path = format!("{path} {key}");
                    self.add(&path, matrix(members, value));
                    self.visit(&path, value);
                }
            }
            _ => {}
        }
    }

    fn add(&mut self, path: &str, rows: Option<Rows>) {
        let rows = rows.filter(|rows| rows.iter().flatten().any(|it| times::is_number(it)));
        self.tables.extend(rows.map(|rows| (path.to_owned(), rows)));
    }

    fn in_order<'v>(&self, members: &'v Map<String, Value>) -> Vec<(&'v String, &'v Value)> {
        let mut members: Vec<_> = members.iter().collect();
        members.sort_by_key(|(key, _)| self.places.get(key.as_str()));
        members
    }

    /// A header with all keys, and a row for each object.
    fn records(&self, objects: &[Map<String, Value>]) -> Rows {
        let keys: Map<_, _> =
            objects.iter().flat_map(|it| it.keys()).map(|key| (key.clone(), Value::Null)).collect();
        let header: Vec<String> =
            self.in_order(&keys).into_iter().map(|(key, _)| key.clone()).collect();
        let rows = objects.iter().map(|it| {
            header.iter().map(|key| it.get(key).and_then(cell).unwrap_or_default()).collect()
        });
        std::iter::once(header.clone()).chain(rows).collect()
    }

    /// `{"a": {"b": 40}, "b": {"c": 90}}`. An object of statistics may stand for a time.
    fn nested(&self, sources: &Map<String, Value>) -> Option<Rows> {
        let (mut pairs, mut is_linked) = (Vec::new(), false);
        for (source, row) in self.in_order(sources) {
            for (destination, time) in row.as_object().into_iter().flat_map(|it| self.in_order(it))
            {
                is_linked |= sources.get(destination).is_some_and(Value::is_object)
                    || sources.len() == 1 && time.is_number();
                let mut pair = time
                    .as_object()
                    .cloned()
                    .unwrap_or_else(|| Map::from_iter([("rtt".to_owned(), time.clone())]));
                pair.extend(
                    [("src", source), ("dst", destination)]
                        .map(|(key, name)| (key.to_owned(), name.as_str().into())),
                );
                pairs.push(pair);
            }
        }
        is_linked.then(|| self.records(&pairs))
    }
}

/// `{"regions": ["a", "b"], "rtt": [[0, 40], [40, 0]]}`, of which `value` is the second member.
fn matrix(members: &Map<String, Value>, value: &Value) -> Option<Rows> {
    let cells = |row: &Value| row.as_array()?.iter().map(cell).collect::<Option<Vec<_>>>();
    let rows = value.as_array()?.iter().map(cells).collect::<Option<Rows>>()?;
    let mut lists = members.values().filter_map(cells).filter(|it| it.len() == rows.len());
    let names = lists.next().filter(|first| lists.all(|other| other == *first))?;
    let rows = names.iter().zip(rows).map(|(name, row)| [vec![name.clone()], row].concat());
    Some(std::iter::once([vec![String::new()], names.clone()].concat()).chain(rows).collect())
}
