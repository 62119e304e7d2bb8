//! Templates of expressions.
//!
//! In a form, `$int` stands for an expression of that type, `$same` for one of the form's own type,
//! `$like` for one of a type that all `$like` of the form share, and `$any` for one of any type.
//! Calls of functions, operators and aggregates come from PostgreSQL's catalog: Meridian is asked
//! which of them it has, so a new function is tested without being listed here.

use std::collections::BTreeMap;

use meridian_tests::support::Raw;

use crate::servers::ask;
use crate::types::{self, Kind, TYPES};

/// Syntax that is not in the catalog, and calls whose arguments must be particular words.
const SYNTAX: &[(Kind, &str)] = &[
    (
        "int",
        "$int + $int; $int - $int; $int * $int; $int / $int; $int % $int; - $int; \
         position($text in $text); ($ints)[$int]; $numeric::int; \
         CASE WHEN $boolean THEN $int ELSE '2' END; coalesce('7', $int)",
    ),
    (
        "numeric",
        "$numeric + $int; $bigint * $numeric; extract(year from $date); $numeric::numeric(6,1); \
         extract(epoch from $interval); extract(hour from $timestamp); extract(dow from $date); \
         extract(week from $timestamptz); extract(second from $time); extract(day from $interval)",
    ),
    (
        "float8",
        "$float8 * $numeric; $float8 - $int; date_part('doy', $timestamp); coalesce($numeric, $float8); \
         CASE WHEN $boolean THEN $float8 ELSE $numeric END; greatest($int, $float8, $numeric)",
    ),
    (
        "text",
        "$text || $text; $text || $int; substring($text from $int for $int); trim($text); \
         trim(leading $text from $text); overlay($text placing $text from $int); \
         repeat($text, 2); repeat($text, -1); $text::varchar(2); ($texts)[$int]; $any::text; \
         to_char($timestamp, 'YYYY-MM-DD HH24:MI'); to_char($numeric, 'FM990.00'); to_char($real, '99990.000'); \
         'a'\n'b'::text; \
         encode($bytea, 'hex'); format('%s %L', $any, $text); $jsonb ->> 'a'",
    ),
    (
        "boolean",
        "$like = $like; $like < $like; $like <> $like; $like >= $like; $int = $int; \
         $int < $numeric; $bigint >= $float8; $smallint <= $bigint; $numeric = $real; \
         $char = $text; $char = $text::varchar; $date >= $timestamp; $timestamptz > $date; \
         $text LIKE 'a%'; $text ILIKE '%B%'; $text NOT LIKE $text; $text SIMILAR TO '(a|b)%'; \
         $text LIKE '%'; $text LIKE 'a_%' ESCAPE left($text, 1); \
         $text ~ '.*'; $text !~ '^a'; $any IS NULL; $any IS NOT NULL; \
         $like IS DISTINCT FROM $like; $like IS NOT DISTINCT FROM $like; NOT $boolean; \
         NOT $boolean; $boolean AND $boolean; $boolean AND $boolean; $boolean AND $boolean; \
         $boolean OR $boolean; $boolean OR $boolean; $boolean OR $boolean; $boolean IS TRUE; \
         $boolean IS NOT FALSE; $boolean IS UNKNOWN; $like BETWEEN $like AND $like; \
         $int NOT BETWEEN $numeric AND $bigint; $int BETWEEN SYMMETRIC $int AND $int; \
         $like IN ($like, $like); $like NOT IN ($like, $like); $int IN (1, $int, NULL); \
         $int NOT IN (1, 2, 7, 100); $int NOT IN (0, 3, 4, 5); $int IN (1.0, 2.5); \
         ($int, $text) = ($int, $text); ($int, $text) < ($int, $text); \
         ($int, $int) IN ((1, 1), ($int, 2)); $int = ANY ($ints); $int <> ALL ($ints); \
         $text < ANY ($texts); $char = ANY (ARRAY['a ', 'b']); nullif($char, $text) IS NULL; \
         $text SIMILAR TO '\\d+'; $int IN (((SELECT 1)) * $int, $int); \
         $int NOT IN ((VALUES (2)), $int); $int IN (((SELECT 1) LIMIT 1), $int); \
         $int = ANY ('{1,2}'); $text <> ALL ('{a,b}'); $text OPERATOR(pg_catalog.~) '^a'; \
         ($text) COLLATE \"C\" < $text; \
         $numeric::int = $int; $bigint::float8 > $float8",
    ),
    ("date", "$date + 1; to_date('2024-02-29', 'YYYY-MM-DD')"),
    ("timestamp", "date_trunc('month', $timestamp); $timestamptz AT TIME ZONE 'Asia/Tokyo'"),
    ("timestamptz", "date_trunc('day', $timestamptz); $timestamp AT TIME ZONE 'America/New_York'"),
    ("interval", "$interval * 2; $int * interval '1 day'; date_trunc('hour', $interval)"),
    (
        "jsonb",
        "$jsonb -> 'a'; to_jsonb($any); jsonb_build_object('k', $any); $jsonb #> '{a,b}'; \
         jsonb_build_array($any, $any)",
    ),
    ("json", "to_json($any); json_build_object('k', $any); json_build_array($any, $any)"),
    ("ints", "ARRAY[$int, $int]; ($ints)[$int:$int]; $texts::int[]; ARRAY[$numeric]::int[]"),
    ("texts", "ARRAY[$text, $text]; $ints::text[]; ARRAY[$boolean]::text[]"),
];

