//! SELECT ... FOR UPDATE and FOR SHARE.

use std::borrow::Cow;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use datafusion::physical_plan::ExecutionPlan;
use datafusion::sql::planner::object_name_to_table_reference;
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::ViewInfo;
use meridian_sql_parser::walk::visit_expressions;
use meridian_sql_parser::{fold, parse_query};
use meridian_sql_types::{SqlError, SqlState};
use meridian_truetime::Timestamp;
use meridian_txn::{Mode, Wait};

use super::skip_locked::{self, Skipping};
use crate::context::{Execution, Requests, StatementContext, Survey};
use crate::error_mapping::{QueryError, sql_error};
use crate::exec::scan::{Modes, Reads, ScanContext, Under};
use crate::plan::{Parameters, Scope};
use crate::tablets::Transaction;

/// A query and the locks that it takes on what it reads.
pub(crate) struct Locking<'q> {
    /// Without its FOR clauses.
    pub(crate) query: Cow<'q, ast::Query>,
    modes: Modes,
    wait: Wait,
    /// Where others have locked rows of these tables, they are passed over.
    skipping: Vec<Skipping>,
}

impl<'q> Locking<'q> {
    /// Takes a query's own FOR clauses apart; those of its subqueries stay, and are refused.
    pub(crate) fn of(
        context: &StatementContext,
        scope: &Scope,
        query: &'q ast::Query,
    ) -> Result<Self, SqlError> {
        if let Some(first) = query.locks.first() {
            context.check_may_write(&format!("SELECT {}", name(first)))?;
        }
        Self::in_writer(scope, query, context.lock_wait())
    }

    /// The same in a transaction that may write.
    pub(crate) fn in_writer(
        scope: &Scope,
        query: &'q ast::Query,
        wait: Wait,
    ) -> Result<Self, SqlError> {
        let (clauses, mut query) = (&query.locks, Cow::Borrowed(query));
        if !clauses.is_empty() {
            query.to_mut().locks.clear();
        }
        let mut this = Self { query, modes: Modes::default(), wait, skipping: Vec::new() };
        let Some(first) = clauses.first() else { return Ok(this) };
        let ast::SetExpr::Select(select) = this.query.body.as_ref() else {
            let what = if matches!(*this.query.body, ast::SetExpr::Values(_)) {
                "VALUES"
            } else {
                "UNION/INTERSECT/EXCEPT"
            };
            return Err(not_allowed(first, what));
        };
        refuse(first, select)?;
        if let Some(what) = computed(scope, select) {
            return Err(not_allowed(first, what));
        }
        let mut tables = Vec::new();
        for from in &select.from {
            named(&from.relation, &mut tables);
            from.joins.iter().for_each(|join| named(&join.relation, &mut tables));
        }
        for clause in clauses {
            let mode = match clause.lock_type {
                ast::LockType::Update => Mode::Update,
                ast::LockType::Share => Mode::Shared,
            };
            match clause.nonblock {
                Some(ast::NonBlock::Nowait) => this.wait = Wait::For(Duration::ZERO),
                Some(ast::NonBlock::SkipLocked) | None => {}
            }
            let skips = clause.nonblock == Some(ast::NonBlock::SkipLocked);
            if skips && clauses.len() != 1 {
                let message = "SKIP LOCKED beside another FOR clause is not supported";
                return Err(SqlError::unsupported(message));
            }
            let of = clause.of.as_ref().map(ToString::to_string);
            let of = of.map(|of| of.trim_matches('"').to_lowercase());
            let mut met = false;
            for (alias, table) in &tables {
                if of.as_ref().is_some_and(|of| of != alias) {
                    continue;
                }
                met = true;
                if skips && !always_met(select).contains(alias) {
                    let message = format!("SKIP LOCKED of \"{alias}\" is not supported");
                    return Err(SqlError::unsupported(message)
                        .detail("Every row of the result must have a row of the table itself."));
                }
                let reference = object_name_to_table_reference((*table).clone(), true);
                let reference = reference.map_err(|e| sql_error(&e))?;
                if let Some(table) = scope.table_named(&reference) {
                    scope.require(table.id, "w")?;
                    this.modes.set(table.id, mode);
                    let alias = alias.clone();
                    this.skipping.extend(skips.then_some(Skipping { table, alias, mode }));
                } else if let Some(view) = scope.view_named(&reference) {
                    if skips {
                        return Err(SqlError::unsupported(
                            "SKIP LOCKED of a view is not supported",
                        ));
                    }
                    scope.require_written(view.id, "w")?;
                    lock_view(&mut this.modes, scope, clause, (&view, mode))?;
                }
            }
            if let (Some(of), false) = (of, met) {
                let message = format!(
                    "relation \"{of}\" in {} clause not found in FROM clause",
                    name(clause)
                );
                return Err(SqlError::new(SqlState::UNDEFINED_TABLE, message));
            }
        }
        Ok(this)
    }

