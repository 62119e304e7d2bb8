//! Walks syntax trees with sqlparser's visitors, behind a `dyn` pointer.
//!
//! sqlparser's traversal is generic over the visitor, so each visitor or closure would compile its own
//! copy of about a thousand functions. These adapters share one copy; clippy refuses the direct calls.
#![expect(clippy::disallowed_methods, reason = "these are the adapters")]

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, GroupByExpr, Ident, ObjectName, OrderBy, OrderByExpr, Query, Select, Statement,
    TableFactor, ValueWithSpan, Visit, VisitMut, Visitor, VisitorMut,
};

/// Forwards to any visitor whose result has been set aside.
struct Erased<'v, V: ?Sized>(&'v mut V);

/// Forwards to a visitor, and sets its result aside.
struct Keeping<'v, V, B>(&'v mut V, ControlFlow<B>);

/// Implements a visitor trait for both adapters. The list must have all of the trait's methods.
macro_rules! forward {
    ($visitor:ident $($mutable:ident)?) => {
        forward! {
            $visitor:
            pre_visit_query post_visit_query (&$($mutable)? Query)
            pre_visit_select post_visit_select (&$($mutable)? Select)
            pre_visit_relation post_visit_relation (&$($mutable)? ObjectName)
            pre_visit_table_factor post_visit_table_factor (&$($mutable)? TableFactor)
            pre_visit_expr post_visit_expr (&$($mutable)? Expr)
            pre_visit_statement post_visit_statement (&$($mutable)? Statement)
            pre_visit_value post_visit_value (&$($mutable)? ValueWithSpan)
            pre_visit_ident post_visit_ident (&$($mutable)? Ident)
            pre_visit_order_by post_visit_order_by (&$($mutable)? OrderBy)
            pre_visit_order_by_expr post_visit_order_by_expr (&$($mutable)? OrderByExpr)
            pre_visit_group_by post_visit_group_by (&$($mutable)? GroupByExpr)
        }
    };
    ($visitor:ident: $($($method:ident)+ ($node:ty))+) => {
        #[warn(clippy::missing_trait_methods)]
        impl<V: $visitor<Break = ()> + ?Sized> $visitor for Erased<'_, V> {
            type Break = ();
            $($(fn $method(&mut self, node: $node) -> ControlFlow<()> {
                self.0.$method(node)
            })+)+
        }

        impl<V: $visitor> $visitor for Keeping<'_, V, V::Break> {
            type Break = ();
            $($(fn $method(&mut self, node: $node) -> ControlFlow<()> {
                self.1 = self.0.$method(node);
                if self.1.is_break() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })+)+
        }
    };
}

forward!(Visitor);
forward!(VisitorMut mut);

/// Syntax that a [`Visitor`] can walk.
pub trait Walk: Visit {
    /// Like [`Visit::visit`].
    fn walk<V: Visitor>(&self, visitor: &mut V) -> ControlFlow<V::Break> {
        let mut keeping = Keeping(visitor, ControlFlow::Continue(()));
        let _ = self.visit(&mut Erased::<dyn Visitor<Break = ()>>(&mut keeping));
        keeping.1
    }
}

impl<T: Visit> Walk for T {}

/// Syntax that a [`VisitorMut`] can walk.
pub trait WalkMut: VisitMut {
    /// Like [`VisitMut::visit`].
    fn walk_mut<V: VisitorMut>(&mut self, visitor: &mut V) -> ControlFlow<V::Break> {
        let mut keeping = Keeping(visitor, ControlFlow::Continue(()));
        let _ = self.visit(&mut Erased::<dyn VisitorMut<Break = ()>>(&mut keeping));
        keeping.1
    }
}

impl<T: VisitMut> WalkMut for T {}

/// Defines sqlparser's function of the same name.
macro_rules! with_closure {
    ($name:ident($syntax:ty, $node:ty): $walk:ident, $visitor:ident::$method:ident) => {
        #[doc = concat!("Calls a closure where a visitor's `", stringify!($method), "` would be called.")]
        pub fn $name<B>(syntax: $syntax, visit: impl FnMut($node) -> ControlFlow<B>) -> ControlFlow<B> {
            struct Closure<F>(F);
            impl<B, F: FnMut($node) -> ControlFlow<B>> $visitor for Closure<F> {
                type Break = B;
                fn $method(&mut self, node: $node) -> ControlFlow<B> {
                    self.0(node)
                }
            }
            syntax.$walk(&mut Closure(visit))
        }
    };
}

with_closure!(visit_expressions(&impl Visit, &Expr): walk, Visitor::pre_visit_expr);
with_closure!(visit_relations(&impl Visit, &ObjectName): walk, Visitor::pre_visit_relation);
with_closure!(visit_expressions_mut(&mut impl VisitMut, &mut Expr): walk_mut, VisitorMut::post_visit_expr);
with_closure!(visit_relations_mut(&mut impl VisitMut, &mut ObjectName): walk_mut, VisitorMut::post_visit_relation);
with_closure!(visit_statements_mut(&mut impl VisitMut, &mut Statement): walk_mut, VisitorMut::post_visit_statement);
