//! Statements that need no plan: SET, SHOW, DISCARD.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, StringArray};
use datafusion::common::ScalarValue;
use datafusion::sql::sqlparser::ast;
use meridian_sql_parser::{build, fold, quote_identifier};
use meridian_sql_types::{
    ColumnDescription, Notice, PgType, SessionFormat, SqlError, SqlState, TimeZone, interval, text,
};

use super::{Session, named_statements};
use crate::context::StatementContext;
use crate::context::authority::NO_ROLE;
use crate::context::settings::Settings;
use crate::outcome::{Outcome, result_rows};

/// The columns of a statement's result, if it is one of those that are run here: `Some(None)` for
/// one that has no result.
#[expect(clippy::option_option, reason = "not ours, or without a result, or with one")]
pub(super) fn columns(
    session: &Session,
    statement: &ast::Statement,
) -> Result<Option<Option<Arc<[ColumnDescription]>>>, SqlError> {
    let columns = match statement {
        ast::Statement::ShowVariable { variable } if is_all(variable) => {
            ["name", "setting", "description"]
                .map(|name| ColumnDescription::new(name, PgType::Text))
                .to_vec()
        }
        ast::Statement::ShowVariable { variable } => {
            // A custom setting may be among the defaults that the statement is yet to apply.
            let name = Settings::canonical_name(&shown_name(variable))?;
            vec![ColumnDescription::new(&*name, PgType::Text)]
        }
        ast::Statement::Execute { .. } => {
            let statement = session.kept(&named_statements::executed(statement)?)?;
            return Ok(Some(statement.columns().cloned()));
        }
        ast::Statement::Query(_)
        | ast::Statement::Insert(_)
        | ast::Statement::Update(_)
        | ast::Statement::Delete(_)
        | ast::Statement::Explain { .. } => return Ok(None),
        _ => return Ok(Some(None)),
    };
    Ok(Some(Some(columns.into())))
}

/// Runs a statement that is neither a query nor a change of tables or rows.
pub(super) fn run(session: &mut Session, statement: &ast::Statement) -> Result<Outcome, SqlError> {
    let ast::Statement::Discard { object_type } = statement else {
        return run_in_context(&mut session.context, statement);
    };
    if matches!(object_type, ast::DiscardObject::ALL) {
        session.context.check_outside("DISCARD ALL")?;
        session.context.settings_mut().reset("role")?;
        let changes = session.context.settings_mut().reset_all();
        session.context.settings_changed(changes);
        session.forget_all();
        session.context.cursors().all().clear();
    }
    if matches!(object_type, ast::DiscardObject::ALL | ast::DiscardObject::SEQUENCES) {
        session.context.numbers().discard();
    }
    done(&format!("DISCARD {object_type}"))
}

/// The same for those that a function can run too.
pub(super) fn run_in_context(
    context: &mut StatementContext,
    statement: &ast::Statement,
) -> Result<Outcome, SqlError> {
    use ast::Statement;
    match statement {
        Statement::Set(set) => run_set(context, set),
        Statement::Reset(reset) => {
            let changes = match &reset.reset {
                ast::Reset::ALL => context.settings_mut().reset_all(),
                ast::Reset::ConfigurationParameter(name) => {
                    context.settings_mut().reset(&object_name(name))?.into_iter().collect()
                }
                ast::Reset::SessionAuthorization => {
                    return Err(SqlError::unsupported(
                        "RESET SESSION AUTHORIZATION is not supported",
                    ));
                }
            };
            context.settings_changed(changes);
            done("RESET")
        }
        Statement::ShowVariable { variable } if is_all(variable) => show_all(context),
        Statement::ShowVariable { variable } => {
            let (name, mut value) = context.settings().get(&shown_name(variable))?;
            let shown = match name {
                "meridian.min_read_timestamp" => Some(context.has_seen()),
                "meridian.gateway_region" => context.tablets().own_region(),
                "meridian.last_commit" => Some(context.shown_commit()),
                _ => None,
            };
            value = shown.as_deref().unwrap_or(value);
            if name == "transaction_isolation" {
                value = context.isolation().name();
            }
            if name == "transaction_read_only" {
                value = if context.is_read_only() { "on" } else { "off" };
            }
            let columns = vec![ColumnDescription::new(name, PgType::Text)];
            let value: ArrayRef = Arc::new(StringArray::from(vec![value]));
            result_rows(columns, vec![value], "SHOW", false)
        }
        // There is no LISTEN, so a session never has a channel to leave.
        Statement::UNLISTEN { .. } => done("UNLISTEN"),
        other => {
            let text = other.to_string();
            let words: Vec<&str> = text.split_whitespace().take(2).collect();
            Err(SqlError::unsupported(format!("{} is not supported", words.join(" "))))
        }
    }
}

