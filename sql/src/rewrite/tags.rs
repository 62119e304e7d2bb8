//! Gives different expressions of one SELECT different names.
//!
//! DataFusion identifies aggregates, window calls, set-returning calls and groups by a name that it
//! prints from the expression. That name leaves out casts, parentheses and the bodies of subqueries,
//! so it takes `unnest(a)` and `unnest(a::int[])` for one call. It also merges two equal volatile
//! calls. Such expressions get a tag: an identity function with a constant that tells them apart.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause,
    FunctionArguments, GroupByExpr, Ident, OrderBy, Query, Select, SelectItem, SetExpr, Value,
    Visit, VisitorMut, WindowType,
};
use meridian_sql_parser::column_name::name_of;
use meridian_sql_parser::inspect::visit_own_expressions;
use meridian_sql_parser::walk::{WalkMut, visit_expressions};
use meridian_sql_parser::{build, fold};

use super::Resolver;
use super::output_names::beside;

/// Tags the expressions that DataFusion would confuse, in every SELECT of a query.
pub(super) fn add(resolver: &dyn Resolver, query: &mut Query) {
    let _: ControlFlow<()> = query.walk_mut(&mut Queries { resolver, volatile: 0 });
}

struct Queries<'s> {
    resolver: &'s dyn Resolver,
    /// How many volatile subqueries have been named.
    volatile: usize,
}

impl Queries<'_> {
    fn tag_body(&self, body: &mut SetExpr, order: &mut Option<OrderBy>) {
        let mut open = vec![body];
        while let Some(body) = open.pop() {
            match body {
                SetExpr::Select(select) => self.tag_select(select, order),
                SetExpr::SetOperation { left, right, .. } => open.extend([&mut **left, right]),
                _ => {}
            }
        }
    }

    fn tag_select(&self, select: &mut Select, order: &mut Option<OrderBy>) {
        let groups = match &select.group_by {
            GroupByExpr::Expressions(groups, _) if groups.len() > 1 => groups.clone(),
            _ => Vec::new(),
        };
        let mut calls = Calls {
            resolver: self.resolver,
            groups,
            seen: BTreeMap::new(),
            tagging: false,
            depth: 0,
        };
        for _ in 0..2 {
            let _ = select.distinct.walk_mut(&mut calls);
            let _ = select.projection.walk_mut(&mut calls);
            let _ = select.group_by.walk_mut(&mut calls);
            let _ = select.having.walk_mut(&mut calls);
            let _ = order.walk_mut(&mut calls);
            calls.seen.retain(|_, tags| tags.len() > 1);
            if calls.seen.is_empty() {
                return;
            }
            calls.tagging = true;
        }
    }
}

impl VisitorMut for Queries<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        self.tag_body(&mut query.body, &mut query.order_by);
        ControlFlow::Continue(())
    }

    /// Equal scalar subqueries are computed once, unless their columns have different names.
    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Expr::Subquery(query) = expr
            && is_volatile(self.resolver, query)
            && let SetExpr::Select(select) = query.body.as_mut()
            && let [item] = select.projection.as_mut_slice()
        {
            let (expr, name) = match item {
                SelectItem::UnnamedExpr(expr) => (expr, None),
                SelectItem::ExprWithAlias { expr, alias } => (expr, Some(fold(alias))),
                _ => return ControlFlow::Continue(()),
            };
            let name = name.or_else(|| name_of(expr, 0)).unwrap_or_default();
            let mut alias = beside(&Ident::with_quote('"', name));
            self.volatile += 1;
            alias.value += &self.volatile.to_string();
            *item = SelectItem::ExprWithAlias { expr: build::take(expr), alias };
        }
        ControlFlow::Continue(())
    }
}

/// Visits the clauses of one SELECT twice: to find the expressions that look alike, and to tag them.
struct Calls<'s> {
    resolver: &'s dyn Resolver,
    groups: Vec<Expr>,
    /// The tags of different expressions, by their [`outline`].
    seen: BTreeMap<u64, Vec<u64>>,
    tagging: bool,
    /// How many subqueries deep the visit is.
    depth: usize,
}

