//! The columns of PostgreSQL's information functions that return rows.

use meridian_sql_types::Value;

use crate::arguments::Call;
use crate::function::{Functions, Outcome, of};

/// Each line has a category's letter and its keywords in PostgreSQL 15.
const KEYWORDS: &str = include_str!("keywords.txt");

/// Every keyword with its category.
fn keywords() -> Vec<(&'static str, &'static str)> {
    let lines = KEYWORDS.lines().filter_map(|line| line.split_once(' '));
    let mut all: Vec<_> = lines
        .flat_map(|(category, words)| words.split(' ').map(move |word| (word, category)))
        .collect();
    all.sort_unstable();
    all
}

/// One part of each `name=value`.
fn options(call: &Call<'_>, part: usize) -> Outcome {
    Ok(call
        .texts(0)
        .iter()
        .map(|option| Value::from(option.splitn(2, '=').nth(part).map(str::to_owned)))
        .collect())
}

pub(super) fn functions() -> Vec<Functions> {
    vec![
        of("option_names(text[]) setof text", |call| options(call, 0)),
        of("option_values(text[]) setof text", |call| options(call, 1)),
        // No table is partitioned.
        of("pg_partition_ancestors(any) setof regclass", |_| Ok(Value::List(Vec::new()))),
        of("keyword_words() setof text", |_| {
            Ok(keywords().into_iter().map(|(word, _)| word).collect())
        }),
        of("keyword_categories() setof text", |_| {
            Ok(keywords().into_iter().map(|(_, category)| category).collect())
        }),
    ]
}