/// Forms of every type.
pub const CONDITIONAL: &str = "coalesce($same, $same); CASE WHEN $boolean THEN $same ELSE $same END; \
    CASE WHEN $boolean THEN $same END; CASE $like WHEN $like THEN $same ELSE $same END";

/// Forms of every type that has an order.
pub const COMPARING: &str = "nullif($same, $same); greatest($same, $same); least($same, $same)";

/// Functions, aggregates, operators and casts as name, sort, result and arguments. Left out are
/// those that describe the server, and those whose result grows with an integer argument.
const CATALOG: &str = r"
    SELECT proname, prokind, prorettype, proargtypes::text FROM pg_proc
    WHERE pronamespace = 11 AND prokind IN ('f', 'a') AND provolatile <> 'v' AND NOT proretset
      AND pronargs > 0 AND provariadic = 0 AND NOT (proname = 'age' AND pronargs = 1)
      AND proname !~ '^(pg_|has_|row_security|current_|to_reg|obj_|repeat$|factorial$|array_fill$)'
      AND proname NOT IN (SELECT typname FROM pg_type)
    UNION ALL SELECT oprname, 'o', oprresult, ltrim(oprleft || ' ' || oprright, '0 ')
    FROM pg_operator
    UNION ALL SELECT '', 'c', casttarget, castsource::text FROM pg_cast
    ORDER BY 1, 2, 3, 4";

/// The forms that Meridian has.
#[derive(Debug, Default)]
pub struct Forms {
    /// Functions, operators and casts, by the type of their result.
    calls: BTreeMap<Kind, Vec<String>>,
    /// Names of aggregates, with the forms of their arguments.
    pub aggregates: Vec<(String, String)>,
}

impl Forms {
    /// Reads PostgreSQL's catalog, and keeps what both servers accept with NULL arguments.
    pub async fn read(postgres: &mut Raw, meridian: &mut Raw) -> Self {
        let mut forms = Self::default();
        for row in ask(postgres, CATALOG).await.rows {
            let row: Vec<_> = row.into_iter().flatten().collect();
            let [name, sort, result, arguments] = &row[..] else { continue };
            let mut instances = vec![["int", "ints"], ["text", "texts"]];
            instances.dedup_by_key(|element| kinds(arguments, *element));
            for element in instances {
                let (Some(result), Some(arguments)) =
                    (kinds(result, element), kinds(arguments, element))
                else {
                    continue;
                };
                let holes: Vec<_> = arguments.iter().map(|kind| format!("${kind}")).collect();
                let form = match (sort.as_str(), &holes[..]) {
                    ("o", [operand]) => format!("{name} {operand}"),
                    ("o", [left, right]) => format!("{left} {name} {right}"),
                    ("c", [operand]) => format!("{operand}::{}", types::named(result[0]).name),
                    _ => format!("{name}({})", holes.join(", ")),
                };
                let probe = with_nulls(&form);
                let answers = futures::join!(ask(meridian, &probe), ask(postgres, &probe));
                if answers.0.error.is_some() || answers.1.error.is_some() {
                    continue;
                }
                match sort.as_str() {
                    "a" => forms.aggregates.push((name.clone(), holes.join(", "))),
                    _ => forms.calls.entry(result[0]).or_default().push(form),
                }
            }
        }
        forms
    }

    /// How many forms came from the catalog.
    pub fn count(&self) -> usize {
        self.calls.values().map(Vec::len).sum::<usize>() + self.aggregates.len()
    }

    /// The functions, operators and casts that return a type.
    pub fn calls(&self, kind: Kind) -> Vec<&str> {
        self.calls.get(kind).into_iter().flatten().map(String::as_str).collect()
    }
}

/// The special syntax that returns a type.
pub fn syntax(kind: Kind) -> Vec<&'static str> {
    let forms = SYNTAX.iter().filter(|(known, _)| *known == kind);
    forms.flat_map(|(_, forms)| forms.split("; ")).collect()
}

/// The types with these object ids; polymorphic ones become the given element and array type.
fn kinds(oids: &str, [element, array]: [Kind; 2]) -> Option<Vec<Kind>> {
    let kind = |oid: &str| match oid.parse().ok()? {
        2276 | 2283 | 2776 | 5077 => Some(element),
        2277 | 5078 => Some(array),
        oid => types::with_oid(oid).map(|known| known.kind),
    };
    oids.split(' ').map(kind).collect()
}

/// A query that evaluates a form with NULL in every place.
fn with_nulls(form: &str) -> String {
    let mut longest_first: Vec<_> = TYPES.iter().collect();
    longest_first.sort_by_key(|known| usize::MAX - known.kind.len());
    longest_first.iter().fold(format!("SELECT {form}"), |text, known| {
        text.replace(&format!("${}", known.kind), &format!("NULL::{}", known.name))
    })
}
