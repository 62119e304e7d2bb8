//! Tests for the shape of a parsed statement.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast;

use crate::fold;
use crate::walk::Walk;

/// Whether there is a subquery in it.
pub fn has_subquery<T: ast::Visit>(part: &T) -> bool {
    struct Subqueries;
    impl ast::Visitor for Subqueries {
        type Break = ();
        fn pre_visit_query(&mut self, _: &ast::Query) -> ControlFlow<()> {
            ControlFlow::Break(())
        }
    }
    part.walk(&mut Subqueries).is_break()
}

/// Visits the expressions of `part`, outermost first, except for those inside its subqueries.
pub fn visit_own_expressions<B>(
    part: &impl ast::Visit,
    visit: impl FnMut(&ast::Expr) -> ControlFlow<B>,
) -> ControlFlow<B> {
    struct Own<F> {
        depth: usize,
        visit: F,
    }
    impl<B, F: FnMut(&ast::Expr) -> ControlFlow<B>> ast::Visitor for Own<F> {
        type Break = B;

        fn pre_visit_query(&mut self, _: &ast::Query) -> ControlFlow<B> {
            self.depth += 1;
            ControlFlow::Continue(())
        }

        fn post_visit_query(&mut self, _: &ast::Query) -> ControlFlow<B> {
            self.depth -= 1;
            ControlFlow::Continue(())
        }

        fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<B> {
            if self.depth == 0 { (self.visit)(expr) } else { ControlFlow::Continue(()) }
        }
    }
    part.walk(&mut Own { depth: 0, visit })
}

/// Whether the statement is nothing but a select list.
#[must_use]
pub fn is_bare(query: &ast::Query, select: &ast::Select) -> bool {
    is_basic(query, select) && select.from.is_empty() && select.selection.is_none()
}

/// Whether the statement is nothing but a select list, FROM and WHERE.
#[must_use]
pub fn is_basic(query: &ast::Query, select: &ast::Select) -> bool {
    let groups = match &select.group_by {
        ast::GroupByExpr::All(_) => false,
        ast::GroupByExpr::Expressions(expressions, modifiers) => {
            expressions.is_empty() && modifiers.is_empty()
        }
    };
    query.with.is_none()
        && query.order_by.is_none()
        && query.limit_clause.is_none()
        && query.fetch.is_none()
        && query.locks.is_empty()
        && query.pipe_operators.is_empty()
        && select.distinct.is_none()
        && select.top.is_none()
        && select.exclude.is_none()
        && select.into.is_none()
        && select.lateral_views.is_empty()
        && select.prewhere.is_none()
        && select.connect_by.is_empty()
        && select.cluster_by.is_empty()
        && select.distribute_by.is_empty()
        && select.sort_by.is_empty()
        && select.having.is_none()
        && select.qualify.is_none()
        && groups
}

/// Whether the call has arguments and nothing else.
#[must_use]
pub fn is_plain(function: &ast::Function, list: &ast::FunctionArgumentList) -> bool {
    matches!(function.parameters, ast::FunctionArguments::None)
        && function.filter.is_none()
        && function.null_treatment.is_none()
        && function.over.is_none()
        && function.within_group.is_empty()
        && list.duplicate_treatment.is_none()
        && list.clauses.is_empty()
}

/// The names of all WITH queries in a query.
#[must_use]
pub fn names_of_with(query: &ast::Query) -> BTreeSet<String> {
    struct With(BTreeSet<String>);
    impl ast::Visitor for With {
        type Break = ();
        fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
            let tables = query.with.iter().flat_map(|with| &with.cte_tables);
            self.0.extend(tables.map(|table| fold(&table.alias.name)));
            ControlFlow::Continue(())
        }
    }
    let mut with = With(BTreeSet::new());
    let _: ControlFlow<()> = query.walk(&mut with);
    with.0
}

/// The name of each function that a piece of syntax calls, in an expression or in FROM.
pub fn called_functions(syntax: &impl ast::Visit) -> Vec<ast::ObjectName> {
    struct Calls(Vec<ast::ObjectName>);
    impl ast::Visitor for Calls {
        type Break = ();

        fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<()> {
            if let ast::Expr::Function(call) = expr {
                self.0.push(call.name.clone());
            }
            ControlFlow::Continue(())
        }

        fn pre_visit_table_factor(&mut self, factor: &ast::TableFactor) -> ControlFlow<()> {
            use ast::TableFactor::{Function, Table};
            if let Table { name, args: Some(_), .. } | Function { name, .. } = factor {
                self.0.push(name.clone());
            }
            ControlFlow::Continue(())
        }
    }
    let mut calls = Calls(Vec::new());
    let _ = syntax.walk(&mut calls);
    calls.0
}
