//! The types that statements use, and values of each.

use crate::chance::Chance;

/// A type, by the name that [forms](crate::forms) give it.
pub type Kind = &'static str;

/// A type and its test values.
#[derive(Debug)]
pub struct Type {
    pub kind: Kind,
    /// Its name in a cast.
    pub name: &'static str,
    pub oid: u32,
    /// How a column of it can be declared.
    pub columns: &'static [&'static str],
    /// Simple values first, then boundary values and equal values that are written differently.
    values: &'static str,
}

const fn of(
    kind: Kind,
    name: &'static str,
    oid: u32,
    columns: &'static [&'static str],
    values: &'static str,
) -> Type {
    Type { kind, name, oid, columns, values }
}

/// All types. Values are separated by `|`.
pub const TYPES: &[Type] = &[
    of("int", "int", 23, &["int"], "1|0|2|-3|7|-1|100|2147483647|-2147483648"),
    of("text", "text", 25, &["text", "varchar(12)"], "a|b||Abc|a b|a  |€🦀|%|12|it's|02/03/2024"),
    of("boolean", "boolean", 16, &["boolean"], "true|false"),
    of(
        "bigint",
        "bigint",
        20,
        &["bigint"],
        "1|0|-5|2|5000000000|9007199254740993|9223372036854775807|-9223372036854775808",
    ),
    of("smallint", "smallint", 21, &["smallint"], "1|0|2|-1|32767|-32768"),
    of(
        "numeric",
        "numeric",
        1700,
        &["numeric(8,2)", "numeric"],
        "1.5|0.0|1.50|1.0|1.00|2.5|-2.25|-0.5|100.00|99999.99|0.01",
    ),
    of(
        "float8",
        "float8",
        701,
        &["float8"],
        "1.5|0|-0|1|2.5|-0.25|1024|NaN|-NaN|Infinity|-Infinity",
    ),
    of("real", "real", 700, &["real"], "1.5|0|-0|2|0.1|NaN|Infinity"),
    of("char", "char(3)", 1042, &["char(3)"], "a|b|a |Abc||12"),
    of("date", "date", 1082, &["date"], "2024-02-29|2023-12-31|1970-01-01|02/03/2024|infinity"),
    of("time", "time", 1083, &["time", "time(2)"], "01:02:03|00:00:00|12:00:00|23:59:59.999999"),
    of(
        "timestamp",
        "timestamp",
        1114,
        &["timestamp", "timestamp(3)"],
        "2024-02-29 12:34:56|2023-12-31 23:59:59.999999|1969-07-20 20:17:40|2024-02-29|\
         2024-03-10 02:30|-infinity",
    ),
    of(
        "timestamptz",
        "timestamptz",
        1184,
        &["timestamptz", "timestamptz(0)"],
        "2024-03-31 01:30:00+00|2023-12-31 23:59:59.5-08|2000-01-01 00:00:00+00|\
         2024-11-03 05:30:00+00|2024-06-01 12:00|infinity",
    ),
    of(
        "interval",
        "interval",
        1186,
        &["interval", "interval(0)"],
        "1 day|01:30:00|24 hours|1 mon|30 days|0|-3 days|2 years 3 mons 4 days 05:06:07.8",
    ),
    of(
        "jsonb",
        "jsonb",
        3802,
        &["jsonb"],
        r#"{"a": 1}|{"a": 1.0}|[1, 2, null]|{"a": {"b": "x"}, "c": 2.50}|null|"a"|7|7.0|10|[]|true"#,
    ),
    of("json", "json", 114, &["json"], r#"{"a":1}|[1,  2]|{"b": null, "a": [2.50]}|null|"a""#),
    of("bytea", "bytea", 17, &["bytea"], r"a|\x00ff||abc"),
    of(
        "uuid",
        "uuid",
        2950,
        &["uuid"],
        "00000000-0000-0000-0000-000000000001|ffffffff-0000-4000-8000-00000000000a",
    ),
    of("ints", "int[]", 1007, &["int[]"], "{1,2}|{}|{1}|{2,2,7}|{1,NULL}|{NULL}"),
    of("texts", "text[]", 1009, &["text[]"], r#"{a,b}|{}|{a}|{"a b",""}|{a,NULL}"#),
];

/// The types whose equal values are also written the same.
pub const EXACT: &[Kind] =
    &["int", "text", "boolean", "bigint", "smallint", "date", "timestamp", "timestamptz", "ints"];

/// The type that has neither equality nor an order.
pub const UNORDERED: Kind = "json";

/// The type of a kind.
pub fn named(kind: &str) -> &'static Type {
    let found = TYPES.iter().find(|known| known.kind == kind);
    found.unwrap_or_else(|| panic!("a form names the unknown type {kind}"))
}

/// The type with an object id, if statements use it.
pub fn with_oid(oid: u32) -> Option<&'static Type> {
    TYPES.iter().find(|known| known.oid == oid)
}

impl Type {
    /// One of its values.
    pub fn value(&self, chance: &mut Chance) -> &'static str {
        chance.pick::<&str>(&self.values.split('|').collect::<Vec<_>>())
    }

    /// A literal of this type.
    pub fn literal(&self, value: &str) -> String {
        match self.kind {
            "boolean" => value.to_owned(),
            "int" | "numeric" if !value.starts_with('-') => value.to_owned(),
            "date" | "time" | "timestamp" | "interval" => {
                format!("{} {}", self.name, quoted(value))
            }
            _ => format!("{}::{}", quoted(value), self.name),
        }
    }
}

/// A string literal.
pub fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}
