//! The options of a table: `WITH (...)`, `SET (...)` and `RESET (...)`.

use std::sync::Arc;

use datafusion::arrow::array::{Array, StringArray};
use datafusion::common::{ScalarValue, TableReference};
use datafusion::sql::sqlparser::ast::{self, SqlOption};
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use meridian_sql_catalog::OnDelete;
use meridian_sql_parser::grammar::{INTERLEAVE_IN_PARENT, INTERLEAVE_ON_DELETE};
use meridian_sql_parser::identifier::identifiers;
use meridian_sql_parser::tokens::tokenize;
use meridian_sql_parser::{build, fold};
use meridian_sql_types::{BaseType, PgType, SessionFormat, SqlError, SqlState, text};
use meridian_txn::{Placement, PlacementChange};

use super::reference;

/// The region that leads.
const LEADER_REGION: &str = "leader_region";
/// How many replicas vote.
const VOTERS: &str = "voters";

/// The regions that the voters may be in.
const REGIONS: &str = "regions";
/// The regions with a replica that follows without voting.
const READ_ONLY: &str = "read_only";
/// Whether every region reads the table locally.
pub(super) const LOCALITY: &str = "locality";

/// All options of ours.
const KNOWN: [&str; 7] = [
    LEADER_REGION,
    VOTERS,
    REGIONS,
    READ_ONLY,
    LOCALITY,
    INTERLEAVE_IN_PARENT,
    INTERLEAVE_ON_DELETE,
];

/// PostgreSQL's own, for the storage that it has. Tools send them (`pgbench` a fillfactor); they
/// mean nothing here and are accepted.
const POSTGRESQL: [&str; 10] = [
    "fillfactor",
    "log_autovacuum_min_duration",
    "oids",
    "parallel_workers",
    "toast_tuple_target",
    "user_catalog_table",
    "vacuum_index_cleanup",
    "vacuum_max_eager_freeze_failure_rate",
    "vacuum_truncate",
    "log_autoanalyze_min_duration",
];

/// What a statement says of a table's place.
#[derive(Clone, Debug, Default)]
pub(super) struct TableOptions {
    pub(super) placement: PlacementChange,
    /// The options of the placement that were given.
    pub(super) placed: Vec<&'static str>,
    /// The number of voters is to be the cluster's own again.
    pub(super) resets_voters: bool,
    pub(super) parent: Option<TableReference>,
    pub(super) on_delete: Option<OnDelete>,
}

impl TableOptions {
    pub(super) fn read(options: &[SqlOption]) -> Result<Self, SqlError> {
        let mut read = Self::default();
        read.change(options)?;
        Ok(read)
    }

    /// Takes options over: those without a value are reset.
    pub(super) fn change(&mut self, options: &[SqlOption]) -> Result<(), SqlError> {
        for option in options {
            let (key, value) = match option {
                SqlOption::KeyValue { key, value } => (key, Some(value)),
                SqlOption::Ident(key) => (key, None),
                other => return Err(SqlError::syntax(format!("{other} is not an option"))),
            };
            let name = fold(key);
            match KNOWN.into_iter().find(|known| *known == name) {
                Some(name) => self.set(name, value)?,
                None if POSTGRESQL.contains(&name.as_str()) => {}
                None if name.starts_with("autovacuum_") => {}
                None => {
                    let message = format!("unrecognized parameter \"{name}\"");
                    return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
                        .hint(format!("The options of a table are {}.", KNOWN.join(", "))));
                }
            }
        }
        Ok(())
    }

    fn set(&mut self, name: &'static str, value: Option<&ast::Expr>) -> Result<(), SqlError> {
        let twice = match name {
            INTERLEAVE_IN_PARENT => self.parent.is_some(),
            INTERLEAVE_ON_DELETE => self.on_delete.is_some(),
            name => self.placed.contains(&name),
        };
        if twice {
            let message = format!("parameter \"{name}\" specified more than once");
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        let placement = &mut self.placement;
        match name {
            LEADER_REGION => {
                placement.leader_region = Some(value.map(|v| region(name, v)).transpose()?);
            }
            VOTERS => match value {
                Some(value) => placement.voters = Some(voters(value)?),
                None => self.resets_voters = true,
            },
            REGIONS => placement.regions = Some(regions_or_none(name, value)?),
            READ_ONLY | LOCALITY if placement.read_only.is_some() => {
                let message =
                    format!("\"{LOCALITY}\" and \"{READ_ONLY}\" cannot be given together");
                return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
                    .detail("A global table has a replica in every region."));
            }
            LOCALITY => placement.read_only = Some(locality(value)?),
            READ_ONLY => placement.read_only = Some(regions_or_none(name, value)?),
            INTERLEAVE_IN_PARENT => self.parent = Some(parent(required(name, value)?)?),
            _ => self.on_delete = Some(on_delete(required(name, value)?)?),
        }
        if name != INTERLEAVE_IN_PARENT && name != INTERLEAVE_ON_DELETE {
            self.placed.push(name);
        }
        Ok(())
    }
}

