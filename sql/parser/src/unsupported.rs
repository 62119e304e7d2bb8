//! Names the feature of PostgreSQL's that a statement uses, if the parser could not read it. Such a
//! statement gets `0A000` instead of a syntax error.

use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use meridian_sql_types::SqlError;

/// Statements, by their first words.
const COMMANDS: &[&str] = &[
    "ALTER DEFAULT PRIVILEGES",
    "ALTER SYSTEM",
    "CHECKPOINT",
    "CLUSTER",
    "COMMIT PREPARED",
    "DROP OWNED",
    "IMPORT FOREIGN SCHEMA",
    "LOAD",
    "MERGE",
    "PREPARE TRANSACTION",
    "REASSIGN OWNED",
    "REFRESH MATERIALIZED VIEW",
    "REINDEX",
    "ROLLBACK PREPARED",
    "SET TRANSACTION SNAPSHOT",
    "SET XML OPTION",
];

/// What CREATE, ALTER and DROP cannot be used on.
const OBJECTS: &[&str] = &[
    "ACCESS METHOD",
    "AGGREGATE",
    "CAST",
    "COLLATION",
    "CONVERSION",
    "DEFAULT CONVERSION",
    "EVENT TRIGGER",
    "EXTENSION",
    "FOREIGN DATA WRAPPER",
    "FOREIGN TABLE",
    "GROUP",
    "LANGUAGE",
    "LARGE OBJECT",
    "MATERIALIZED VIEW",
    "OPERATOR",
    "POLICY",
    "PROCEDURAL LANGUAGE",
    "PUBLICATION",
    "RECURSIVE VIEW",
    "ROUTINE",
    "RULE",
    "SERVER",
    "STATISTICS",
    "SUBSCRIPTION",
    "TABLESPACE",
    "TEXT SEARCH",
    "TRANSFORM",
    "TRUSTED LANGUAGE",
    "USER MAPPING",
];

/// Clauses, and their names. `^` is the start of the statement, `_` any token, and `..` any tokens.
const CLAUSES: &[(&str, &str)] = &[
    ("ATTACH PARTITION", "ATTACH PARTITION"),
    ("DETACH PARTITION", "DETACH PARTITION"),
    ("^ CREATE .. PARTITION OF", "PARTITION OF"),
    ("^ CREATE .. TABLE .. ) PARTITION BY", "PARTITION BY"),
    ("^ CREATE .. INDEX .. ON ONLY", "CREATE INDEX ON ONLY"),
    ("^ CREATE .. TABLE _ OF", "a typed table"),
    ("^ CREATE .. TABLE .. ) TABLESPACE", "TABLESPACE"),
    ("^ CREATE .. TABLE .. ) USING", "an access method"),
    ("^ CREATE .. INDEX .. ) TABLESPACE", "TABLESPACE"),
    ("^ CREATE .. TABLE .. COMPRESSION", "COMPRESSION"),
    ("^ CREATE SCHEMA .. CREATE", "CREATE SCHEMA with objects"),
    ("^ CREATE SCHEMA .. GRANT", "CREATE SCHEMA with objects"),
    ("^ ALTER TABLE .. INHERIT", "INHERIT"),
    ("^ ALTER TABLE .. SET LOGGED", "SET LOGGED"),
    ("^ ALTER .. SET UNLOGGED", "SET UNLOGGED"),
    ("^ ALTER .. SET TABLESPACE", "SET TABLESPACE"),
    ("^ ALTER .. SET STATISTICS", "SET STATISTICS"),
    ("^ ALTER TABLE .. SET STORAGE", "SET STORAGE"),
    ("^ ALTER TABLE .. SET COMPRESSION", "SET COMPRESSION"),
    ("^ ALTER TABLE .. SET WITHOUT", "SET WITHOUT"),
    ("^ ALTER TABLE .. SET ACCESS METHOD", "SET ACCESS METHOD"),
    ("^ ALTER TABLE .. CLUSTER ON", "CLUSTER ON"),
    ("^ ALTER TABLE .. USING INDEX", "a constraint USING INDEX"),
    ("^ ALTER TABLE .. ALTER CONSTRAINT", "this form of ALTER CONSTRAINT"),
    ("^ ALTER TABLE .. COLUMN _ SET (", "an option of a column"),
    ("^ ALTER TABLE .. COLUMN _ RESET (", "an option of a column"),
    ("^ ALTER TABLE _ OF", "a typed table"),
    ("^ ALTER TABLE _ NOT OF", "a typed table"),
    ("^ COMMENT ON CONSTRAINT _ ON DOMAIN", "COMMENT ON a domain's constraint"),
    ("TABLE .. EXCLUDE USING", "an exclusion constraint"),
    ("TABLE .. EXCLUDE (", "an exclusion constraint"),
    ("TABLE .. ) INCLUDE (", "INCLUDE in a constraint"),
    ("TABLE .. NO INHERIT", "NO INHERIT"),
    ("ON DELETE SET NULL (", "a column list after SET NULL or SET DEFAULT"),
    ("ON DELETE SET DEFAULT (", "a column list after SET NULL or SET DEFAULT"),
    ("ON UPDATE SET NULL (", "a column list after SET NULL or SET DEFAULT"),
    ("ON UPDATE SET DEFAULT (", "a column list after SET NULL or SET DEFAULT"),
    ("CURRENT OF", "CURRENT OF"),
    ("BEGIN ATOMIC", "BEGIN ATOMIC"),
    ("% TYPE", "%TYPE in the signature of a routine"),
    ("( VARIADIC", "VARIADIC"),
    (", VARIADIC", "VARIADIC"),
    ("SETS ( GROUPING", "nested GROUPING SETS"),
    ("SETS ( ROLLUP", "ROLLUP in GROUPING SETS"),
    ("SETS ( CUBE", "CUBE in GROUPING SETS"),
    ("LIKE ALL", "LIKE ALL"),
    ("ILIKE ALL", "ILIKE ALL"),
    ("BREADTH FIRST", "SEARCH BREADTH FIRST"),
    ("DEPTH FIRST", "SEARCH DEPTH FIRST"),
    ("WITH .. ) CYCLE", "CYCLE"),
    ("BY DISTINCT", "GROUP BY DISTINCT"),
    ("ROWS FROM", "ROWS FROM"),
    ("WITH ( SECURITY_BARRIER", "SECURITY_BARRIER"),
    ("MERGE INTO", "MERGE"),
    ("SET _ [", "setting one element of an array"),
    ("^ INSERT INTO _ ( _ [", "setting one element of an array"),
    (") . *", "expanding a row with (...).*"),
    ("COLLATE", "COLLATE"),
];

