//! Binds the subqueries and WITH queries that lock rows.
//!
//! Each runs once, to its end, before the query or write around it, which reads the result from
//! memory. One that refers to an outer query stays in place, where planning refuses it.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use meridian_sql_parser::build;
use meridian_sql_parser::walk::{Walk, WalkMut};
use meridian_sql_types::{ColumnDescription, SqlError, SqlState};

use super::Part;
use super::binder::Binder;
use super::source::{Shape, Source};
use super::unbound::{Unbound, Verb};
use super::with::{below, result_table};
use crate::plan::Scope;
use crate::plan::supplied::SUBQUERIES;
use crate::rewrite::dialect::in_dependency_order;

/// The number of queries with a FOR clause in a piece of syntax.
fn locking_queries(syntax: &impl ast::Visit) -> usize {
    struct Count(usize);
    impl ast::Visitor for Count {
        type Break = ();
        fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
            self.0 += usize::from(!query.locks.is_empty());
            ControlFlow::Continue(())
        }
    }
    let mut count = Count(0);
    let _ = syntax.walk(&mut count);
    count.0
}

impl Binder<'_> {
    /// Binds a query or a write whose WITH only reads.
    pub(super) fn part(
        &mut self,
        scope: &Scope,
        part: &Unbound<'_>,
        slot: Option<usize>,
    ) -> Result<Part, SqlError> {
        let in_body = match part.verb {
            Verb::Query(query) => locking_queries(query) - usize::from(!query.locks.is_empty()),
            Verb::Insert(insert) => locking_queries(insert),
            Verb::Update(update) => locking_queries(update),
            Verb::Delete(delete) => locking_queries(delete),
            _ => 0,
        };
        if in_body + part.with.map_or(0, locking_queries) == 0 {
            return Ok(Part { kind: self.kind(scope, part)?, slot, subqueries: Vec::new() });
        }
        self.slots_read.clear();
        let (visible, enclosing, found) = Default::default();
        let mut extractor =
            Extractor { binder: self, scope: scope.clone(), visible, enclosing, found };
        let (mut with, mut query, mut insert, mut update, mut delete);
        with = part.with.cloned();
        extractor.enter(&mut with)?;
        let verb = match part.verb {
            Verb::Query(own) => {
                query = ast::Query { with: None, locks: Vec::new(), ..own.clone() };
                extractor.walk(&mut query)?;
                query.locks.clone_from(&own.locks);
                Verb::Query(&query)
            }
            Verb::Insert(own) => {
                insert = own.clone();
                let locks = insert.source.as_mut().map(|it| std::mem::take(&mut it.locks));
                extractor.walk(&mut insert)?;
                insert
                    .source
                    .iter_mut()
                    .zip(locks)
                    .for_each(|(source, locks)| source.locks = locks);
                Verb::Insert(&insert)
            }
            Verb::Update(own) => {
                update = own.clone();
                extractor.walk(&mut update).map(|()| Verb::Update(&update))?
            }
            Verb::Delete(own) => {
                delete = own.clone();
                extractor.walk(&mut delete).map(|()| Verb::Delete(&delete))?
            }
            other => other,
        };
        let Extractor { scope, found: mut subqueries, .. } = extractor;
        let kind = self.kind(&scope, &Unbound::new(with.as_ref(), verb))?;
        // A WITH query that nothing reads does not run.
        subqueries.retain(|(slot, _)| self.slots_read.contains(slot));
        Ok(Part { kind, slot, subqueries })
    }
}

/// Replaces each subquery that locks rows with a read of its result.
struct Extractor<'e, 'b> {
    binder: &'e mut Binder<'b>,
    scope: Scope,
    /// The WITH queries that the current place can name.
    visible: Option<ast::With>,
    /// For each query around that place, its own WITH, and what was visible outside of it.
    enclosing: Vec<[Option<ast::With>; 2]>,
    found: Vec<(usize, Source)>,
}

impl Extractor<'_, '_> {
    fn walk(&mut self, syntax: &mut impl ast::VisitMut) -> Result<(), SqlError> {
        syntax.walk_mut(self).break_value().map_or(Ok(()), Err)
    }

    /// Visits the queries of a WITH, and makes each visible to the following ones.
    fn enter(&mut self, with: &mut Option<ast::With>) -> Result<(), SqlError> {
        let Some(with) = with else { return Ok(()) };
        if with.recursive {
            in_dependency_order(&mut with.cte_tables)?;
        }
        let empty = ast::With { cte_tables: Vec::new(), ..with.clone() };
        for own in &mut with.cte_tables {
            self.walk(&mut own.query)?;
            let visible = self.visible.get_or_insert_with(|| empty.clone());
            visible.recursive |= empty.recursive;
            visible.cte_tables.push(own.clone());
        }
        Ok(())
    }

    fn extract(&mut self, query: &mut ast::Query) -> Result<(), SqlError> {
        let source = match self.binder.source(&self.scope, &below(self.visible.as_ref(), query)) {
            Err(error)
                if matches!(
                    error.sqlstate,
                    SqlState::UNDEFINED_COLUMN | SqlState::UNDEFINED_TABLE
                ) =>
            {
                return Ok(());
            }
            source => source?,
        };
        let (slot, shape) = (SUBQUERIES + self.found.len(), source.shape(&self.scope)?);
        // The columns are numbered, because their names may repeat.
        let column = |(position, own): (usize, &ColumnDescription)| {
            let number = format!("\u{1}{position}");
            let (expr, alias) =
                (ast::Expr::Identifier(build::quoted(&number)), build::quoted(&own.name));
            (
                ColumnDescription::new(&number, own.pg_type),
                ast::SelectItem::ExprWithAlias { expr, alias },
            )
        };
        let (columns, items): (Vec<_>, _) = shape.columns.iter().enumerate().map(column).unzip();
        let table = result_table(slot, &Shape { columns: columns.into(), ..shape.clone() });
        let name = format!("locked {}", self.found.len() + 1);
        *query = build::select(items, vec![self.scope.supply(&name, &name, Arc::new(table))], None);
        self.found.push((slot, source));
        Ok(())
    }
}

impl ast::VisitorMut for Extractor<'_, '_> {
    type Break = SqlError;

    fn pre_visit_query(&mut self, query: &mut ast::Query) -> ControlFlow<SqlError> {
        let (mut with, outer) = (query.with.take(), self.visible.clone());
        let entered = self.enter(&mut with);
        self.enclosing.push([with, outer]);
        entered.map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }

    fn post_visit_query(&mut self, query: &mut ast::Query) -> ControlFlow<SqlError> {
        [query.with, self.visible] = self.enclosing.pop().unwrap_or_default();
        let extracted = if query.locks.is_empty() { Ok(()) } else { self.extract(query) };
        extracted.map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }
}