fn invalid(name: &str, value: &ast::Expr, hint: &str) -> SqlError {
    let value = constant(value).unwrap_or_else(|| value.to_string());
    let message = format!("invalid value for option \"{name}\": \"{value}\"");
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message).hint(hint)
}

fn required<'v>(name: &str, value: Option<&'v ast::Expr>) -> Result<&'v ast::Expr, SqlError> {
    value.ok_or_else(|| {
        let message = format!("parameter \"{name}\" can't be reset");
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
    })
}

/// A string, a number, or a word that stands for itself.
fn constant(value: &ast::Expr) -> Option<String> {
    match value {
        ast::Expr::Value(value) => match value.value.clone() {
            ast::Value::Number(digits, _) => Some(digits),
            value => value.into_string(),
        },
        ast::Expr::Identifier(ident) => Some(fold(ident)),
        _ => None,
    }
}

fn region(name: &str, value: &ast::Expr) -> Result<String, SqlError> {
    let region = constant(value).filter(|region| !region.is_empty());
    region.ok_or_else(|| invalid(name, value, "The value is a region's name, such as 'eu-west'."))
}

fn voters(value: &ast::Expr) -> Result<u8, SqlError> {
    let voters = constant(value).and_then(|text| text.parse().ok()).filter(|voters| *voters > 0);
    voters.ok_or_else(|| invalid(VOTERS, value, "The value is a number of replicas, such as 3."))
}

/// The regions with a replica that does not vote.
fn locality(value: Option<&ast::Expr>) -> Result<Vec<String>, SqlError> {
    let Some(value) = value else { return Ok(Vec::new()) };
    match constant(value).map(|text| text.to_lowercase()).as_deref() {
        Some("global") => Ok(vec![Placement::EVERY_REGION.to_owned()]),
        Some("regional") => Ok(Vec::new()),
        _ => Err(invalid(LOCALITY, value, "The value is 'global' or 'regional'.")),
    }
}

fn regions_or_none(name: &str, value: Option<&ast::Expr>) -> Result<Vec<String>, SqlError> {
    value.map_or_else(|| Ok(Vec::new()), |value| regions(name, value))
}

/// `'{eu-west,us-east}'`
fn regions(name: &str, value: &ast::Expr) -> Result<Vec<String>, SqlError> {
    let refuse = || {
        let hint = "The value is an array of different regions, such as '{eu-west,us-east}'.";
        invalid(name, value, hint)
    };
    let text = constant(value).ok_or_else(refuse)?;
    let array = text::parse(PgType::Array(BaseType::Text), &text, &SessionFormat::default());
    let ScalarValue::List(list) = array.map_err(|_| refuse())? else {
        return Err(refuse());
    };
    let elements: Arc<dyn Array> =
        if list.is_empty() { return Err(refuse()) } else { list.value(0) };
    let strings = elements.as_any().downcast_ref::<StringArray>();
    // An empty array's elements may be of any type.
    if elements.is_empty() {
        return Ok(Vec::new());
    }
    let mut regions: Vec<String> = Vec::new();
    for region in strings.ok_or_else(refuse)? {
        let region = region.filter(|region| !region.is_empty()).ok_or_else(refuse)?;
        if regions.iter().any(|other| other == region) {
            return Err(refuse());
        }
        regions.push(region.to_owned());
    }
    Ok(regions)
}

/// A table's name: as such, or as a string that is read like one.
fn parent(value: &ast::Expr) -> Result<TableReference, SqlError> {
    let refuse = || {
        invalid(INTERLEAVE_IN_PARENT, value, "The value is a table's name, such as 'warehouse'.")
    };
    let is_part = |it: &TokenWithSpan| {
        matches!(it.token, Token::Word(_) | Token::Period | Token::Whitespace(_) | Token::EOF)
    };
    let is_name = |text: &str| tokenize(text).is_ok_and(|tokens| tokens.iter().all(is_part));
    let idents = match value {
        ast::Expr::Value(_) => {
            let parts = constant(value)
                .filter(|text| is_name(text))
                .and_then(|text| identifiers(&text).ok())
                .ok_or_else(refuse)?;
            parts.iter().map(|part| build::quoted(part)).collect()
        }
        ast::Expr::Identifier(ident) => vec![ident.clone()],
        ast::Expr::CompoundIdentifier(idents) => idents.clone(),
        _ => return Err(refuse()),
    };
    reference(&ast::ObjectName::from(idents)).map_err(|_| refuse())
}

fn on_delete(value: &ast::Expr) -> Result<OnDelete, SqlError> {
    let text = constant(value).map(|text| text.to_lowercase());
    match text.as_deref() {
        Some("cascade") => Ok(OnDelete::Cascade),
        Some("no action") => Ok(OnDelete::NoAction),
        _ => Err(invalid(INTERLEAVE_ON_DELETE, value, "The value is 'cascade' or 'no action'.")),
    }
}
