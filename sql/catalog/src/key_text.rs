//! Displays keys and key ranges in terms of a table's columns.

use meridian_storage::{KeyRange, Order, prefix_end};

use crate::codec::{self, PartialKey, whole_table};
use crate::model::snapshot::CatalogSnapshot;
use crate::model::table::TableInfo;

/// A range of a table's keys in terms of its columns.
#[must_use]
pub fn readable_range(table: &TableInfo, range: &KeyRange) -> String {
    let whole = whole_table(table);
    if *range == whole {
        return "all".to_owned();
    }
    let start = PartialKey::read(table, &range.start);
    if range.end == prefix_end(&range.start) {
        return equalities(table, &start.values);
    }
    let (end, inclusive) = match &range.end {
        Some(end) => PartialKey::read_end(table, end),
        None => (PartialKey::default(), false),
    };
    // `[key]` as a point is `(key, key + 00)`.
    if let Some(bytes) = &range.end
        && bytes.strip_suffix(&[0]) == Some(range.start.as_slice())
    {
        return equalities(table, &start.values);
    }
    let (start, exclusive) = match range.start.as_slice() {
        bytes if start.complete => (start, bytes.is_empty()),
        bytes => PartialKey::read_end(table, bytes),
    };
    let common = start
        .values
        .iter()
        .zip(&end.values)
        .take_while(|(a, b)| a == b)
        .count()
        .min(start.values.len().max(end.values.len()).saturating_sub(1));
    let mut parts = Vec::new();
    if common > 0 {
        parts.push(equalities(table, &start.values[..common]));
    }
    // In descending order the greater values come first.
    let descending = table.key_order(common) == Order::Desc;
    let op = |first: bool, strict: bool| match (first != descending, strict) {
        (true, true) => ">",
        (true, false) => ">=",
        (false, true) => "<",
        (false, false) => "<=",
    };
    // Where a bound only keeps NULLs out, there is none to speak of.
    let is_bound = |values: &[String]| {
        values.len() > common && values.last().is_none_or(|value| value != "null")
    };
    if is_bound(&start.values) {
        parts.push(bound(table, common, op(true, exclusive), &start.values[common..]));
    }
    if range.end.is_some() && *range != whole && is_bound(&end.values) {
        parts.push(bound(table, common, op(false, !inclusive), &end.values[common..]));
    }
    if parts.is_empty() { "all".to_owned() } else { parts.join(" AND ") }
}

fn equalities(table: &TableInfo, values: &[String]) -> String {
    if values.is_empty() {
        return "all".to_owned();
    }
    let parts: Vec<_> = table
        .key_columns()
        .zip(values)
        .map(|(column, value)| match value.as_str() {
            "null" => format!("{} IS NULL", column.name),
            value => format!("{} = {value}", column.name),
        })
        .collect();
    parts.join(" AND ")
}

fn bound(table: &TableInfo, skip: usize, op: &str, values: &[String]) -> String {
    let names: Vec<_> = table.key_columns().skip(skip).map(|column| column.name.as_str()).collect();
    match values {
        [value] => format!("{} {op} {value}", names.first().copied().unwrap_or_default()),
        values => {
            let count = values.len().min(names.len());
            format!("({}) {op} ({})", names[..count].join(", "), values.join(", "))
        }
    }
}

/// One end of a tablet's range: `accounts (17)`, `accounts`, or none at the end of all keys.
#[must_use]
pub fn readable_bound(snapshot: &CatalogSnapshot, key: Option<&[u8]>) -> String {
    let Some(key) = key else {
        return "end".to_owned();
    };
    if key.is_empty() {
        return "start".to_owned();
    }
    let Some(root) = codec::root_of(key) else {
        return format!("\\x{}", hex::encode(key));
    };
    match codec::table_of(snapshot, key) {
        Some(table) => {
            let values = PartialKey::read(table, key).values;
            if values.is_empty() {
                table.name.clone()
            } else {
                format!("{} ({})", table.name, values.join(", "))
            }
        }
        None => format!("table {root}"),
    }
}
