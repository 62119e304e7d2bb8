//! Parses assignments, RETURN, EXECUTE, COMMIT and ROLLBACK, and dispatches the other simple statements.

use datafusion::sql::sqlparser::tokenizer::Token;
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::{Reader, near, unsupported};
use crate::plpgsql::program::{Action, Destination, Expression, Kind, Query, What};

impl Reader<'_> {
    /// A statement that does not change the flow of control, without its semicolon.
    pub(super) fn action(&mut self) -> Result<Action, SqlError> {
        if self.says(&["raise"]) {
            self.raise()
        } else if self.says(&["assert"]) {
            self.assert()
        } else if self.says(&["get"]) {
            self.diagnostics()
        } else if self.says(&["perform"]) {
            let tokens = self.before(&[";"])?;
            self.selected(tokens).map(Action::Perform)
        } else if self.says(&["execute"]) {
            self.dynamic(";").map(|(query, into)| Action::Sql(query, into))
        } else if self.says(&["open"]) {
            self.open()
        } else if self.is_at(&["fetch", "move"]) {
            self.fetch()
        } else if self.says(&["close"]) {
            self.cursor().map(Action::Close)
        } else if self.is_at(&["commit", "rollback"]) {
            let commit = self.name()? == "commit";
            let chain = !self.says(&["and", "no", "chain"]) && self.says(&["and", "chain"]);
            self.require_session();
            Ok(Action::EndTransaction { commit, chain })
        } else {
            self.statement()
        }
    }

    /// `variable[.field | [subscript]] := expression`
    pub(super) fn assignment(&mut self) -> Result<Action, SqlError> {
        let target = self.target()?;
        let mut subscript = None;
        if self.takes(&Token::LBracket) {
            let tokens = self.until("]")?;
            let is_slice = tokens.iter().any(|it| it.token == Token::Colon);
            if is_slice || target.field.is_some() || self.peek() == Some(&Token::LBracket) {
                return Err(unsupported(
                    "assigning to a slice, to a second dimension or to an element of a field",
                ));
            }
            subscript = Some(self.expression(tokens)?);
        }
        if !self.takes_assignment() {
            return Err(near(self.next(":=")?));
        }
        let value = self.expression_before(&[";"])?;
        match (subscript, &self.program.variables[target.variable].kind) {
            (None, _) => Ok(Action::Assign(target, value)),
            (Some(subscript), Kind::Of(PgType::Array(_))) => {
                Ok(Action::AssignElement(target.variable, Box::new([subscript, value])))
            }
            (_, Kind::Of(PgType::Jsonb)) => {
                Err(unsupported("assigning to a member of a jsonb value"))
            }
            _ => Err(SqlError::new(
                SqlState::DATATYPE_MISMATCH,
                "cannot subscript a variable that is no array",
            )),
        }
    }

    /// What follows RETURN.
    pub(super) fn returned(&mut self) -> Result<What, SqlError> {
        let mismatch = |message: &str| Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
        let is_set = self.result.as_ref().is_some_and(|it| it.is_set);
        // A function that returns no set may have a variable with one of these names.
        let start = self.at;
        let is_variable = !is_set && self.variable().is_ok();
        self.at = start;
        if !is_variable && self.is_at(&["next", "query"]) {
            let word = self.name()?;
            return match word.as_str() {
                _ if !is_set => mismatch(&format!(
                    "cannot use RETURN {} in a non-SETOF function",
                    word.to_uppercase()
                )),
                "query" => Ok(What::Action(Action::ReturnQuery(self.query_before(";")?))),
                _ if !self.has_outputs => {
                    Ok(What::Action(Action::ReturnNext(Some(self.expression_before(&[";"])?))))
                }
                _ if self.peek() == Some(&Token::SemiColon) => {
                    Ok(What::Action(Action::ReturnNext(None)))
                }
                _ => {
                    mismatch("RETURN NEXT cannot have a parameter in function with OUT parameters")
                }
            };
        }
        if !(is_set || self.has_outputs || self.returns_void()) {
            return Ok(What::Return(Some(self.expression_before(&[";"])?)));
        }
        match () {
            () if self.peek() == Some(&Token::SemiColon) => Ok(What::Return(None)),
            () if self.result.is_none() => {
                Err(SqlError::syntax("RETURN cannot have a parameter in a procedure"))
            }
            () if is_set => mismatch("RETURN cannot have a parameter in function returning set"),
            () if self.has_outputs => {
                mismatch("RETURN cannot have a parameter in function with OUT parameters")
            }
            () => mismatch("RETURN cannot have a parameter in function returning void"),
        }
    }

    /// A query, or EXECUTE with USING, up to `end`.
    pub(super) fn query_before(&mut self, end: &str) -> Result<Query, SqlError> {
        if !self.says(&["execute"]) {
            let tokens = self.before(&[end])?;
            return self.query(tokens);
        }
        match self.dynamic(end)? {
            (query, None) => Ok(query),
            _ => Err(SqlError::syntax("syntax error at or near \"INTO\"")),
        }
    }

    /// What follows EXECUTE: `text [INTO ...] [USING ...]`, with the clauses in any order.
    fn dynamic(&mut self, end: &str) -> Result<(Query, Option<Destination>), SqlError> {
        self.require_session();
        let text = self.expression_before(&["into", "using", end])?;
        let (mut into, mut using) = (None, Vec::<Expression>::new());
        loop {
            if into.is_none() && self.says(&["into"]) {
                into = Some(self.destination()?);
            } else if using.is_empty() && self.says(&["using"]) {
                using = self.expressions_before(&[",", "into", end])?;
            } else {
                return Ok((Query::Dynamic(text, using), into));
            }
        }
    }
}
