//! Binds the row locks of a query: its FOR clauses, or the target of an UPDATE or DELETE.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use datafusion::arrow::datatypes::FieldRef;
use datafusion::sql::planner::object_name_to_table_reference;
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::{TableInfo, ViewInfo};
use meridian_sql_parser::fold;
use meridian_sql_parser::grammar::lock_clause::{self, name};
use meridian_sql_parser::walk::visit_expressions;
use meridian_sql_types::{SqlError, SqlState};
use meridian_txn::{RowLock, Wait};

use super::row_locks::RowLocks;
use crate::error_mapping::sql_error;
use crate::exec::scan::Modes;
use crate::plan::Scope;
use crate::plan::row_marks::{Clause, IfLocked, Targets};
use crate::rewrite::{alias, factors};

/// The row locks that a query takes.
#[derive(Debug, Default)]
pub(crate) struct Locking {
    /// The keywords of its first FOR clause.
    pub(crate) clause: Option<&'static str>,
    /// For scans that lock all that they read.
    pub(crate) modes: Modes,
    /// Whether a clause applies to a relation whose rows are computed, and cannot be locked.
    pub(crate) has_system_catalog: bool,
    is_nowait: bool,
    skips: bool,
    targets: Option<Targets>,
    /// An error here concerns only the executions that need these plans.
    by_row: Option<Result<Box<RowLocks>, SqlError>>,
}

impl Locking {
    pub(super) fn of_target(table: &TableInfo, mode: RowLock) -> Self {
        let mut locking = Self { targets: Some(Targets::First(mode)), ..Self::default() };
        locking.modes.set(table.id, mode);
        locking
    }

    /// Checks a query's own FOR clauses, and finds their tables.
    pub(super) fn of_clauses(scope: &Scope, query: &ast::Query) -> Result<Self, SqlError> {
        let Some(first) = query.locks.first() else { return Ok(Self::default()) };
        let select = lockable(scope, first, &query.body)?;
        let mut this = Self { clause: Some(name(first)), ..Self::default() };
        let (mut tables, mut targets) = (Vec::new(), BTreeMap::new());
        factors(select).for_each(|factor| named(factor, &mut tables));
        let with_names = query.with.iter().flat_map(|with| &with.cte_tables);
        let with_names: Vec<_> = with_names.map(|it| fold(&it.alias.name)).collect();
        for clause in &query.locks {
            let (mode, if_locked) = meaning(clause);
            this.is_nowait |= if_locked == IfLocked::Fail;
            this.skips |= if_locked == IfLocked::Skip;
            let of = lock_clause::table(clause).into_iter().map(fold).collect::<Vec<_>>().join(".");
            let mut chosen =
                tables.iter().filter(|(alias, _)| of.is_empty() || *alias == of).peekable();
            let is_named = |factor| alias(factor).is_some_and(|it| fold(&it) == of);
            if chosen.peek().is_none() && !of.is_empty() && !factors(select).any(is_named) {
                let message = format!(
                    "relation \"{of}\" in {} clause not found in FROM clause",
                    name(clause)
                );
                return Err(SqlError::new(SqlState::UNDEFINED_TABLE, message));
            }
            for (alias, table) in chosen {
                let reference = object_name_to_table_reference((*table).clone(), true);
                let reference = reference.map_err(|e| sql_error(&e))?;
                if reference.schema().is_none()
                    && with_names.iter().any(|it| it == reference.table())
                {
                    continue;
                }
                if let Some(table) = scope.table_named(&reference) {
                    scope.require(table.id, "w")?;
                    this.modes.set(table.id, mode);
                } else if let Some(view) = scope.view_named(&reference) {
                    scope.require_written(view.id, "w")?;
                    lock_view(&mut this.modes, scope, clause, (&view, mode))?;
                } else {
                    let found = scope.locate(&reference);
                    this.has_system_catalog |=
                        found.is_ok_and(|(schema, _)| schema == "pg_catalog");
                    continue;
                }
                let both = targets.entry(alias.clone()).or_insert((mode, if_locked));
                *both = (both.0.max(mode), both.1.max(if_locked));
            }
        }
        this.targets = (!targets.is_empty()).then_some(Targets::Named(targets));
        Ok(this)
    }