    /// The locks that its scans take and how long they wait, unless it skips locked rows.
    pub(crate) fn unless_skipping(&self) -> Option<(Modes, Wait)> {
        self.skipping.is_empty().then(|| (self.modes.clone(), self.wait))
    }

    /// The scope in which its query is planned.
    pub(crate) fn scope(&self, scope: Scope) -> Scope {
        if self.skipping.is_empty() {
            return scope;
        }
        // An index would be locked entry by entry, and those of others waited for.
        scope.reading_as_of(Timestamp::MIN)
    }

    /// What its scans share. Locks the rows of a query that skips locked ones.
    pub(crate) async fn reading(
        self,
        context: &mut StatementContext,
        (execution, requests): (&Execution, &mut Requests),
        scope: &Scope,
        parameters: &Parameters,
        plan: &dyn ExecutionPlan,
    ) -> Result<Arc<ScanContext>, QueryError> {
        if self.skipping.is_empty() {
            return Ok(context.reading(|| Survey::of(plan), self.modes, self.wait).await?);
        }
        // Alone, it holds its locks until its rows are read.
        let txn = context.block_txn().cloned().unwrap_or_else(|| context.begin_alone(None));
        let under = Box::pin(self.under(execution, scope, parameters, &txn));
        Ok(execution.scans(Reads::Under(context.serve(requests, under).await?)))
    }

    /// The same in a given transaction.
    pub(crate) async fn under(
        &self,
        execution: &Execution,
        scope: &Scope,
        parameters: &Parameters,
        txn: &Arc<dyn Transaction>,
    ) -> Result<Under, QueryError> {
        let under = execution.under(txn, self.modes.clone(), self.wait);
        if self.skipping.is_empty() {
            return Ok(under);
        }
        let locked =
            skip_locked::lock(execution, scope, &self.query, parameters, &self.skipping, &under);
        let locked = locked.await?;
        Ok(under.only(locked))
    }
}

/// The tables of which every row of the result has a row, by the names that they go by.
fn always_met(select: &ast::Select) -> Vec<String> {
    let mut all = Vec::new();
    for from in &select.from {
        let mut met = Vec::new();
        let mut meet = |factor| {
            if matches!(factor, &ast::TableFactor::Table { .. }) {
                named(factor, &mut met);
            }
        };
        meet(&from.relation);
        for join in &from.joins {
            match join.join_operator {
                ast::JoinOperator::Join(_)
                | ast::JoinOperator::Inner(_)
                | ast::JoinOperator::CrossJoin(_) => meet(&join.relation),
                ast::JoinOperator::Left(_) | ast::JoinOperator::LeftOuter(_) => {}
                _ => return Vec::new(),
            }
        }
        all.extend(met.into_iter().map(|(name, _)| name));
    }
    all
}

