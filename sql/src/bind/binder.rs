//! Binds the parts of one statement, and collects their effects.
//!
//! If the types of some parameters are unknown, a first pass over the same code infers them, and its
//! result is discarded.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::datatypes::FieldRef;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::{ColumnInfo, TableInfo, codec};
use meridian_sql_parser::build;
use meridian_sql_parser::parameters::parameter_count;
use meridian_sql_types::{PgType, SqlError, SqlState};
use meridian_txn::TableMode;

use super::defaults::default_of;
use super::locking::Locking;
use super::operand::{Operand, is_literal, shared_scalar};
use super::source::Source;
use super::table::{BoundTable, RowRules};
use super::target::Target;
use super::unbound::{Unbound, Verb};
use super::update::assigned;
use super::{Action, Bound, BoundKind, BoundWrite, Effects, Operation};
use crate::error_mapping::sql_error;
use crate::exec::rows::nullable;
use crate::expr::Routine;
use crate::plan::analyze::coerce_expression;
use crate::plan::scalar::{Scalar, ScalarSyntax};
use crate::plan::{Inference, ParameterType, Scope, fields_of};
use crate::rewrite::rewritten;

pub(super) struct Binder<'b> {
    types: &'b [ParameterType],
    /// Present in the pass that infers types.
    inference: Option<Inference>,
    effects: Effects,
    /// The slots of supplied rows that its queries read.
    pub(super) slots_read: BTreeSet<usize>,
}

/// The source and the action of a write.
pub(super) type Body = (Option<Source>, Action);

impl<'b> Binder<'b> {
    pub(super) fn new(types: &'b [ParameterType]) -> Self {
        Self { types, inference: None, effects: Effects::default(), slots_read: BTreeSet::new() }
    }

    /// The types of a statement's parameters. One that nothing determines is `text`.
    pub(super) fn infer(
        scope: &Scope,
        statement: &Unbound<'_>,
        inference: Inference,
    ) -> Result<Vec<PgType>, SqlError> {
        let mut binder = Binder { inference: Some(inference), ..Binder::new(&[]) };
        binder.parts(scope, statement)?;
        Ok(binder.inference.map_or_default(Inference::finish))
    }

    pub(super) fn statement(
        mut self,
        scope: &Scope,
        statement: &Unbound<'_>,
    ) -> Result<Bound, SqlError> {
        let began = scope.resources.tablets.env().moment();
        scope.resources.counts().bindings += 1;
        let mut scope = Cow::Borrowed(scope);
        if scope.resources.has_weak_isolation() {
            scope.to_mut().used = Some(Arc::default());
        }
        let parts = self.parts(&scope, statement)?;
        self.effects.locks.extend(scope.used.iter().flat_map(|it| it.take()));
        let main = parts.iter().position(|part| part.slot.is_none()).unwrap_or_default();
        scope.spent_since(began);
        Ok(Bound { parts, main, effects: self.effects })
    }

    /// Binds a query or a write whose WITH and subqueries neither write nor lock rows.
    pub(super) fn kind(
        &mut self,
        scope: &Scope,
        part: &Unbound<'_>,
    ) -> Result<BoundKind, SqlError> {
        if let Verb::Query(query) = part.verb {
            let query = ast::Query { with: part.with.cloned(), ..query.clone() };
            return Ok(BoundKind::Query(Box::new(self.source(scope, &query)?)));
        }
        let clauses = &part.clauses()?;
        let scope = &part.authorized(scope.clone(), clauses)?;
        let target = &Target::of(scope, clauses.name, part.verb())?;
        for id in target.through.iter().map(|it| it.view.id).chain([target.table.id]) {
            scope.uses(id, TableMode::RowExclusive);
        }
        let (table, joined) =
            (BoundTable::of(scope, &target.table)?, self.joined(scope, target, clauses)?);
        let (source, action) = match part.verb {
            Verb::Insert(insert) => self.insert(scope, target, clauses, insert)?,
            Verb::FillTable(_, query) => self.fill_table(scope, target, clauses, query)?,
            Verb::Copy(copied) => self.copy(scope, target, copied)?,
            Verb::Update(update) => self.update(
                scope,
                target,
                clauses,
                &joined,
                &assigned(scope, target, &update.assignments)?,
            )?,
            Verb::FillColumn(_, position) => {
                self.update(scope, target, clauses, &joined, &[(position, None)])?
            }
            _ => self.delete(
                scope,
                (target, &table),
                clauses,
                &joined,
                matches!(part.verb, Verb::Truncate(_)),
            )?,
        };
        let mut written = codec::schema(&target.table).fields().to_vec();
        if let Some(source) = source.as_ref().filter(|_| !joined.is_empty()) {
            written.extend_from_slice(
                &source.shape(scope)?.schema.fields()[written.len()..][..joined.len()],
            );
        }
        let (rules, view_check) = match action {
            Action::Delete { .. } => (Arc::default(), None),
            _ => (RowRules::of(scope, &target.table)?, self.view_check(scope, target)?),
        };
        let returning = self.returning(scope, target, clauses, &joined, &written)?;
        let written = nullable(&written);
        let operations = match part.verb {
            Verb::FillTable(..) | Verb::FillColumn(..) => Vec::new(),
            _ if table.triggers.is_empty() => Vec::new(),
            _ => Operation::all(&target.table, &action),
        };
        self.effects.needs_session |= !operations.is_empty();
        Ok(BoundKind::Write(Box::new(BoundWrite {
            table,
            source,
            action,
            operations,
            rules,
            view_check,
            returning,
            written,
        })))
    }