    /// Adds the plans for locking row by row, if any execution may need them.
    pub(super) fn planned(
        self,
        scope: &Scope,
        query: &ast::Query,
        fields: &[Option<FieldRef>],
    ) -> Self {
        let targets =
            self.targets.as_ref().filter(|_| self.skips || scope.resources.has_weak_isolation());
        let bind = |targets| RowLocks::bind(scope, query, fields, targets);
        Self { by_row: targets.map(|it| bind(it).map(Box::new).map_err(|error| error.sql)), ..self }
    }

    /// The plans for locking row by row, which a statement does if it reads a snapshot or skips locked
    /// rows.
    pub(crate) fn by_row(&self, has_snapshot: bool) -> Result<Option<&RowLocks>, SqlError> {
        let plans = self.by_row.as_ref().filter(|_| has_snapshot || self.skips);
        plans.map(|it| it.as_deref().map_err(Clone::clone)).transpose()
    }

    /// How long its scans wait for locks, if the session waits so long.
    pub(crate) fn wait(&self, session: Wait) -> Wait {
        if self.is_nowait { Wait::For(Duration::ZERO) } else { session }
    }
}

fn meaning(clause: &ast::LockClause) -> Clause {
    let mode = match (clause.lock_type, lock_clause::is_weaker(clause)) {
        (ast::LockType::Update, false) => RowLock::Update,
        (ast::LockType::Update, true) => RowLock::NoKeyUpdate,
        (ast::LockType::Share, false) => RowLock::Share,
        (ast::LockType::Share, true) => RowLock::KeyShare,
    };
    let if_locked = match clause.nonblock {
        None => IfLocked::Wait,
        Some(ast::NonBlock::SkipLocked) => IfLocked::Skip,
        Some(ast::NonBlock::Nowait) => IfLocked::Fail,
    };
    (mode, if_locked)
}

/// The SELECT of a query whose rows are rows of its tables.
fn lockable<'q>(
    scope: &Scope,
    clause: &ast::LockClause,
    body: &'q ast::SetExpr,
) -> Result<&'q ast::Select, SqlError> {
    let select = match body {
        ast::SetExpr::Select(select) => select,
        ast::SetExpr::Values(_) => return Err(not_allowed(clause, "VALUES")),
        _ => return Err(not_allowed(clause, "UNION/INTERSECT/EXCEPT")),
    };
    refuse(clause, select)?;
    computed(scope, select).map_or(Ok(select), |what| Err(not_allowed(clause, what)))
}

/// Locks the rows of all tables that a view reads.
fn lock_view(
    modes: &mut Modes,
    scope: &Scope,
    clause: &ast::LockClause,
    (view, mode): (&ViewInfo, RowLock),
) -> Result<(), SqlError> {
    lockable(scope, clause, &scope.snapshot.query(&view.query)?.body)?;
    for source in &view.sources {
        match scope.snapshot.view_by_id(source.relation) {
            Some(view) => lock_view(modes, scope, clause, (view, mode))?,
            None => modes.set(source.relation, mode),
        }
    }
    Ok(())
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
            let mut bodies = vec![&subquery.body];
            while let Some(body) = bodies.pop() {
                match body.as_ref() {
                    ast::SetExpr::Select(select) => {
                        factors(select).for_each(|it| named(it, &mut inner));
                    }
                    ast::SetExpr::Query(query) => bodies.push(&query.body),
                    ast::SetExpr::SetOperation { left, right, .. } => bodies.extend([left, right]),
                    _ => {}
                }
            }
            let alias = alias.as_ref().map_or_default(|alias| fold(&alias.name));
            tables.extend(inner.into_iter().map(|(_, table)| (alias.clone(), table)));
        }
        _ => {}
    }
}
