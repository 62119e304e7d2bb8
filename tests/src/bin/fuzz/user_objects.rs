//! User functions and domains, and the expressions that use them.

use crate::author::Author;
use crate::precedence::Level;
use crate::types::{self, Kind};

/// For each type, a function that returns its argument: its options, and its body.
const FUNCTIONS: &[(Kind, &str, &str)] = &[
    ("int", "IMMUTABLE LANGUAGE sql", "SELECT x"),
    ("text", "VOLATILE LANGUAGE plpgsql", "BEGIN RETURN x; END"),
    ("boolean", "STABLE LANGUAGE plpgsql", "BEGIN RETURN x; END"),
    ("bigint", "VOLATILE STRICT LANGUAGE sql", "SELECT x FROM (SELECT count(*) FROM t0) AS c"),
    ("numeric", "STABLE LANGUAGE sql", "SELECT x"),
    ("timestamptz", "IMMUTABLE STRICT LANGUAGE sql", "SELECT $1"),
    ("ints", "VOLATILE LANGUAGE sql", "SELECT x"),
    ("date", "LANGUAGE plpgsql", "BEGIN PERFORM 1 / 0; EXCEPTION WHEN OTHERS THEN RETURN x; END"),
    (
        "smallint",
        "LANGUAGE plpgsql",
        "DECLARE a smallint[]; BEGIN a[-1] := x; RETURN a[array_lower(a, 1) + 0]; END",
    ),
    (
        "texts",
        "LANGUAGE plpgsql",
        "DECLARE r record; BEGIN SELECT ARRAY[1] AS a, x AS v INTO r; \
         IF r.a[1] = 1 THEN RETURN r.v; END IF; END",
    ),
    ("float8", "LANGUAGE sql", "SELECT (ROW(x, 1)::measure).value"),
    (
        "interval",
        "LANGUAGE plpgsql",
        "DECLARE r record; BEGIN EXECUTE $$SELECT $1 AS v$$ INTO r USING x; RETURN r.v; END",
    ),
];

/// For each type, the constraint of a domain over it.
const DOMAINS: &[(Kind, &str)] = &[
    ("int", "CHECK (VALUE <> 7)"),
    ("text", "CHECK (length(VALUE) < 10)"),
    ("date", "CHECK (VALUE <> '02/03/2024')"),
    ("timestamptz", "CHECK (VALUE <> '2024-06-01 12:00')"),
];

/// The statements that replace all functions, domains and sequences. The tables must exist.
pub fn definitions() -> Vec<String> {
    let functions = FUNCTIONS.iter().map(|(kind, options, body)| {
        let name = types::named(kind).name;
        format!(
            "CREATE OR REPLACE FUNCTION same_{kind}(x {name}) RETURNS {name} {options} AS '{body}'"
        )
    });
    let domains = DOMAINS.iter().flat_map(|(kind, constraint)| {
        let name = types::named(kind).name;
        [
            format!("DROP DOMAIN IF EXISTS some_{kind}"),
            format!("CREATE DOMAIN some_{kind} AS {name} {constraint}"),
        ]
    });
    let counter = ["DROP SEQUENCE IF EXISTS calls", "CREATE SEQUENCE calls"].map(String::from);
    let sets = FUNCTIONS.iter().map(|(kind, ..)| {
        let name = types::named(kind).name;
        format!(
            "CREATE OR REPLACE FUNCTION rows_{kind}(x {name}) RETURNS TABLE (n int, v {name}) \
             STABLE LANGUAGE plpgsql AS 'BEGIN RETURN NEXT; RETURN QUERY SELECT 1, x; END'"
        )
    });
    let composite = ["DROP TYPE IF EXISTS measure", "CREATE TYPE measure AS (value float8, n int)"];
    composite
        .map(String::from)
        .into_iter()
        .chain(functions)
        .chain(sets)
        .chain(domains)
        .chain(counter)
        .collect()
}

impl Author<'_> {
    /// An expression that passes through a user function, a domain or a volatile function.
    pub fn passed_on(&mut self, kind: Kind, depth: usize) -> (String, Level) {
        let operand = self.operand(kind, depth, Level::Cast);
        let name = types::named(kind).name;
        match self.chance.below(5) {
            4 if FUNCTIONS.iter().any(|it| it.0 == kind) => (
                format!("(SELECT f.v FROM rows_{kind}({operand}) f WHERE f.n = 1)"),
                Level::Operand,
            ),
            0 | 1 if FUNCTIONS.iter().any(|it| it.0 == kind) => {
                (format!("same_{kind}({operand})"), Level::Operand)
            }
            2 if DOMAINS.iter().any(|it| it.0 == kind) => {
                (format!("({operand})::some_{kind}::{name}"), Level::Cast)
            }
            _ if kind == "char" => (format!("({operand})"), Level::Operand),
            _ => (format!("CASE WHEN random() < 2 THEN {operand} END"), Level::Operand),
        }
    }
}
