//! The tables that `pgbench -i` creates, and the transactions of pgbench's built-in scripts.

use super::lexer::{Lexer, Token};
use super::source::{ScriptError, Source};
use super::value::Variables;
use crate::benchmarks::Crowd;
use crate::benchmarks::tpcb::{ACCOUNTS, Tpcb};

const TABLES: [&str; 4] =
    ["pgbench_accounts", "pgbench_branches", "pgbench_history", "pgbench_tellers"];

const MAX_SCALE: u64 = 1_000;

/// The script `tpcb-like`, `simple-update` or `select-only`.
#[must_use]
pub fn built_in_script(name: &str) -> Option<Source> {
    let draw = |name, each: u64| format!("\\set {name} random(1, {each} * :scale)\n");
    let add = |table, key, row| {
        format!(
            "UPDATE pgbench_{table} SET {key}balance = {key}balance + :amount WHERE {key}id = :{row};\n"
        )
    };
    let read = "SELECT abalance FROM pgbench_accounts WHERE aid = :account;\n";
    let deposit = |totals: &str| {
        format!(
            "{}{}\\set amount random(-5000, 5000)\nBEGIN;\n{}{read}{totals}\
             INSERT INTO pgbench_history VALUES (:teller, :branch, :account, :amount, CURRENT_TIMESTAMP);\nCOMMIT;\n",
            draw("branch", 1),
            draw("teller", 10),
            add("accounts", 'a', "account"),
        )
    };
    let rest = match name {
        "tpcb-like" => deposit(&(add("tellers", 't', "teller") + &add("branches", 'b', "branch"))),
        "simple-update" => deposit(""),
        "select-only" => read.to_owned(),
        _ => return None,
    };
    Some(Source { file: name.to_owned(), text: draw("account", ACCOUNTS) + &rest })
}

fn is_table(token: &Token<'_>) -> bool {
    TABLES.iter().any(|name| token.text.trim_matches('"').eq_ignore_ascii_case(name))
}

pub(super) fn uses_table(script: &Source) -> bool {
    Lexer::new(&script.text).any(|it| is_table(&it))
}

/// Whether a statement creates one of the tables.
pub(super) fn creates_table(statement: &[Token<'_>]) -> bool {
    let mut before = statement.iter().take_while(|it| !is_table(it));
    let word = match statement[0].text.to_ascii_lowercase().as_str() {
        "create" => {
            return !before.any(|it| it.is_any(&["(", "as", "on"]))
                && statement.iter().any(is_table);
        }
        "alter" => "rename",
        "select" => "into",
        _ => return false,
    };
    before.any(|it| it.is(word)) && statement.iter().any(is_table)
}

/// The tables for the variable `scale`.
pub(super) fn tables(presets: &Variables) -> Result<Tpcb, ScriptError> {
    let scale = presets.get("scale").and_then(|it| it.to_string().parse().ok());
    let problem = || {
        ScriptError::new(
            "",
            0,
            format!("the scale of pgbench's tables must be from 1 to {MAX_SCALE}"),
        )
    };
    let branches = scale.filter(|it| (1..=MAX_SCALE).contains(it)).ok_or_else(problem)?;
    Ok(Tpcb { branches, accounts: ACCOUNTS, partitions: 1, crowd: Crowd::default() })
}