/// Whether the tokens begin with a pattern. Each part between two `..` matches at its first occurrence.
fn begins_with(mut tokens: &[String], pattern: &str) -> bool {
    for (number, part) in pattern.split(" .. ").enumerate() {
        let part: Vec<_> = part.split(' ').collect();
        let fits =
            |found: &[String]| part.iter().zip(found).all(|(it, own)| [own, "_"].contains(it));
        let places = if number == 0 { 1 } else { usize::MAX };
        let Some(at) = tokens.windows(part.len()).take(places).position(fits) else { return false };
        tokens = &tokens[at + part.len()..];
    }
    true
}

fn feature(tokens: &[String]) -> Option<String> {
    if let Some(command) = COMMANDS.iter().find(|it| begins_with(tokens, &format!("^ {it}"))) {
        return Some((*command).to_owned());
    }
    for verb in ["CREATE", "CREATE OR REPLACE", "ALTER", "DROP"] {
        let is_named = |object: &&&str| begins_with(tokens, &format!("^ {verb} {object}"));
        // A mistake in CREATE or DROP EXTENSION is one.
        let mut objects = OBJECTS.iter().filter(|it| **it != "EXTENSION" || verb == "ALTER");
        if let Some(object) = objects.find(is_named) {
            return Some(format!("{verb} {object}"));
        }
    }
    let is_used = |(pattern, _): &&(&str, &str)| match pattern.starts_with('^') {
        true => begins_with(tokens, pattern),
        false => begins_with(tokens, &format!("^ .. {pattern}")),
    };
    CLAUSES.iter().find(is_used).map(|(_, name)| (*name).to_owned())
}

/// The error for a statement that could not be parsed, if it uses a missing feature.
pub(crate) fn missing_feature(tokens: &[TokenWithSpan]) -> Option<SqlError> {
    let texts = tokens.iter().filter_map(|token| match &token.token {
        Token::Whitespace(_) => None,
        Token::Word(word) if word.quote_style.is_none() => Some(word.value.to_uppercase()),
        other => Some(other.to_string()),
    });
    let feature = feature(&std::iter::once("^".to_owned()).chain(texts).collect::<Vec<_>>())?;
    Some(SqlError::unsupported(format!("{feature} is not supported")))
}