/// Locks the rows of all tables that a view reads.
fn lock_view(
    modes: &mut Modes,
    scope: &Scope,
    clause: &ast::LockClause,
    (view, mode): (&ViewInfo, Mode),
) -> Result<(), SqlError> {
    let ast::SetExpr::Select(select) = *parse_query(&view.query)?.body else {
        return Err(not_allowed(clause, "UNION/INTERSECT/EXCEPT"));
    };
    refuse(clause, &select)?;
    if let Some(what) = computed(scope, &select) {
        return Err(not_allowed(clause, what));
    }
    for source in &view.sources {
        match scope.snapshot.view_by_id(source.relation) {
            Some(view) => lock_view(modes, scope, clause, (view, mode))?,
            None => modes.set(source.relation, mode),
        }
    }
    Ok(())
}

fn name(clause: &ast::LockClause) -> &'static str {
    match clause.lock_type {
        ast::LockType::Update => "FOR UPDATE",
        ast::LockType::Share => "FOR SHARE",
    }
}

fn not_allowed(clause: &ast::LockClause, what: &str) -> SqlError {
    let message = format!("{} is not allowed with {what}", name(clause));
    SqlError::unsupported(message)
}

/// Where rows of the result are not rows of a table, there is nothing to lock.
fn refuse(clause: &ast::LockClause, select: &ast::Select) -> Result<(), SqlError> {
    if select.distinct.is_some() {
        return Err(not_allowed(clause, "DISTINCT clause"));
    }
    let groups = match &select.group_by {
        ast::GroupByExpr::All(_) => true,
        ast::GroupByExpr::Expressions(expressions, _) => !expressions.is_empty(),
    };
    if groups {
        return Err(not_allowed(clause, "GROUP BY clause"));
    }
    if select.having.is_some() {
        return Err(not_allowed(clause, "HAVING clause"));
    }
    Ok(())
}

/// What keeps rows of the result from being rows of a table, among the columns.
fn computed(scope: &Scope, select: &ast::Select) -> Option<&'static str> {
    let mut columns = select.projection.iter().filter_map(|item| match item {
        ast::SelectItem::UnnamedExpr(expr) | ast::SelectItem::ExprWithAlias { expr, .. } => {
            Some(expr)
        }
        _ => None,
    });
    columns.find_map(|column| {
        let mut what = None;
        let looked = visit_expressions(column, |expr| match expr {
            // It has rows of its own.
            ast::Expr::Subquery(_) => ControlFlow::Break(()),
            ast::Expr::Function(call) => {
                let name = call.name.to_string().to_lowercase();
                if call.over.is_some() {
                    what = Some("window functions");
                } else if scope.session.aggregate_functions().contains_key(&name) {
                    what = Some("aggregate functions");
                }
                ControlFlow::Continue(())
            }
            _ => ControlFlow::Continue(()),
        });
        what.filter(|_| looked.is_continue())
    })
}

/// The tables of a FROM item with the names that they go by there.
fn named<'q>(factor: &'q ast::TableFactor, tables: &mut Vec<(String, &'q ast::ObjectName)>) {
    match factor {
        ast::TableFactor::Table { name, alias, .. } => {
            let last = name.0.last().and_then(|part| match part {
                ast::ObjectNamePart::Identifier(ident) => Some(fold(ident)),
                ast::ObjectNamePart::Function(_) => None,
            });
            let alias = alias.as_ref().map(|alias| fold(&alias.name)).or(last);
            tables.push((alias.unwrap_or_default(), name));
        }
        ast::TableFactor::NestedJoin { table_with_joins, .. } => {
            named(&table_with_joins.relation, tables);
            table_with_joins.joins.iter().for_each(|join| named(&join.relation, tables));
        }
        ast::TableFactor::Derived { subquery, alias, .. } => {
            let mut inner = Vec::new();
            if let ast::SetExpr::Select(select) = subquery.body.as_ref() {
                for from in &select.from {
                    named(&from.relation, &mut inner);
                    from.joins.iter().for_each(|join| named(&join.relation, &mut inner));
                }
            }
            let alias = alias.as_ref().map(|alias| fold(&alias.name)).unwrap_or_default();
            tables.extend(inner.into_iter().map(|(_, table)| (alias.clone(), table)));
        }
        _ => {}
    }
}
