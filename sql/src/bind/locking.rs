//! SELECT ... FOR UPDATE and FOR SHARE.

use std::borrow::Cow;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::planner::object_name_to_table_reference;
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::{TableInfo, ViewInfo};
use meridian_sql_parser::fold;
use meridian_sql_parser::walk::visit_expressions;
use meridian_sql_types::{SqlError, SqlState};
use meridian_truetime::Timestamp;
use meridian_txn::{Mode, Wait};

use super::binder::Binder;
use super::source::Source;
use crate::error_mapping::sql_error;
use crate::exec::scan::Modes;
use crate::plan::Scope;
use crate::rewrite::rewritten;

/// The locks that a query takes on what it reads.
#[derive(Debug, Default)]
pub(crate) struct Locking {
    /// `FOR UPDATE` or `FOR SHARE`, if the query has such a clause.
    pub(crate) clause: Option<&'static str>,
    pub(crate) modes: Modes,
    is_nowait: bool,
    pub(crate) skips: Option<SkipLocked>,
}

/// What SKIP LOCKED needs to choose its rows.
#[derive(Debug)]
pub(crate) struct SkipLocked {
    pub(crate) tables: Vec<Skipping>,
    /// The query without its limit, and with the keys of those tables behind its columns.
    pub(crate) candidates: Source,
    /// The query before the optimizer hides its limit in other nodes.
    pub(crate) unoptimized: LogicalPlan,
}

/// A table whose locked rows are skipped.
#[derive(Clone, Debug)]
pub(crate) struct Skipping {
    pub(crate) table: Arc<TableInfo>,
    /// The name that it goes by in the query.
    pub(crate) alias: String,
    pub(crate) mode: Mode,
}

impl Locking {
    /// Binds a query's own FOR clauses. Planning refuses those of its subqueries.
    pub(super) fn bind(
        binder: &mut Binder<'_>,
        scope: &Scope,
        query: &ast::Query,
    ) -> Result<Self, SqlError> {
        let (mut locking, tables) = Self::of_clauses(scope, query)?;
        if !tables.is_empty() {
            let scope = without_indexes(scope);
            let unoptimized = scope.plan_query(rewritten(query)?, &binder.fields())?;
            let scope =
                tables.iter().fold(scope, |scope, of| scope.with_key(&of.table).into_owned());
            let candidates = binder.source(&scope, &with_keys(query, &tables)?)?;
            locking.skips = Some(SkipLocked { tables, candidates, unoptimized });
        }
        Ok(locking)
    }

    /// Also returns the tables whose locked rows are skipped.
    fn of_clauses(scope: &Scope, query: &ast::Query) -> Result<(Self, Vec<Skipping>), SqlError> {
        let (clauses, mut skipping) = (&query.locks, Vec::new());
        let mut this = Self { clause: clauses.first().map(name), ..Self::default() };
        let Some(first) = clauses.first() else { return Ok((this, skipping)) };
        let ast::SetExpr::Select(select) = query.body.as_ref() else {
            let what = if matches!(*query.body, ast::SetExpr::Values(_)) {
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
            this.is_nowait |= clause.nonblock == Some(ast::NonBlock::Nowait);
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
                    skipping.extend(skips.then_some(Skipping { table, alias, mode }));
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
        Ok((this, skipping))
    }

    /// How long its scans wait for locks, if the session waits so long.
    pub(crate) fn wait(&self, session: Wait) -> Wait {
        if self.is_nowait { Wait::For(Duration::ZERO) } else { session }
    }

    /// The scope in which its query is planned and run.
    pub(crate) fn scope<'s>(&self, scope: &'s Scope) -> Cow<'s, Scope> {
        if self.skips.is_some() { Cow::Owned(without_indexes(scope)) } else { Cow::Borrowed(scope) }
    }
}

/// An index would be locked entry by entry, and SKIP LOCKED would wait for those of others.
fn without_indexes(scope: &Scope) -> Scope {
    scope.clone().reading_as_of(Timestamp::MIN)
}

/// The query with the columns of the tables' keys behind its own, and no limit.
fn with_keys(query: &ast::Query, skipping: &[Skipping]) -> Result<ast::Query, SqlError> {
    let mut query = query.clone();
    query.limit_clause = None;
    query.fetch = None;
    let ast::SetExpr::Select(select) = query.body.as_mut() else {
        return Err(SqlError::internal("rows of something else are locked"));
    };
    let columns = skipping.iter().flat_map(|of| of.table.key_columns().map(|c| (&of.alias, c)));
    for (place, (alias, column)) in columns.enumerate() {
        let name = [alias, &column.name].map(|name| ast::Ident::with_quote('"', name));
        select.projection.push(ast::SelectItem::ExprWithAlias {
            expr: ast::Expr::CompoundIdentifier(name.into()),
            alias: ast::Ident::with_quote('"', format!("?key{place}")),
        });
    }
    Ok(query)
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
    let ast::SetExpr::Select(select) = *scope.snapshot.query(&view.query)?.body else {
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
