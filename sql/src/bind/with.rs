//! Binds the parts of a statement that has INSERT, UPDATE or DELETE inside WITH.
//!
//! The parts run one after the other, and later ones read the results of earlier ones from memory. A
//! WITH query that several parts read becomes a part too, so that it is evaluated once.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::arrow::datatypes::FieldRef;
use datafusion::sql::sqlparser::ast;
use meridian_sql_parser::inspect::has_subquery;
use meridian_sql_parser::walk::visit_relations;
use meridian_sql_parser::{build, fold};
use meridian_sql_types::{ColumnDescription, SqlError, SqlState};

use super::binder::Binder;
use super::source::Shape;
use super::unbound::{Clauses, Unbound, Verb};
use super::{Action, BoundKind, Part};
use crate::plan::Scope;
use crate::plan::supplied::{Supplied, WRITTEN};
use crate::rewrite::dialect::in_dependency_order;

pub(super) fn has_writes(with: &ast::With) -> bool {
    with.cte_tables.iter().any(|own| !Unbound::query(&own.query).is_select())
}

fn has_parts(statement: &Unbound<'_>, with: &ast::With) -> bool {
    let reads_again = |it: Clauses<'_>| it.returning.unwrap_or_default().iter().any(has_subquery);
    has_writes(with)
        || statement.clauses().is_ok_and(reads_again)
            && with.cte_tables.iter().any(|own| readers(statement, own) > 1)
}

/// A query that also sees the WITH queries around it.
pub(super) fn below(with: Option<&ast::With>, query: &ast::Query) -> ast::Query {
    let mut query = query.clone();
    if let Some(mut outer) = with.filter(|it| !it.cte_tables.is_empty()).cloned() {
        if let Some(own) = query.with.take() {
            outer.recursive |= own.recursive;
            outer.cte_tables.extend(own.cte_tables);
        }
        query.with = Some(outer);
    }
    query
}

/// How often a piece of syntax names a WITH query.
fn mentions(syntax: &impl ast::Visit, query: &ast::Cte) -> usize {
    let (wanted, mut count) = (fold(&query.alias.name), 0);
    let _: ControlFlow<()> = visit_relations(syntax, |name| {
        count += usize::from(
            matches!(&name.0[..], [only] if only.as_ident().map(fold).as_ref() == Some(&wanted)),
        );
        ControlFlow::Continue(())
    });
    count
}

/// An upper bound for the number of separately planned queries that read a WITH query.
fn readers(statement: &Unbound<'_>, query: &ast::Cte) -> usize {
    let others = statement.with.iter().flat_map(|with| &with.cte_tables);
    let others = others.filter(|other| !std::ptr::eq(*other, query));
    let in_main = match statement.verb {
        Verb::Insert(insert) => mentions(insert, query),
        Verb::Update(update) => mentions(update, query),
        Verb::Delete(delete) => mentions(delete, query),
        Verb::Query(select) => (mentions(&select.body, query)
            + mentions(&select.order_by, query)
            + mentions(&select.limit_clause, query))
        .min(1),
        _ => 0,
    };
    in_main + others.map(|other| mentions(&other.query, query)).sum::<usize>()
}

fn all_of(table: ast::TableWithJoins) -> ast::Query {
    build::select(vec![build::wildcard()], vec![table], None)
}

impl Binder<'_> {
    /// The parts of any statement, in the order in which they run.
    pub(super) fn parts(
        &mut self,
        scope: &Scope,
        statement: &Unbound<'_>,
    ) -> Result<Vec<Part>, SqlError> {
        let Some(with) = statement.with.filter(|with| has_parts(statement, with)) else {
            return Ok(vec![self.part(scope, statement, None)?]);
        };
        let mut with = with.clone();
        if with.recursive {
            in_dependency_order(&mut with.cte_tables)?;
        }
        let statement = &Unbound::new(Some(&with), statement.verb);
        let mut visible = ast::With { cte_tables: Vec::new(), ..with.clone() };
        let (mut scope, mut parts) = (scope.clone(), Vec::new());
        for (place, own) in with.cte_tables.iter().enumerate() {
            let (name, readers, slot) =
                (fold(&own.alias.name), readers(statement, own), WRITTEN + 1 + place);
            if with.cte_tables[..place].iter().any(|other| fold(&other.alias.name) == name) {
                let message = format!("WITH query name \"{name}\" specified more than once");
                return Err(SqlError::new(SqlState::DUPLICATE_ALIAS, message));
            }
            if own.query.with.as_ref().is_some_and(has_writes) {
                let message =
                    "WITH clause containing a data-modifying statement must be at the top level";
                return Err(SqlError::unsupported(message));
            }
            let query = if !Unbound::query(&own.query).is_select() {
                below(Some(&visible), &own.query)
            } else if readers > 1 {
                let itself = Some(ast::With { cte_tables: vec![own.clone()], ..visible.clone() });
                below(
                    Some(&visible),
                    &ast::Query {
                        with: itself,
                        ..all_of(build::relation(build::name([&name]), None))
                    },
                )
            } else {
                visible.cte_tables.push(own.clone());
                continue;
            };
            let part = self.part(&scope, &Unbound::query(&query), Some(slot))?;
            if let Some(result) = part.kind.result().filter(|_| readers > 0) {
                let table = result_table(slot, result.shape(&scope)?);
                let query =
                    Box::new(all_of(scope.supply(&format!("part {slot}"), &name, Arc::new(table))));
                visible.cte_tables.push(ast::Cte { query, ..own.clone() });
            }
            parts.push((part, readers > 0));
        }
        let main =
            Unbound::new(Some(&visible).filter(|it| !it.cte_tables.is_empty()), statement.verb);
        parts.push((self.part(&scope, &main, None)?, true));
        Ok(in_order(parts))
    }
}

pub(super) fn result_table(slot: usize, Shape { columns, schema }: &Shape) -> Supplied {
    let field = |(column, own): (&ColumnDescription, &FieldRef)| {
        Arc::new(column.pg_type.field(&column.name, true).with_data_type(own.data_type().clone()))
    };
    Supplied::new(slot, 0, &columns.iter().zip(schema.fields()).map(field).collect::<Vec<_>>())
}

/// Orders parts, each of which comes with whether its result is read.
///
/// PostgreSQL runs a part that nothing reads after all others. That matters only if two parts can meet
/// in one row; otherwise the written order lets an interleaved parent come first.
fn in_order(parts: Vec<(Part, bool)>) -> Vec<Part> {
    let written = |(part, _): &(Part, bool)| match &part.kind {
        BoundKind::Write(write) => Some((
            write.table.info.id,
            matches!(&write.action, Action::Insert(it) if it.on_conflict.is_none()),
        )),
        BoundKind::Query(_) => None,
    };
    let writes: Vec<_> = parts.iter().map(written).collect();
    let can_meet = |one: usize, other: usize| {
        let both = writes[one].zip(writes[other]).filter(|_| one != other);
        both.is_some_and(|((table, only_adds), other)| table == other.0 && !(only_adds && other.1))
    };
    let (late, early): (Vec<_>, Vec<_>) =
        parts.into_iter().enumerate().partition(|(place, (_, is_read))| {
            !is_read && (0..writes.len()).any(|other| can_meet(*place, other))
        });
    early.into_iter().chain(late.into_iter().rev()).map(|(_, (part, _))| part).collect()
}
