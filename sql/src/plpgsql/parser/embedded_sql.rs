//! Parses the SQL statements and expressions inside a procedure, and resolves their variables.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{self, Visit, VisitMut};
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use meridian_sql_parser::inspect::has_subquery;
use meridian_sql_parser::parameters::parameter_count;
use meridian_sql_parser::parse::{expression, parse_part, parse_tokens};
use meridian_sql_parser::walk::{WalkMut, visit_relations};
use meridian_sql_parser::{build, fold};
use meridian_sql_types::{SqlError, SqlState};

use super::{Reader, is, missing, near, takes_numbers, unsupported};
use crate::bind::Unbound;
use crate::expr::Routine;
use crate::plpgsql::names::Names;
use crate::plpgsql::program::{Calculation, Expression, Kept, Sql, Use, What};

impl Reader<'_> {
    /// A statement, perhaps with INTO.
    pub(super) fn statement(&mut self, tokens: &[TokenWithSpan]) -> Result<What, SqlError> {
        let (mut kept, mut into, mut depth) = (Vec::new(), None, 0_usize);
        let mut before = None;
        let mut place = 0;
        while let Some(token) = tokens.get(place) {
            place += 1;
            match &token.token {
                Token::LParen => depth += 1,
                Token::RParen => depth = depth.saturating_sub(1),
                word if depth == 0
                    && into.is_none()
                    && is(word, "into")
                    && !before
                        .is_some_and(|before| is(before, "insert") || is(before, "merge")) =>
                {
                    let (targets, next) = self.targets(tokens, place)?;
                    into = Some(targets);
                    place = next;
                    continue;
                }
                _ => {}
            }
            if !matches!(token.token, Token::Whitespace(_)) {
                before = Some(&token.token);
            }
            kept.push(token.clone());
        }
        let sql = self.sql(&kept)?;
        let answers = Unbound::of(&sql.statement).is_some_and(|it| it.is_select());
        if answers && into.is_none() {
            return Err(SqlError::syntax("query has no destination for result data")
                .hint("If you want to discard the results of a SELECT, use PERFORM instead."));
        }
        Ok(What::Sql(sql, into))
    }

    /// What stands behind INTO, and what comes after it.
    pub(super) fn targets(
        &self,
        tokens: &[TokenWithSpan],
        from: usize,
    ) -> Result<((Vec<usize>, bool), usize), SqlError> {
        let solid = tokens.iter().enumerate().skip(from);
        let mut solid = solid.filter(|(_, t)| !matches!(t.token, Token::Whitespace(_))).peekable();
        let strict = solid.next_if(|(_, token)| is(&token.token, "strict")).is_some();
        let (mut targets, mut end) = (Vec::new(), from);
        loop {
            let Some((place, token)) = solid.next() else { return Err(missing("a variable")) };
            let Token::Word(word) = &token.token else { return Err(near(&token.token)) };
            let name = ast::Ident { quote_style: word.quote_style, ..ast::Ident::new(&word.value) };
            targets.push(self.target(&fold(&name))?);
            end = end.max(place + 1);
            if solid.next_if(|(_, token)| token.token == Token::Comma).is_none() {
                return Ok(((targets, strict), end));
            }
        }
    }

    /// A query, or a statement that writes.
    pub(super) fn sql(&mut self, tokens: &[TokenWithSpan]) -> Result<Sql, SqlError> {
        let statement = parse_tokens(self.text, tokens)?.ok_or_else(|| missing("a statement"))?;
        if statement.as_of().is_some() {
            return Err(unsupported("AS OF SYSTEM TIME"));
        }
        let ast = statement.ast().filter(|ast| Unbound::of(ast).is_some());
        let Some(ast) = ast else {
            let word: String = statement.sql().split_whitespace().take(1).collect();
            return Err(unsupported(&word.to_uppercase()));
        };
        let mut ast = ast::Statement::clone(ast);
        if Unbound::of(&ast).is_some_and(|it| it.writes())
            && self.function.is_some_and(|own| own.traits.volatility != 'v')
        {
            return Err(SqlError::unsupported(
                "a statement that writes is not allowed in a non-volatile function",
            ));
        }
        let uses = self.resolve(&mut ast)?;
        Ok(Sql { statement: Arc::new(ast), uses, kept: self.keep() })
    }

    /// For the next SQL statement.
    pub(super) fn keep(&mut self) -> Kept {
        self.numbered += 1;
        Kept { number: self.numbered, prepared: None.into() }
    }

    pub(super) fn expression(&mut self, tokens: &[TokenWithSpan]) -> Result<Expression, SqlError> {
        if tokens.iter().all(|token| matches!(token.token, Token::Whitespace(_))) {
            return Err(SqlError::syntax("missing expression"));
        }
        let expr = parse_part(self.text, tokens.to_vec(), expression)?;
        self.expression_of(expr)
    }

    pub(super) fn expression_of(&mut self, mut expr: ast::Expr) -> Result<Expression, SqlError> {
        if has_subquery(&expr) || takes_numbers(&expr) || !self.scope.routines_in(&expr).is_empty()
        {
            let query = build::select(vec![ast::SelectItem::UnnamedExpr(expr)], Vec::new(), None);
            let mut statement = ast::Statement::Query(Box::new(query));
            let uses = self.resolve(&mut statement)?;
            let of = Calculation::Query(Arc::new(statement), self.keep());
            return Ok(Expression { of, uses });
        }
        let uses = self.resolve(&mut expr)?;
        let text = expr.to_string().into();
        Ok(Expression { of: Calculation::Alone(Box::new(expr), text, Box::default()), uses })
    }

    /// Puts parameters in place of variables.
    pub(super) fn resolve<T: Visit + VisitMut>(
        &mut self,
        part: &mut T,
    ) -> Result<Vec<Use>, SqlError> {
        let _: ControlFlow<()> = visit_relations(part, |name| {
            if !self.relations.contains(name) {
                self.relations.push(name.clone());
            }
            ControlFlow::Continue(())
        });
        self.operations.note(part);
        self.needs_session |= self.scope.needs_session(part);
        self.calls_functions |= self.scope.routines_in(part).into_iter().any(Routine::is_function);
        let given = parameter_count(part)?;
        if given > self.arguments {
            let message = format!("there is no parameter ${given}");
            return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, message));
        }
        let mut names = Names::new(self.scope, self.procedure, &self.variables, &self.frames);
        names.columns_win = self.function.is_some_and(|own| own.traits.is_sql);
        match part.walk_mut(&mut names) {
            ControlFlow::Break(error) => Err(error),
            ControlFlow::Continue(()) => Ok(names.uses),
        }
    }
}
