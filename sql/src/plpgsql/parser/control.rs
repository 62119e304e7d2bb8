//! Parses blocks, conditions and loops.

use datafusion::sql::sqlparser::ast;
use datafusion::sql::sqlparser::parser::Parser;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use meridian_sql_parser::parse::parse_part;
use meridian_sql_parser::{build, parse_expression};
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::{Reader, missing, near, unsupported};
use crate::plpgsql::names::Frame;
use crate::plpgsql::program::{
    Block, Branches, Expression, Kind, Over, Step, Target, Variable, What,
};

/// How deep blocks, loops and conditions may nest.
const MOST_LEVELS: usize = 50;
/// The name of the record that holds the expression of a simple CASE, in its field `value`.
const CASE_SUBJECT: &str = "\u{1}case";

impl Reader<'_> {
    /// `<<label>>`, if there is one.
    pub(super) fn label(&mut self) -> Result<Option<String>, SqlError> {
        if !self.takes(&Token::ShiftLeft) {
            return Ok(None);
        }
        let label = self.name()?;
        self.expect_token(&Token::ShiftRight).map(|()| Some(label))
    }

    /// `[DECLARE ...] BEGIN ... [EXCEPTION ...] END [label]`
    pub(super) fn block(&mut self, label: Option<String>) -> Result<What, SqlError> {
        self.frames.push(Frame::labeled(label.clone()));
        let mut declarations = Vec::new();
        while self.says(&["declare"]) {
            while !self.is_at(&["begin", "declare"]) {
                let line = self.line();
                declarations
                    .extend(self.declaration()?.map(|it| Step { line, what: What::Action(it) }));
            }
        }
        self.expect("begin")?;
        let steps = self.steps(&["end", "exception"])?;
        let exceptions = if self.says(&["exception"]) { Some(self.exceptions()?) } else { None };
        self.expect("end")?;
        self.end_label()?;
        self.frames.pop();
        Ok(What::Block(Block { label, declarations, steps, exceptions }))
    }

    fn end_label(&mut self) -> Result<(), SqlError> {
        match self.peek() {
            None | Some(Token::SemiColon) => Ok(()),
            _ => self.name().map(drop),
        }
    }

    /// The steps up to one of these words, which is left.
    pub(super) fn steps(&mut self, ends: &[&str]) -> Result<Vec<Step>, SqlError> {
        self.depth += 1;
        if self.depth > MOST_LEVELS {
            return Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "procedure is too complex")
                .detail(format!("Blocks nest deeper than {MOST_LEVELS} levels.")));
        }
        let mut steps = Vec::new();
        while !self.is_at(ends) {
            let line = self.line();
            steps.extend(self.step()?.map(|what| Step { line, what }));
        }
        self.depth -= 1;
        Ok(steps)
    }

    /// One statement with its semicolon. NULL needs no step.
    fn step(&mut self) -> Result<Option<What>, SqlError> {
        let label = self.label()?;
        let next = self.peek().ok_or_else(|| missing("END"))?;
        let what = if label.is_none() && self.is_at_assignment() {
            What::Action(self.assignment()?)
        } else if self.is_at(&["declare", "begin"]) {
            self.block(label)?
        } else if self.is_at(&["loop", "while", "for", "foreach"]) {
            self.repetition(label)?
        } else if label.is_some() {
            return Err(near(next));
        } else if self.says(&["if"]) {
            self.condition()?
        } else if self.says(&["case"]) {
            self.case()?
        } else if self.is_at(&["exit", "continue"]) {
            self.leave()?
        } else if self.says(&["return"]) {
            self.returned()?
        } else if self.says(&["null"]) {
            return self.end().map(|()| None);
        } else {
            What::Action(self.action()?)
        };
        self.end().map(|()| Some(what))
    }

    fn condition(&mut self) -> Result<What, SqlError> {
        let mut cases = Vec::new();
        while cases.is_empty() || self.says(&["elsif"]) || self.says(&["elseif"]) {
            let tokens = self.until("then")?;
            cases
                .push((self.expression(tokens)?, self.steps(&["elsif", "elseif", "else", "end"])?));
        }
        self.branches(cases, "if").map(What::If)
    }

    /// Completes IF or CASE: `[ELSE ...] END word`.
    fn branches(
        &mut self,
        cases: Vec<(Expression, Vec<Step>)>,
        word: &str,
    ) -> Result<Branches, SqlError> {
        let otherwise = if self.says(&["else"]) { Some(self.steps(&["end"])?) } else { None };
        self.expect("end")?;
        self.expect(word).map(|()| Branches { cases, otherwise })
    }

    fn case(&mut self) -> Result<What, SqlError> {
        self.frames.push(Frame::labeled(None));
        let mut subject = None;
        if !self.is_at(&["when"]) {
            let value = self.expression_before(&["when"])?;
            subject = Some((self.declare(Variable::new(CASE_SUBJECT, Kind::Record)), value));
        }
        let mut cases = Vec::new();
        while self.says(&["when"]) {
            let tokens = self.until("then")?;
            let when = if subject.is_some() {
                let list = parse_part(self.text, tokens.to_vec(), |it| {
                    it.parse_comma_separated(Parser::parse_expr)
                })?;
                let expr = Box::new(build::column(CASE_SUBJECT, "value"));
                self.expression_of(ast::Expr::InList { expr, list, negated: false })?
            } else {
                self.expression(tokens)?
            };
            cases.push((when, self.steps(&["when", "else", "end"])?));
        }
        let branches = self.branches(cases, "case")?;
        self.frames.pop();
        Ok(What::Case(subject, branches))
    }

    fn repetition(&mut self, label: Option<String>) -> Result<What, SqlError> {
        self.frames.push(Frame::labeled(label.clone()));
        let over = if self.says(&["while"]) {
            Over::While(self.expression_before(&["loop"])?)
        } else if self.says(&["foreach"]) {
            let target = self.target()?;
            if self.says(&["slice"]) {
                return Err(unsupported("SLICE"));
            }
            self.expect("in")?;
            self.expect("array")?;
            Over::Array(target, self.expression_before(&["loop"])?)
        } else if self.says(&["for"]) {
            self.for_clause()?
        } else {
            Over::Ever
        };
        self.expect("loop")?;
        let steps = self.steps(&["end"])?;
        self.expect("end")?;
        self.expect("loop")?;
        self.end_label()?;
        self.frames.pop();
        Ok(What::Loop(label, over, steps))
    }

    /// What follows FOR. A loop over integers or over a cursor declares its variable.
    fn for_clause(&mut self) -> Result<Over, SqlError> {
        let (start, name) = (self.at, self.name()?);
        self.until("in")?;
        let down = self.says(&["reverse"]);
        let after_in = self.at;
        if let Ok(cursor) = self.cursor() {
            let arguments = self.cursor_arguments(cursor)?;
            let variable = self.declare(Variable::new(name, Kind::Record));
            return Ok(Over::Cursor(Target { variable, field: None }, cursor, arguments));
        }
        self.at = after_in;
        let starts = ["select", "with", "values", "table", "insert", "update", "delete", "execute"];
        let is_query = self.is_at(&starts);
        // The tokenizer reads `1..9` as two numbers, so a range is split in its text.
        let text = text_of(self.before(&["loop"])?);
        if let Some((from, to)) = text.split_once("..").filter(|_| !is_query) {
            let (to, by) = split_at_word(to, "by").map_or((to, None), |(to, by)| (to, Some(by)));
            let mut part = |text: &str| self.expression_of(parse_expression(text)?);
            let bounds = Box::new([part(from)?, part(to)?]);
            let by = by.map(part).transpose()?.map(Box::new);
            let variable = self.declare(Variable::new(name, Kind::Of(PgType::Int4)));
            return Ok(Over::Range { variable, bounds, by, down });
        }
        self.at = start;
        let targets = self.targets()?;
        self.expect("in")?;
        Ok(Over::Query(targets, self.query_before("loop")?))
    }

    /// `{EXIT | CONTINUE} [label] [WHEN condition]`
    fn leave(&mut self) -> Result<What, SqlError> {
        let again = self.name()? == "continue";
        let has_label = !self.is_at(&["when"]) && self.peek() != Some(&Token::SemiColon);
        let label = has_label.then(|| self.name()).transpose()?;
        let when = if self.says(&["when"]) { Some(self.expression_before(&[";"])?) } else { None };
        Ok(What::Leave { label, again, when })
    }
}

fn text_of(tokens: &[TokenWithSpan]) -> String {
    let shown = |token: &TokenWithSpan| match &token.token {
        Token::Whitespace(_) => " ".to_owned(),
        other => other.to_string(),
    };
    tokens.iter().map(shown).collect()
}

/// The text before and after a word that stands alone.
fn split_at_word<'t>(text: &'t str, word: &str) -> Option<(&'t str, &'t str)> {
    let at = text.to_ascii_lowercase().find(&format!(" {word} "))?;
    Some((&text[..at], &text[at + word.len() + 2..]))
}