    pub(super) fn fields(&self) -> Vec<Option<FieldRef>> {
        self.inference.as_ref().map_or_else(|| fields_of(self.types), Inference::fields)
    }

    /// Gives a parameter that stands alone the type of the column that it is assigned to.
    pub(super) fn expect(&mut self, expr: &ast::Expr, column: &ColumnInfo) {
        if let Some(inference) = &mut self.inference {
            inference.expect(expr, column.pg_type);
        }
    }

    pub(super) fn source(&mut self, scope: &Scope, query: &ast::Query) -> Result<Source, SqlError> {
        self.locking_source(scope, query, Locking::of_clauses(scope, query)?)
    }

    pub(super) fn locking_source(
        &mut self,
        scope: &Scope,
        query: &ast::Query,
        locking: Locking,
    ) -> Result<Source, SqlError> {
        if let Some(inference) = &mut self.inference {
            let plan = scope.plan_query(rewritten(query)?, &inference.fields())?;
            inference.learn(&plan)?;
            return Ok(Source::provisional(plan));
        }
        let fields = self.fields();
        let mut source = Source::new(scope, query, &fields)?;
        locking.modes.tables().for_each(|id| scope.uses(id, TableMode::RowShare));
        source.locking = locking.planned(scope, query, &fields);
        self.slots_read.extend(&source.slots);
        self.effects.plans += 1;
        self.effects.scans += source.scans;
        self.effects.holds_session |= source.holds_session;
        self.note(&source.routines, source.holds_session);
        Ok(source)
    }

    /// Binds an expression without subqueries. The pass that infers types returns `None`.
    pub(super) fn scalar(
        &mut self,
        scope: &Scope,
        syntax: ScalarSyntax,
    ) -> Result<Option<Arc<Scalar>>, SqlError> {
        let scalar = match &mut self.inference {
            Some(inference) => return learn(scope, syntax, inference).map(|()| None),
            None if syntax.tables.is_empty() => shared_scalar(scope, &syntax.expr, self.types)?,
            None => {
                self.effects.plans += 1;
                Arc::new(Scalar::new(scope, syntax, &self.fields())?)
            }
        };
        self.note(&scalar.routines, scalar.needs_session);
        Ok(Some(scalar))
    }

    /// Binds a WHERE clause over one row.
    pub(super) fn condition(
        &mut self,
        scope: &Scope,
        mut syntax: ScalarSyntax,
    ) -> Result<Option<Arc<Scalar>>, SqlError> {
        if let Some(inference) = &mut self.inference {
            inference.expect(&syntax.expr, PgType::Bool);
        }
        if is_literal(&syntax.expr) || syntax.expr == build::null() {
            syntax.expr = build::cast(syntax.expr, ast::DataType::Boolean);
        }
        match self.scalar(scope, syntax)? {
            Some(scalar) if !matches!(scalar.pg_type, PgType::Bool | PgType::Unknown) => {
                let message =
                    format!("argument of WHERE must be type boolean, not type {}", scalar.pg_type);
                Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message))
            }
            scalar => Ok(scalar),
        }
    }

    /// Binds the value of a column, which may name the columns of `tables`. `None` is DEFAULT.
    pub(super) fn operand(
        &mut self,
        scope: &Scope,
        (table, position): (&TableInfo, usize),
        expr: Option<&ast::Expr>,
        tables: &[(String, Arc<TableInfo>)],
    ) -> Result<Operand, SqlError> {
        let Some(expr) = expr else {
            let default = default_of(scope, table, position)?;
            if let Operand::NextValue(sequence) = &default {
                scope.uses(sequence.id, TableMode::RowExclusive);
            }
            self.note(&[], default.needs_session());
            return Ok(default);
        };
        if let Some(simple) = Operand::simple(expr, &table.columns[position], &scope.format) {
            return Ok(simple);
        }
        let scalar = self
            .scalar(scope, ScalarSyntax { tables: tables.to_vec(), ..ScalarSyntax::alone(expr) })?;
        Ok(scalar.map_or(Operand::Constant(ScalarValue::Null), Operand::Scalar))
    }

    fn note(&mut self, routines: &[Routine], needs_session: bool) {
        self.effects.needs_session |= needs_session || !routines.is_empty();
        for routine in routines {
            if !self.effects.routines.contains(routine) {
                self.effects.routines.push(*routine);
            }
        }
    }
}

/// Infers the types of the parameters in an expression.
fn learn(scope: &Scope, syntax: ScalarSyntax, inference: &mut Inference) -> Result<(), SqlError> {
    if parameter_count(&syntax.expr)? == 0 {
        return Ok(());
    }
    if !syntax.tables.is_empty() {
        return inference.learn(&syntax.selected(scope, &inference.fields())?);
    }
    let none = DFSchema::empty();
    let planned = scope.plan_expression(syntax.expr, &none, &inference.fields())?;
    inference.learn_expr(&planned).map_err(|e| sql_error(&e))?;
    // `coalesce($1, 0)` gives the parameter its type only now.
    let coerced = coerce_expression(planned, &none, (&scope.format, &scope.format));
    coerced.and_then(|it| inference.learn_expr(&it)).map(drop).map_err(|e| sql_error(&e))
}
