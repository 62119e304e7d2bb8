//! Parses the SQL statements and expressions inside a routine, and resolves their variables.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{self, Visit, VisitMut};
use datafusion::sql::sqlparser::tokenizer::{Span, Token, TokenWithSpan, Whitespace};
use meridian_sql_parser::inspect::has_subquery;
use meridian_sql_parser::parameters::{parameter_count, placeholder};
use meridian_sql_parser::parse::{expression, parse_part, parse_tokens};
use meridian_sql_parser::statement::definition::Definition;
use meridian_sql_parser::tokens::tokenize;
use meridian_sql_parser::walk::{WalkMut, visit_expressions, visit_relations};
use meridian_sql_parser::{Kind, Statement, build, fold};
use meridian_sql_types::{SqlError, SqlState};

use super::{Reader, is, missing, unsupported};
use crate::bind::Unbound;
use crate::expr::Routine;
use crate::plpgsql::check_statement;
use crate::plpgsql::names::{Names, find};
use crate::plpgsql::program::{Action, Calculation, Expression, Kept, Query, Sql, Use};

impl Reader<'_> {
    /// An SQL statement, perhaps with INTO.
    pub(super) fn statement(&mut self) -> Result<Action, SqlError> {
        let (start, mut into) = (self.at, None);
        let has_own_into = self.is_at(&["create", "alter"]);
        loop {
            let before = self.before(&["into", ";"])?;
            let last = before.iter().rfind(|it| !matches!(it.token, Token::Whitespace(_)));
            let position = self.at;
            if !self.says(&["into"]) {
                break;
            }
            if !has_own_into
                && into.is_none()
                && !last.is_some_and(|it| is(&it.token, "insert") || is(&it.token, "merge"))
            {
                into = Some((position, self.destination()?, self.at));
            }
        }
        let (from, to) = into.as_ref().map_or((start, start), |(from, _, to)| (*from, *to));
        let query = self.query(&[&self.tokens[start..from], &self.tokens[to..self.at]].concat())?;
        if let (Query::Static(sql), None) = (&query, &into) {
            if let ast::Statement::Call(call) = sql.statement.as_ref() {
                return Ok(Action::Call(Box::new(call.clone()), sql.uses.clone()));
            }
            if Unbound::of(&sql.statement).is_some_and(|it| it.is_select()) {
                return Err(SqlError::syntax("query has no destination for result data")
                    .hint("If you want to discard the results of a SELECT, use PERFORM instead."));
            }
        }
        Ok(Action::Sql(query, into.map(|(_, destination, _)| destination)))
    }

    /// A statement of a function in SQL, whose rows are discarded.
    pub(super) fn discarded(&mut self, tokens: &[TokenWithSpan]) -> Result<Action, SqlError> {
        Ok(match self.query(tokens)? {
            Query::Static(sql) => Action::Perform(sql),
            other => Action::Sql(other, None),
        })
    }

    /// Any statement.
    pub(super) fn query(&mut self, tokens: &[TokenWithSpan]) -> Result<Query, SqlError> {
        let statement = parse_tokens(self.text, &self.with_bare_rows(tokens))?
            .ok_or_else(|| missing("a statement"))?;
        check_statement(&statement, self.program.is_read_only)?;
        let ast = statement.ast().map(AsRef::as_ref);
        let is_plain = ast.and_then(Unbound::of).is_some();
        if !is_plain {
            self.require_session();
        }
        match ast {
            Some(ast)
                if is_plain
                    || matches!(ast, ast::Statement::Call(_) | ast::Statement::Explain { .. }) =>
            {
                let mut ast = ast.clone();
                let uses = self.resolve(&mut ast)?;
                Ok(Query::Static(Sql { statement: Arc::new(ast), uses, kept: self.keep() }))
            }
            _ => self.refuse_variables(&statement).map(|()| Query::Utility(statement)),
        }
    }

    /// `(row).*` is `row.*` for a variable. The grammar of SQL has only the latter.
    fn with_bare_rows(&self, tokens: &[TokenWithSpan]) -> Vec<TokenWithSpan> {
        let mut tokens = tokens.to_vec();
        let solid: Vec<_> = (0..tokens.len())
            .filter(|at| !matches!(tokens[*at].token, Token::Whitespace(_)))
            .collect();
        for six in solid.windows(6) {
            let [before, open, name, close, dot, star] =
                [0, 1, 2, 3, 4, 5].map(|at| &tokens[six[at]].token);
            let begins_item =
                matches!(before, Token::Comma | Token::LParen) || is(before, "select");
            if let (Token::LParen, Token::Word(name), Token::RParen, Token::Period, Token::Mul) =
                (open, name, close, dot, star)
                && begins_item
                && find(
                    &self.frames,
                    &self.program.variables,
                    &[fold(&name.to_ident(Span::empty()))],
                )
                .is_some()
            {
                [1, 3]
                    .into_iter()
                    .for_each(|at| tokens[six[at]].token = Token::Whitespace(Whitespace::Space));
            }
        }
        tokens
    }

    /// PostgreSQL substitutes variables in CREATE TABLE AS, unlike in other DDL.
    fn refuse_variables(&mut self, statement: &Statement) -> Result<(), SqlError> {
        if let Kind::Definition(definition) = statement.kind()
            && let Definition::TableAs(new) = definition.as_ref()
            && !self.resolve(&mut new.query.clone())?.is_empty()
        {
            return Err(
                unsupported("a variable in CREATE TABLE AS").hint("Use EXECUTE with format().")
            );
        }
        Ok(())
    }

    /// A statement that can have variables.
    pub(super) fn sql(&mut self, tokens: &[TokenWithSpan]) -> Result<Sql, SqlError> {
        match self.query(tokens)? {
            Query::Static(sql) => Ok(sql),
            _ => Err(SqlError::syntax("a query is expected")),
        }
    }

    /// The query that has these tokens after SELECT.
    pub(super) fn selected(&mut self, tokens: &[TokenWithSpan]) -> Result<Sql, SqlError> {
        let select = tokenize("SELECT ")?.into_iter().filter(|token| token.token != Token::EOF);
        self.sql(&select.chain(tokens.iter().cloned()).collect::<Vec<_>>())
    }

    /// Numbers the next SQL statement.
    fn keep(&mut self) -> Kept {
        self.numbered += 1;
        Kept { number: self.numbered, prepared: None.into() }
    }

    /// The expression before one of `ends`, which is left.
    pub(super) fn expression_before(&mut self, ends: &[&str]) -> Result<Expression, SqlError> {
        let tokens = self.before(ends)?;
        self.expression(tokens)
    }

    /// A list of expressions. The comma must be among `ends`.
    pub(super) fn expressions_before(
        &mut self,
        ends: &[&str],
    ) -> Result<Vec<Expression>, SqlError> {
        let mut all = vec![self.expression_before(ends)?];
        while self.takes(&Token::Comma) {
            all.push(self.expression_before(ends)?);
        }
        Ok(all)
    }

    /// An expression, which may go on like a SELECT with FROM.
    pub(super) fn expression(&mut self, tokens: &[TokenWithSpan]) -> Result<Expression, SqlError> {
        if tokens.iter().all(|token| matches!(token.token, Token::Whitespace(_))) {
            return Err(SqlError::syntax("missing expression"));
        }
        match parse_part(self.text, tokens.to_vec(), expression) {
            Ok(expr) => self.expression_of(expr),
            Err(_) if tokens.iter().any(|it| is(&it.token, "from")) => {
                let Sql { statement, uses, kept } = self.selected(tokens)?;
                Ok(Expression { of: Calculation::Query(statement, kept), uses })
            }
            Err(error) => Err(error),
        }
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
        if placeholder(&expr).is_some() {
            return Ok(Expression { of: Calculation::Variable, uses });
        }
        let text = expr.to_string().into();
        Ok(Expression { of: Calculation::Scalar(Box::new(expr), text, Box::default()), uses })
    }

    /// Puts parameters in place of variables.
    fn resolve<T: Visit + VisitMut>(&mut self, part: &mut T) -> Result<Vec<Use>, SqlError> {
        let program = &mut self.program;
        let _: ControlFlow<()> = visit_relations(part, |name| {
            if !program.relations.contains(name) {
                program.relations.push(name.clone());
            }
            ControlFlow::Continue(())
        });
        program.operations.note(part);
        program.needs_session |= self.scope.needs_session(part);
        program.may_use_any_table |=
            self.scope.routines_in(part).into_iter().any(Routine::is_function);
        let given = parameter_count(part)?;
        if given > self.parameters {
            let message = format!("there is no parameter ${given}");
            return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, message));
        }
        let mut names = Names::new(self.scope, &program.variables, &self.frames, self.conflict);
        match part.walk_mut(&mut names) {
            ControlFlow::Break(error) => Err(error),
            ControlFlow::Continue(()) => Ok(names.uses),
        }
    }
}

/// Whether an expression uses a sequence, which only a statement can do.
fn takes_numbers(expr: &ast::Expr) -> bool {
    let found = visit_expressions(expr, |expr| match expr {
        ast::Expr::Function(call) if call.name.to_string().to_lowercase().ends_with("val") => {
            ControlFlow::Break(())
        }
        _ => ControlFlow::Continue(()),
    });
    found.is_break()
}
