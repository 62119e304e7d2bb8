//! Parses RAISE, ASSERT, exception handlers and GET DIAGNOSTICS.

use datafusion::sql::sqlparser::tokenizer::Token;
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::{Reader, near, unsupported};
use crate::plpgsql::conditions::{Condition, codes};
use crate::plpgsql::names::Frame;
use crate::plpgsql::program::{Action, Diagnostic, ErrorField, Exceptions, Kind, Raise, Variable};
use crate::plpgsql::reexecution::SEVERITIES;

/// Each field with its option in RAISE and its item in GET STACKED DIAGNOSTICS.
const FIELDS: [(ErrorField, &str, &str); 10] = [
    (ErrorField::Code, "errcode", "returned_sqlstate"),
    (ErrorField::Message, "message", "message_text"),
    (ErrorField::Detail, "detail", "pg_exception_detail"),
    (ErrorField::Hint, "hint", "pg_exception_hint"),
    (ErrorField::Context, "", "pg_exception_context"),
    (ErrorField::Schema, "schema", "schema_name"),
    (ErrorField::Table, "table", "table_name"),
    (ErrorField::Column, "column", "column_name"),
    (ErrorField::Constraint, "constraint", "constraint_name"),
    (ErrorField::DataType, "datatype", "pg_datatype_name"),
];

impl Reader<'_> {
    /// What follows EXCEPTION.
    pub(super) fn exceptions(&mut self) -> Result<Exceptions, SqlError> {
        self.program.operations.exclude();
        self.frames.push(Frame::labeled(None));
        let variables = ["sqlstate", "sqlerrm"].map(|name| {
            self.declare(Variable { constant: true, ..Variable::new(name, Kind::Of(PgType::Text)) })
        });
        let mut handlers = Vec::new();
        while handlers.is_empty() || self.is_at(&["when"]) {
            self.expect("when")?;
            let mut conditions = Vec::new();
            while conditions.is_empty() || self.says(&["or"]) {
                if self.says(&["others"]) {
                    conditions.push(Condition::Others);
                } else {
                    conditions.extend(self.error_condition()?.0.into_iter().map(Condition::Code));
                }
            }
            self.expect("then")?;
            handlers.push((conditions, self.steps(&["when", "end"])?));
        }
        self.frames.pop();
        Ok(Exceptions { variables, handlers })
    }

    /// `SQLSTATE 'code'` or the name of a condition: its codes, and how it was written.
    fn error_condition(&mut self) -> Result<(Vec<SqlState>, String), SqlError> {
        if !self.says(&["sqlstate"]) {
            let name = self.name()?;
            return Ok((codes(&name)?, name));
        }
        let code = self.string().unwrap_or_default();
        let state =
            SqlState::custom(&code).ok_or_else(|| SqlError::syntax("invalid SQLSTATE code"))?;
        Ok((vec![state], code))
    }

    /// Takes a string constant, if one follows.
    fn string(&mut self) -> Option<String> {
        let text = match self.peek()? {
            Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => text,
            Token::DollarQuotedString(text) => &text.value,
            _ => return None,
        };
        self.next("").ok().map(|_| text.clone())
    }

    /// What follows RAISE.
    pub(super) fn raise(&mut self) -> Result<Action, SqlError> {
        if self.peek() == Some(&Token::SemiColon) {
            return Ok(Action::Reraise);
        }
        let levels = ["debug", "log", "info", "notice", "warning", "exception"];
        let level = levels.iter().position(|level| self.says(&[level]));
        let severity = level.and_then(|level| SEVERITIES.get(level).copied());
        let (format, mut condition, mut arguments) = (self.string(), None, Vec::new());
        if let Some(format) = &format {
            if self.takes(&Token::Comma) {
                arguments = self.expressions_before(&[",", "using", ";"])?;
            }
            let wanted = format.replace("%%", "").matches('%').count();
            if wanted != arguments.len() {
                let which = if wanted < arguments.len() { "many" } else { "few" };
                return Err(SqlError::syntax(format!(
                    "too {which} parameters specified for RAISE"
                )));
            }
        } else if !self.is_at(&["using"]) {
            let (codes, name) = self.error_condition()?;
            condition = Some((codes[0], name));
        }
        let mut options = Vec::new();
        while if options.is_empty() { self.says(&["using"]) } else { self.takes(&Token::Comma) } {
            let name = self.name()?;
            let Some((field, ..)) = FIELDS.into_iter().find(|(_, option, _)| *option == name)
            else {
                return Err(SqlError::syntax(format!(
                    "unrecognized RAISE statement option at or near \"{name}\""
                )));
            };
            if !self.takes_assignment() {
                return Err(near(self.next("=")?));
            }
            options.push((field, self.expression_before(&[",", ";"])?));
        }
        Ok(Action::Raise(Box::new(Raise { severity, condition, format, arguments, options })))
    }

    /// What follows ASSERT.
    pub(super) fn assert(&mut self) -> Result<Action, SqlError> {
        let condition = self.expression_before(&[",", ";"])?;
        let message =
            if self.takes(&Token::Comma) { Some(self.expression_before(&[";"])?) } else { None };
        Ok(Action::Assert(condition, message.map(Box::new)))
    }

    /// What follows GET.
    pub(super) fn diagnostics(&mut self) -> Result<Action, SqlError> {
        let is_stacked = !self.says(&["current"]) && self.says(&["stacked"]);
        self.expect("diagnostics")?;
        let mut items = Vec::new();
        while items.is_empty() || self.takes(&Token::Comma) {
            let target = self.scalar_target()?;
            if !self.takes_assignment() {
                return Err(near(self.next("=")?));
            }
            let name = self.name()?;
            let field = FIELDS.into_iter().find(|(.., item)| *item == name);
            items.push((
                target,
                match (field, name.as_str()) {
                    (Some((field, ..)), _) if is_stacked => Diagnostic::Stacked(field),
                    (_, "row_count") if !is_stacked => Diagnostic::RowCount,
                    (_, "pg_context") => return Err(unsupported("PG_CONTEXT")),
                    _ => {
                        let (name, area) =
                            (name.to_uppercase(), if is_stacked { "STACKED" } else { "CURRENT" });
                        return Err(SqlError::syntax(format!(
                            "diagnostics item {name} is not allowed in GET {area} DIAGNOSTICS"
                        )));
                    }
                },
            ));
        }
        Ok(Action::Diagnostics(items))
    }
}
