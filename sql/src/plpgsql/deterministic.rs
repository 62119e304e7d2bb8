//! The deterministic subset of SQL, which every node can re-execute with the same result.
//!
//! The gateway decides from the text whether a procedure is in the subset, and sequences that
//! decision with the call. Other procedures run like a transaction of statements: the gateway
//! retries them if what they read has changed.
//!
//! Anything that is not listed is excluded, because it may depend on the node or the session,
//! change the cluster, or not terminate.

use std::ops::ControlFlow;

use datafusion::sql::planner::object_name_to_table_reference;
use datafusion::sql::sqlparser::ast::{self, Visit, Visitor};
use meridian_sql_parser::fold;
use meridian_sql_parser::walk::Walk;
use meridian_sql_types::PgType;

use super::program::{Kind, Program};
use crate::plan::Scope;

/// Functions of their arguments, and of when the transaction began.
const PURE: &str = "abs array array_append array_cat array_length array_position array_prepend array_remove \
    array_to_string bool_and bool_or btrim cardinality char_length coalesce concat concat_ws count current_date \
    current_timestamp date_trunc div greatest least left length localtimestamp lower ltrim max md5 min mod now nullif \
    replace right rtrim split_part string_to_array strpos substr to_char transaction_timestamp upper";

/// The same, but they make floating-point numbers of integers.
const INEXACT: &str = "ceil ceiling floor round sign sqrt trunc";
/// What they make of floating-point numbers depends on how these are grouped.
const SUMS: &str = "avg sum";

/// These refuse to be called where all nodes run the same; it does no harm that they stand in another branch.
const DRAWN: &str = "gen_random_uuid nextval random";

/// What the text of a procedure has in it.
#[derive(Debug, Default)]
pub(super) struct Operations {
    unlisted: bool,
    floats: bool,
    sums: bool,
}

impl Operations {
    pub(super) fn note(&mut self, part: &impl Visit) {
        let _ = part.walk(self);
    }

    /// Notes a statement of PL/pgSQL that is outside of the subset.
    pub(super) fn exclude(&mut self) {
        self.unlisted = true;
    }

    fn note_type(&mut self, of: &ast::DataType) {
        let name = of.to_string().to_lowercase();
        self.floats |= ["float", "real", "double"].iter().any(|float| name.contains(float));
    }
}

impl Visitor for Operations {
    type Break = ();

    fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
        // It may be recursive, and hides which names are those of tables.
        self.unlisted |= query.with.is_some();
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &ast::TableFactor) -> ControlFlow<()> {
        use ast::TableFactor::{Derived, NestedJoin, Table};
        self.unlisted |=
            !matches!(factor, Table { args: None, .. } | Derived { .. } | NestedJoin { .. });
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<()> {
        match expr {
            ast::Expr::Function(function) => {
                let name = match function.name.0.as_slice() {
                    [name] => name.as_ident().map_or_default(fold),
                    _ => String::new(),
                };
                let is_in = |list: &str| list.split(' ').any(|known| known == name);
                self.unlisted |= ![PURE, INEXACT, SUMS, DRAWN].into_iter().any(is_in);
                self.floats |= is_in(INEXACT);
                self.sums |= is_in(SUMS);
            }
            ast::Expr::Cast { data_type, .. } => self.note_type(data_type),
            ast::Expr::TypedString(typed) => self.note_type(&typed.data_type),
            ast::Expr::Ceil { .. }
            | ast::Expr::Floor { .. }
            | ast::Expr::BinaryOp { op: ast::BinaryOperator::PGExp, .. } => self.floats = true,
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

impl Program {
    /// Whether it consists of listed operations on stored tables, and adds up no floating-point numbers.
    pub(super) fn is_closed(&self, scope: &Scope) -> bool {
        let is_float = |of: PgType| matches!(of.base().plain(), PgType::Float4 | PgType::Float8);
        let Operations { unlisted, mut floats, sums } = self.operations;
        floats |= self.variables.iter().any(|it| matches!(it.kind, Kind::Of(of) if is_float(of)));
        for name in &self.relations {
            let name = object_name_to_table_reference(name.clone(), true).ok();
            let Some(table) = name.and_then(|name| scope.table_named(&name)) else { return false };
            if scope.snapshot.triggers(table.id).enabled().next().is_some() {
                return false;
            }
            floats |= table.columns.iter().any(|column| is_float(column.pg_type));
        }
        !(unlisted || floats && sums)
    }
}
