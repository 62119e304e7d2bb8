//! Parses the declarations of cursors, OPEN, FETCH and MOVE.

use datafusion::sql::sqlparser::tokenizer::Token;
use meridian_sql_parser::build;
use meridian_sql_parser::statement::cursor::Scroll;
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::Reader;
use crate::plpgsql::names::Frame;
use crate::plpgsql::program::{Action, Cursor, Expression, Kind, Movement, Variable};

impl Reader<'_> {
    fn scroll(&mut self) -> Scroll {
        if self.says(&["no", "scroll"]) {
            Scroll::No
        } else if self.says(&["scroll"]) {
            Scroll::Yes
        } else {
            Scroll::Unspecified
        }
    }

    /// `[[NO] SCROLL] CURSOR [(parameters)] {FOR | IS} query;`, after the variable's name.
    pub(super) fn bound_cursor(&mut self, name: String) -> Result<Action, SqlError> {
        let scroll = self.scroll();
        self.expect("cursor")?;
        self.frames.push(Frame::labeled(Some(name.clone())));
        let mut parameters = Vec::new();
        if self.takes(&Token::LParen) {
            while parameters.is_empty() || self.takes(&Token::Comma) {
                let name = self.name()?;
                let parameter = self.declared_type(name)?;
                parameters.push(self.declare(parameter));
            }
            self.expect_token(&Token::RParen)?;
        }
        if !self.says(&["is"]) {
            self.expect("for")?;
        }
        let tokens = self.until(";")?;
        let cursor = Some(Cursor::Bound { query: self.sql(tokens)?, parameters, scroll });
        self.frames.pop();
        let own_name = self.expression_of(build::string(&name))?;
        let variable =
            self.declare(Variable { cursor, ..Variable::new(name, Kind::Of(PgType::Text)) });
        Ok(Action::Declare(variable, Some(own_name)))
    }

    /// The cursor variable that follows.
    pub(super) fn cursor(&mut self) -> Result<usize, SqlError> {
        let variable = self.variable()?.variable;
        let Variable { name, cursor, .. } = &self.program.variables[variable];
        if cursor.is_none() {
            let message = format!("variable \"{name}\" must be of type cursor or refcursor");
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
        }
        self.require_session();
        Ok(variable)
    }

    /// `[([name :=] value, ...)]`, in the order of a bound cursor's parameters.
    pub(super) fn cursor_arguments(&mut self, cursor: usize) -> Result<Vec<Expression>, SqlError> {
        let all = &self.program.variables;
        let Variable { name, cursor: Some(Cursor::Bound { parameters, .. }), .. } = &all[cursor]
        else {
            return Err(SqlError::syntax("cursor FOR loop must use a bound cursor variable"));
        };
        let names: Vec<String> = parameters.iter().map(|it| all[*it].name.clone()).collect();
        let name = name.clone();
        let wrong = |how: &str| SqlError::syntax(format!("{how} for cursor \"{name}\""));
        let mut given: Vec<Option<Expression>> = names.iter().map(|_| None).collect();
        if self.takes(&Token::LParen) {
            for mut position in 0.. {
                let start = self.at;
                match self.name() {
                    Ok(named) if self.takes(&Token::Assignment) || self.takes(&Token::RArrow) => {
                        position = names
                            .iter()
                            .position(|it| *it == named)
                            .ok_or_else(|| wrong("unknown argument"))?;
                    }
                    _ => self.at = start,
                }
                let slot = given.get_mut(position).filter(|it| it.is_none());
                *slot.ok_or_else(|| wrong("too many arguments"))? =
                    Some(self.expression_before(&[",", ")"])?);
                if !self.takes(&Token::Comma) {
                    break;
                }
            }
            self.expect_token(&Token::RParen)?;
        }
        given.into_iter().collect::<Option<_>>().ok_or_else(|| wrong("not enough arguments"))
    }

    /// What follows OPEN.
    pub(super) fn open(&mut self) -> Result<Action, SqlError> {
        let cursor = self.cursor()?;
        if matches!(self.program.variables[cursor].cursor, Some(Cursor::Bound { .. })) {
            return Ok(Action::OpenBound(cursor, self.cursor_arguments(cursor)?));
        }
        let scroll = self.scroll();
        self.expect("for")?;
        Ok(Action::OpenFor(cursor, scroll, self.query_before(";")?))
    }

    /// `{FETCH | MOVE} [direction {FROM | IN}] cursor [INTO targets]`
    pub(super) fn fetch(&mut self) -> Result<Action, SqlError> {
        let is_fetch = self.name()? == "fetch";
        let start = self.at;
        let only_name = self.cursor().is_ok()
            && (self.is_at(&["into"]) || self.peek() == Some(&Token::SemiColon));
        self.at = start;
        let movement = if only_name { Movement::Forward(None) } else { self.movement()? };
        self.program.scrolls |= !matches!(movement, Movement::Forward(None) | Movement::All(true));
        let cursor = self.cursor()?;
        if !is_fetch {
            return Ok(Action::Fetch(cursor, movement, Vec::new()));
        }
        if matches!(
            movement,
            Movement::Forward(Some(_)) | Movement::Backward(Some(_)) | Movement::All(_)
        ) {
            return Err(SqlError::unsupported("FETCH statement cannot return multiple rows"));
        }
        self.expect("into")?;
        Ok(Action::Fetch(cursor, movement, self.targets()?))
    }

    /// `[direction] {FROM | IN}`
    fn movement(&mut self) -> Result<Movement, SqlError> {
        const ENDS: [&str; 2] = ["from", "in"];
        let movement = if self.says(&["next"]) {
            Movement::Forward(None)
        } else if self.says(&["prior"]) {
            Movement::Backward(None)
        } else if self.says(&["first"]) {
            Movement::First
        } else if self.says(&["last"]) {
            Movement::Last
        } else if self.says(&["absolute"]) {
            Movement::Absolute(self.expression_before(&ENDS)?)
        } else if self.says(&["relative"]) {
            Movement::Relative(self.expression_before(&ENDS)?)
        } else {
            let is_forward = self.says(&["forward"]) || !self.says(&["backward"]);
            if self.says(&["all"]) {
                Movement::All(is_forward)
            } else {
                let count =
                    if self.is_at(&ENDS) { None } else { Some(self.expression_before(&ENDS)?) };
                if is_forward { Movement::Forward(count) } else { Movement::Backward(count) }
            }
        };
        if !self.says(&["in"]) {
            self.expect("from")?;
        }
        Ok(movement)
    }
}