#[expect(clippy::unnecessary_wraps, reason = "every statement may fail but these")]
fn done(tag: &str) -> Result<Outcome, SqlError> {
    Ok(Outcome::Done { tag: tag.to_owned() })
}

/// The role that a statement sets, and whether only for the transaction.
pub(super) fn role_set_by(statement: &ast::Statement) -> Result<Option<(String, bool)>, SqlError> {
    let (role, scope) = match statement {
        ast::Statement::Set(ast::Set::SetRole { context_modifier, role_name }) => {
            (role_name.as_ref().map(fold), context_modifier)
        }
        ast::Statement::Set(ast::Set::SingleAssignment { scope, variable, values, .. })
            if object_name(variable).eq_ignore_ascii_case("role") =>
        {
            let role = match values.as_slice() {
                [ast::Expr::Identifier(name)] => {
                    Some(fold(name)).filter(|own| own != "default" || name.quote_style.is_some())
                }
                _ => Some(setting_value(values)?),
            };
            (role, scope)
        }
        _ => return Ok(None),
    };
    Ok(Some((
        role.unwrap_or_else(|| NO_ROLE.to_owned()),
        *scope == Some(ast::ContextModifier::Local),
    )))
}

pub(super) async fn set_role(
    context: &mut StatementContext,
    role: &str,
    local: bool,
) -> Result<Outcome, SqlError> {
    context.check_role(role).await?;
    if !local || context.in_block() {
        let change = context.settings_mut().set_for("role", role, local)?;
        context.settings_changed(change);
    }
    done("SET")
}

fn run_set(context: &mut StatementContext, set: &ast::Set) -> Result<Outcome, SqlError> {
    match set {
        ast::Set::SingleAssignment { scope, variable, values, .. } => {
            let name = object_name(variable);
            let local = matches!(scope, Some(ast::ContextModifier::Local));
            if local && !context.in_block() {
                let code = SqlState::NO_ACTIVE_SQL_TRANSACTION;
                let message = "SET LOCAL can only be used in transaction blocks";
                context.notice(Notice { severity: "WARNING", ..Notice::new(code, message) });
                return done("SET");
            }
            if name.eq_ignore_ascii_case("meridian.min_read_timestamp") {
                context.see(&setting_value(values)?)?;
                return done("SET");
            }
            if name.eq_ignore_ascii_case("transaction_isolation") {
                context.set_isolation(&setting_value(values)?)?;
                return done("SET");
            }
            if name.eq_ignore_ascii_case("transaction_read_only") {
                let value = setting_value(values)?;
                context.settings().clone().set(&name, &value)?;
                let on = matches!(value.to_lowercase().as_str(), "on" | "true" | "yes" | "1");
                context.set_read_only(on)?;
                return done("SET");
            }
            let is_default = matches!(
                values.as_slice(),
                [ast::Expr::Identifier(ident)] if ident.value.eq_ignore_ascii_case("default")
            );
            let change = if is_default && local {
                let mut initial = context.settings().clone();
                initial.reset(&name)?;
                context.settings_mut().set_for(&name, initial.get(&name)?.1, true)?
            } else if is_default {
                context.settings_mut().reset(&name)?
            } else {
                let value = if name.eq_ignore_ascii_case("search_path") {
                    schemas(values)?
                } else if let [
                    ast::Expr::Value(ast::ValueWithSpan {
                        value: ast::Value::Boolean(value), ..
                    }),
                ] = values.as_slice()
                    && name.contains('.')
                {
                    // A custom setting keeps the word.
                    value.to_string()
                } else {
                    setting_value(values)?
                };
                context.settings_mut().set_for(&name, &value, local)?
            };
            context.settings_changed(change);
        }
        ast::Set::SetTimeZone { local, value } => {
            let value = match value {
                ast::Expr::Interval(offset) => build::string(zone_at(offset)?.name()),
                other => other.clone(),
            };
            let assignment = ast::Set::SingleAssignment {
                scope: local.then_some(ast::ContextModifier::Local),
                hivevar: false,
                variable: vec![ast::Ident::new("timezone")].into(),
                values: vec![value],
            };
            return run_set(context, &assignment);
        }
        ast::Set::SetNames { charset_name, .. } => {
            let change = context.settings_mut().set("client_encoding", &charset_name.value)?;
            context.settings_changed(change);
        }
        ast::Set::SetNamesDefault {} => {
            let change = context.settings_mut().reset("client_encoding")?;
            context.settings_changed(change);
        }
        other => {
            return Err(SqlError::unsupported(format!("{other} is not supported")));
        }
    }
    done("SET")
}

