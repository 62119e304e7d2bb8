//! `set_config` and `pg_sleep`, which act on the session and must be the whole statement.

use std::sync::Arc;
use std::time::Duration;

use datafusion::arrow::array::{ArrayRef, StringArray};
use datafusion::sql::sqlparser::ast;
use meridian_sql_parser::fold;
use meridian_sql_parser::inspect::{is_bare, is_plain};
use meridian_sql_types::{ColumnDescription, PgType, SqlError};
use meridian_truetime::EnvironmentExt;

use super::Session;
use crate::outcome::{Outcome, result_rows};

/// The longest time that a statement sleeps.
const MAX_SLEEP: f64 = 1e9;

pub(super) struct SessionFunction {
    column: String,
    does: Does,
}

enum Does {
    /// Sets a parameter, for the transaction or for the session.
    Configure {
        name: String,
        value: String,
        local: bool,
    },
    Sleep(Duration),
}

fn text(expr: &ast::Expr) -> Option<String> {
    match expr {
        ast::Expr::Value(value) => match &value.value {
            ast::Value::SingleQuotedString(text) | ast::Value::EscapedStringLiteral(text) => {
                Some(text.clone())
            }
            ast::Value::Number(digits, _) => Some(digits.clone()),
            ast::Value::Boolean(value) => Some(value.to_string()),
            _ => None,
        },
        _ => None,
    }
}

impl SessionFunction {
    /// The call that the query is, if it is one.
    pub(super) fn of(query: &ast::Query) -> Option<Self> {
        let ast::SetExpr::Select(select) = query.body.as_ref() else { return None };
        let (expr, alias) = match select.projection.as_slice() {
            [ast::SelectItem::UnnamedExpr(expr)] => (expr, None),
            [ast::SelectItem::ExprWithAlias { expr, alias }] => (expr, Some(fold(alias))),
            _ => return None,
        };
        let ast::Expr::Function(function) = expr else { return None };
        let name = fold(function.name.0.last()?.as_ident()?);
        let ast::FunctionArguments::List(list) = &function.args else { return None };
        let argument = |argument: &ast::FunctionArg| match argument {
            ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(expr)) => text(expr),
            _ => None,
        };
        let arguments: Vec<String> = list.args.iter().map(argument).collect::<Option<_>>()?;
        let does = match (name.as_str(), arguments.as_slice()) {
            ("set_config", [name, value, local]) => Does::Configure {
                name: name.clone(),
                value: value.clone(),
                local: matches!(local.to_lowercase().as_str(), "true" | "t" | "on" | "yes" | "1"),
            },
            ("pg_sleep", [seconds]) => {
                let seconds: f64 = seconds.trim().parse().ok()?;
                Does::Sleep(Duration::try_from_secs_f64(seconds.clamp(0.0, MAX_SLEEP)).ok()?)
            }
            _ => return None,
        };
        let alone = is_bare(query, select) && is_plain(function, list);
        alone.then(|| Self { column: alias.unwrap_or(name), does })
    }

    pub(super) async fn run(self, session: &mut Session) -> Result<Outcome, SqlError> {
        let (pg_type, shown) = match self.does {
            Does::Configure { name, value, local } => {
                if !local || session.context.in_block() {
                    let change = session.context.settings_mut().set_for(&name, &value, local)?;
                    session.context.settings_changed(change);
                }
                (PgType::Text, session.context.settings().get(&name)?.1.to_owned())
            }
            Does::Sleep(duration) => {
                session.context.tablets().env().sleep(duration).await;
                (PgType::Void, String::new())
            }
        };
        let column = ColumnDescription::new(&self.column, pg_type);
        let value: ArrayRef = Arc::new(StringArray::from(vec![shown]));
        result_rows(vec![column], vec![value], "SELECT", true)
    }
}
