//! Folding, quoting and splitting of identifiers.

use datafusion::sql::sqlparser::ast::Ident;
use meridian_sql_types::{SqlError, SqlState};

/// An identifier as PostgreSQL folds it.
#[must_use]
pub fn fold(ident: &Ident) -> String {
    match ident.quote_style {
        Some(_) => ident.value.clone(),
        None => ident.value.to_lowercase(),
    }
}

/// An identifier as SQL has to write it: PostgreSQL's `quote_ident`.
#[must_use]
pub fn quote_identifier(name: &str) -> String {
    let plain = name.starts_with(|c: char| c.is_ascii_lowercase() || c == '_')
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || "_$".contains(c));
    if plain && !is_reserved(name) {
        return name.to_owned();
    }
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// PostgreSQL's words that are reserved in one way or another.
fn is_reserved(name: &str) -> bool {
    const RESERVED: &str = " between bigint bit boolean char character coalesce dec decimal exists \
        extract float greatest grouping inout int integer interval least national nchar none normalize \
        nullif numeric out overlay position precision real row setof smallint substring time timestamp \
        treat trim values varchar xmlattributes xmlconcat xmlelement xmlexists xmlforest xmlnamespaces \
        xmlparse xmlpi xmlroot xmlserialize xmltable all analyse analyze and any array as asc asymmetric authorization \
        binary both case cast check collate collation column concurrently constraint create cross \
        current_catalog current_date current_role current_schema current_time current_timestamp \
        current_user default deferrable desc distinct do else end except false fetch for foreign \
        freeze from full grant group having ilike in initially inner intersect into is isnull join \
        lateral leading left like limit localtime localtimestamp natural not notnull null offset \
        on only or order outer overlaps placing primary references returning right select \
        session_user similar some symmetric table tablesample then to trailing true union unique \
        user using variadic verbose when where window with ";
    RESERVED.contains(&format!(" {name} "))
}

/// The parts of a dotted name: `a."B c"` is `a` and `B c`.
///
/// # Errors
/// `42602` for invalid syntax.
pub fn identifiers(text: &str) -> Result<Vec<String>, SqlError> {
    let parts = split_identifiers(text, '.')?;
    if parts.iter().any(String::is_empty) {
        return Err(SqlError::new(SqlState::INVALID_NAME, "invalid name syntax"));
    }
    Ok(parts)
}

/// Identifiers with something between them, each folded unless it is quoted.
pub(crate) fn split_identifiers(text: &str, separator: char) -> Result<Vec<String>, SqlError> {
    let invalid = || SqlError::new(SqlState::INVALID_NAME, "invalid name syntax");
    let mut parts = Vec::new();
    let mut rest = text.trim();
    loop {
        let mut part = String::new();
        if let Some(quoted) = rest.strip_prefix('"') {
            rest = quoted;
            loop {
                let (before, after) = rest.split_once('"').ok_or_else(invalid)?;
                part.push_str(before);
                let Some(after) = after.strip_prefix('"').inspect(|_| part.push('"')) else {
                    rest = after;
                    break;
                };
                rest = after;
            }
        } else {
            let end = rest.find(separator).unwrap_or(rest.len());
            part = rest[..end].trim().to_ascii_lowercase();
            rest = &rest[end..];
            if part.is_empty() {
                return Err(invalid());
            }
        }
        parts.push(part);
        match rest.trim_start().strip_prefix(separator) {
            Some(after) => rest = after.trim_start(),
            None if rest.trim().is_empty() => return Ok(parts),
            None => return Err(invalid()),
        }
    }
}