/// The time zone whose offset from UTC is an interval.
fn zone_at(offset: &ast::Interval) -> Result<TimeZone, SqlError> {
    let mut written = setting_value(std::slice::from_ref(offset.value.as_ref()))?;
    let invalid = |written: &str| {
        let message = format!("invalid value for parameter \"TimeZone\": \"INTERVAL '{written}'\"");
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
    };
    // The last field is the unit of a bare number, and smaller fields are dropped.
    let (unit, step) = match offset.last_field.as_ref().or(offset.leading_field.as_ref()) {
        None => ("seconds", 1),
        Some(ast::DateTimeField::Minute)
            if offset.leading_field == Some(ast::DateTimeField::Hour) =>
        {
            ("minutes", 60)
        }
        Some(ast::DateTimeField::Hour) => ("hours", 3_600),
        Some(_) => {
            return Err(SqlError::syntax("time zone interval must be HOUR or HOUR TO MINUTE"));
        }
    };
    if written.trim().parse::<f64>().is_ok() {
        written = format!("{written} {unit}");
    }
    match text::parse(PgType::Interval, &written, &SessionFormat::default())? {
        ScalarValue::IntervalMonthDayNano(Some(span)) if span.months == 0 && span.days == 0 => {
            let seconds = i32::try_from(interval::micros(span) / 1_000_000 / step * step).ok();
            seconds
                .filter(|it| it.abs() < 168 * 3_600)
                .map(TimeZone::east)
                .ok_or_else(|| invalid(&written))
        }
        _ => Err(invalid(&written)),
    }
}

/// The names of schemas, each as an identifier, also where it is written as a text.
fn schemas(values: &[ast::Expr]) -> Result<String, SqlError> {
    let name = |value: &ast::Expr| match value {
        ast::Expr::Identifier(name) => Ok(quote_identifier(&fold(name))),
        other => Ok(quote_identifier(&setting_value(std::slice::from_ref(other))?)),
    };
    let names: Result<Vec<_>, SqlError> = values.iter().map(name).collect();
    Ok(names?.join(", "))
}

/// A value as a setting takes it: a list is joined with commas.
fn setting_value(values: &[ast::Expr]) -> Result<String, SqlError> {
    let one = |expr: &ast::Expr| match expr {
        ast::Expr::Value(value) => match value.value.clone() {
            ast::Value::Number(digits, _) => Ok(digits),
            ast::Value::Boolean(value) => Ok(if value { "on" } else { "off" }.to_owned()),
            other => other
                .into_string()
                .ok_or_else(|| SqlError::syntax("a setting's value must be a constant")),
        },
        ast::Expr::Identifier(ident) => Ok(if ident.quote_style.is_some() {
            format!("\"{}\"", ident.value)
        } else {
            ident.value.to_lowercase()
        }),
        ast::Expr::UnaryOp { .. } | ast::Expr::CompoundIdentifier(_) => Ok(expr.to_string()),
        _ => Err(SqlError::syntax("a setting's value must be a constant")),
    };
    let values: Result<Vec<_>, _> = values.iter().map(one).collect();
    Ok(values?.join(", "))
}

fn object_name(name: &ast::ObjectName) -> String {
    let parts: Vec<_> = name
        .0
        .iter()
        .map(|part| match part {
            ast::ObjectNamePart::Identifier(ident) => ident.value.clone(),
            other @ ast::ObjectNamePart::Function(_) => other.to_string(),
        })
        .collect();
    parts.join(".")
}

fn is_all(variable: &[ast::Ident]) -> bool {
    matches!(variable, [ident] if ident.value.eq_ignore_ascii_case("all"))
}

/// `SHOW TIME ZONE` and `SHOW TRANSACTION ISOLATION LEVEL` are settings too.
fn shown_name(variable: &[ast::Ident]) -> String {
    let words: Vec<_> = variable.iter().map(|ident| ident.value.to_lowercase()).collect();
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    match words.as_slice() {
        ["time", "zone"] => "timezone".to_owned(),
        ["transaction", "isolation", "level"] => "transaction_isolation".to_owned(),
        ["session", "authorization"] => "session_authorization".to_owned(),
        words => words.join("."),
    }
}

fn show_all(context: &StatementContext) -> Result<Outcome, SqlError> {
    let all: Vec<_> = context.settings().all().collect();
    let names: ArrayRef = Arc::new(StringArray::from_iter_values(all.iter().map(|s| s.0)));
    let values: ArrayRef = Arc::new(StringArray::from_iter_values(all.iter().map(|s| s.1)));
    let notes: ArrayRef = Arc::new(StringArray::from_iter_values(all.iter().map(|s| s.2)));
    let columns = ["name", "setting", "description"]
        .map(|name| ColumnDescription::new(name, PgType::Text))
        .to_vec();
    result_rows(columns, vec![names, values, notes], "SHOW", false)
}