impl Calls<'_> {
    fn is_named(&self, expr: &Expr) -> bool {
        let Expr::Function(call) = expr else { return false };
        let name = call.name.to_string().to_lowercase();
        call.over.is_some() || name == "unnest" || self.resolver.is_aggregate(&name)
    }

    /// The tag that an expression needs; none during the first visit.
    fn tag_of(&mut self, expr: &Expr, repeatable: bool) -> Option<u64> {
        let outline = outline(expr);
        let tags = match self.tagging {
            true => self.seen.get_mut(&outline)?,
            false => self.seen.entry(outline).or_default(),
        };
        let mut hasher = DefaultHasher::new();
        (expr, (!repeatable).then_some(tags.len())).hash(&mut hasher);
        let tag = hasher.finish();
        if !tags.contains(&tag) {
            tags.push(tag);
        }
        self.tagging.then_some(tag)
    }
}

impl VisitorMut for Calls<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if self.depth == 0
            && self.is_named(expr)
            && let Some(tag) = self.tag_of(expr, !is_volatile(self.resolver, expr))
            && let Expr::Function(call) = expr
        {
            tag_call(call, tag);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if self.depth == 0
            && matches!(expr, Expr::BinaryOp { .. } | Expr::Function(_) | Expr::Case { .. })
            && self.groups.contains(expr)
            && let Some(tag) = self.tag_of(expr, true)
        {
            *expr = tagged(build::take(expr), tag);
        }
        ControlFlow::Continue(())
    }
}

fn tagged(expr: Expr, tag: u64) -> Expr {
    build::call(SAME, vec![expr, build::string(&format!("{tag:x}"))])
}

/// Tags the first part of a call that is not a literal. With DISTINCT, ORDER BY must repeat it.
fn tag_call(call: &mut Function, tag: u64) {
    let mut parts: Vec<&mut Expr> = Vec::new();
    if let FunctionArguments::List(list) = &mut call.args {
        parts.extend(list.args.iter_mut().filter_map(|argument| match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(argument)) => Some(argument),
            _ => None,
        }));
        for clause in &mut list.clauses {
            if let FunctionArgumentClause::OrderBy(order) = clause {
                parts.extend(order.iter_mut().map(|by| &mut by.expr));
            }
        }
    }
    parts.extend(call.filter.as_deref_mut());
    if let Some(WindowType::WindowSpec(window)) = &mut call.over {
        parts.extend(&mut window.partition_by);
        parts.extend(window.order_by.iter_mut().map(|by| &mut by.expr));
    }
    let first = parts.iter().find(|part| !matches!(part, Expr::Value(_)));
    let Some(first) = first.map(|part| Expr::clone(part)) else { return };
    for part in parts.into_iter().filter(|part| **part == first) {
        *part = tagged(build::take(part), tag);
    }
}

/// A hash that is the same for all expressions that DataFusion may give one name. It covers their
/// columns, literals, operators and functions outside of subqueries, in any order.
fn outline(expr: &Expr) -> u64 {
    let mut sum = 0_u64;
    let _: ControlFlow<()> = visit_own_expressions(expr, |expr| {
        let hasher = &mut DefaultHasher::new();
        match expr {
            Expr::Identifier(name) => Some(fold(name)).hash(hasher),
            Expr::CompoundIdentifier(path) => path.last().map(fold).hash(hasher),
            Expr::Value(literal) if literal.value != Value::Null => literal.value.hash(hasher),
            Expr::TypedString(literal) => literal.value.value.hash(hasher),
            Expr::BinaryOp { op, .. } if !matches!(op, BinaryOperator::Custom(_)) => {
                op.hash(hasher);
            }
            Expr::Function(call) => {
                (call.name.to_string().to_lowercase(), call.filter.is_some()).hash(hasher);
            }
            _ => return ControlFlow::Continue(()),
        }
        sum = sum.wrapping_add(hasher.finish());
        ControlFlow::Continue(())
    });
    sum
}

fn is_volatile(resolver: &dyn Resolver, part: &impl Visit) -> bool {
    let found = visit_expressions(part, |expr| {
        let Expr::Function(call) = expr else { return ControlFlow::Continue(()) };
        let name = call.name.0.last().and_then(|name| name.as_ident()).map(fold);
        match name.is_some_and(|name| resolver.is_volatile(&name)) {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    });
    found.is_break()
}

/// The name of the function that returns its first argument.
pub(crate) const SAME: &str = "meridian_same";
