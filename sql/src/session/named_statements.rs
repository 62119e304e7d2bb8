//! Named prepared statements, of the wire protocol and of PREPARE.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::sql::sqlparser::ast;
use meridian_sql_parser::{Statement, fold};
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::Session;
use crate::bind::Unbound;
use crate::context::Series;
use crate::outcome::Outcome;
use crate::plan::{Parameters, domains};
use crate::prepared::Prepared;
use crate::query;
use crate::system::pg_catalog::NamedStatement;

/// How many a session may keep.
const MOST: usize = 10_000;

impl Session {
    /// Keeps a statement under a name; the empty name's is replaced.
    ///
    /// # Errors
    /// `42P05` if the name is taken, `54000` if there are too many.
    pub fn keep(&mut self, name: String, statement: Prepared) -> Result<(), SqlError> {
        if !name.is_empty() && self.kept.contains_key(&name) {
            let message = format!("prepared statement \"{name}\" already exists");
            return Err(SqlError::new(SqlState::DUPLICATE_PREPARED_STATEMENT, message));
        }
        if self.kept.len() >= MOST {
            let message = format!("a session can keep at most {MOST} prepared statements");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                .hint("Close those that are no longer needed."));
        }
        if !name.is_empty() {
            let written =
                statement.inner.original.as_ref().map_or(statement.statement(), |it| &it.statement);
            let listed = NamedStatement {
                text: statement.inner.client_text.clone().unwrap_or_else(|| written.shared_sql()),
                prepared_at: self.context.tablets().now().middle(),
                parameters: statement.parameters().to_vec(),
                from_sql: false,
            };
            self.context.statements.all().insert(name.clone(), listed);
        }
        self.kept.insert(name, statement);
        Ok(())
    }

    /// The statement of that name.
    ///
    /// # Errors
    /// `26000` if there is none.
    pub fn kept(&self, name: &str) -> Result<&Prepared, SqlError> {
        self.kept.get(name).ok_or_else(|| {
            let message = if name.is_empty() {
                "unnamed prepared statement does not exist".to_owned()
            } else {
                format!("prepared statement \"{name}\" does not exist")
            };
            SqlError::new(SqlState::INVALID_SQL_STATEMENT_NAME, message)
        })
    }

    /// Forgets the statement of that name, if there is one.
    pub fn forget(&mut self, name: &str) {
        self.kept.remove(name);
        self.context.statements.all().remove(name);
    }

    pub(super) fn forget_all(&mut self) {
        self.kept.clear();
        self.context.statements.all().clear();
    }

    /// The statement that an EXECUTE runs, and the values of its parameters.
    async fn bound(
        &mut self,
        execute: &ast::Statement,
    ) -> Result<(Prepared, Vec<ScalarValue>), SqlError> {
        let name = executed(execute)?;
        let prepared = self.kept(&name)?.clone();
        let ast::Statement::Execute { parameters, .. } = execute else {
            return Err(SqlError::internal("not an EXECUTE"));
        };
        let types = prepared.parameters();
        if types.len() != parameters.len() {
            let message = format!("wrong number of parameters for prepared statement \"{name}\"");
            let (expected, got) = (types.len(), parameters.len());
            return Err(SqlError::syntax(message)
                .detail(format!("Expected {expected} parameters but got {got}.")));
        }
        let (none, mut values) = (Parameters::default(), Vec::new());
        for (place, (expr, pg_type)) in parameters.iter().zip(types).enumerate() {
            let pg_type = self.context.catalog().current_type(*pg_type);
            let value = query::evaluate(&mut self.context, expr, &none, pg_type).await?;
            if let Some(domain) = prepared.inner.domains.get(&place) {
                domains::check(&self.context.scope(), *domain, &value)?;
            }
            values.push(value);
        }
        Ok((prepared, values))
    }

    /// For EXPLAIN EXECUTE, the EXPLAIN of the prepared statement itself, and its parameters.
    pub(super) async fn explained_execute(
        &mut self,
        explain: &ast::Statement,
    ) -> Result<Option<(Box<ast::Statement>, Parameters)>, SqlError> {
        let ast::Statement::Explain { statement, .. } = explain else { return Ok(None) };
        if !matches!(**statement, ast::Statement::Execute { .. }) {
            return Ok(None);
        }
        let (prepared, values) = Box::pin(self.bound(statement)).await?;
        let own = prepared.statement().ast();
        let own = own.ok_or_else(|| SqlError::unsupported("this statement cannot be explained"))?;
        let mut explain = Box::new(explain.clone());
        if let ast::Statement::Explain { statement, .. } = explain.as_mut() {
            (**statement).clone_from(own);
        }
        Ok(Some((explain, prepared.arguments(values))))
    }

    /// PREPARE, EXECUTE and DEALLOCATE.
    pub(super) async fn run_kept(
        &mut self,
        client_text: Option<Arc<str>>,
        statement: &ast::Statement,
        series: Series,
    ) -> Result<Outcome, SqlError> {
        let done = |tag: &str| Ok(Outcome::Done { tag: tag.to_owned() });
        match statement {
            ast::Statement::Prepare { name, data_types, statement } => {
                if Unbound::of(statement).is_none() {
                    let what = statement.to_string();
                    let word = what.split_whitespace().next().unwrap_or_default();
                    return Err(SqlError::syntax(format!("syntax error at or near \"{word}\""))
                        .detail("Only SELECT, INSERT, UPDATE, DELETE and VALUES are prepared."));
                }
                // A parameter has no length or precision.
                let scope = self.context.scope();
                let types = data_types
                    .iter()
                    .map(|it| scope.type_named(it).map(PgType::without_modifier).map(Some));
                let types = types.collect::<Result<Vec<_>, _>>()?;
                let statement = Statement::of(Arc::new(ast::Statement::clone(statement)));
                let domain = |(place, declared)| {
                    let own = scope.user_type(declared).filter(|own| own.domain().is_some())?;
                    Some((place, own.oid()))
                };
                let domains = data_types.iter().enumerate().filter_map(domain).collect();
                let mut prepared = self.prepare_untimed(&statement, &types, true).await?;
                let inner = Arc::make_mut(&mut prepared.inner);
                (inner.domains, inner.client_text) = (domains, client_text);
                self.context.confirm_catalog().await?;
                self.keep(fold(name), prepared)?;
                self.context.statements.all().entry(fold(name)).and_modify(|it| it.from_sql = true);
                done("PREPARE")
            }
            ast::Statement::Execute { .. } => {
                let (prepared, values) = Box::pin(self.bound(statement)).await?;
                self.execute_untimed(&prepared, values, series, None).await?.into_outcome()
            }
            ast::Statement::Deallocate { name, .. } => {
                if name.quote_style.is_none() && name.value.eq_ignore_ascii_case("all") {
                    self.forget_all();
                    return done("DEALLOCATE ALL");
                }
                let name = fold(name);
                self.kept(&name)?;
                self.forget(&name);
                done("DEALLOCATE")
            }
            _ => Err(SqlError::internal("not about a prepared statement")),
        }
    }
}

/// The name of the statement that an EXECUTE runs.
pub(super) fn executed(statement: &ast::Statement) -> Result<String, SqlError> {
    let ast::Statement::Execute { name: Some(name), immediate, into, using, .. } = statement else {
        return Err(SqlError::syntax("EXECUTE needs the name of a prepared statement"));
    };
    if *immediate || !into.is_empty() || !using.is_empty() {
        return Err(SqlError::unsupported("this EXECUTE is not supported"));
    }
    match name.0.as_slice() {
        [ast::ObjectNamePart::Identifier(name)] => Ok(fold(name)),
        _ => Err(SqlError::syntax("EXECUTE needs the name of a prepared statement")),
    }
}
