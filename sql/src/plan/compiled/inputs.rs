//! The values that differ between executions of a compiled statement: its parameters, and the
//! results of `now()` and the other clock functions.

use std::borrow::Cow;
use std::sync::Arc;

use chrono::{DateTime, Utc};
use datafusion::arrow::datatypes::Field;
use datafusion::common::metadata::FieldMetadata;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, Result, ScalarValue, internal_datafusion_err};
use datafusion::logical_expr::expr::Placeholder;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, LogicalPlan};
use meridian_sql_functions::clock;
use meridian_sql_parser::parameters::position;
use meridian_sql_types::error::external;
use meridian_sql_types::{PgType, SessionFormat};

use crate::plan::{Parameters, Scope};

/// The start of the names of placeholders that stand for clock functions; the type follows.
const CLOCK: &str = "$clock ";

/// What a placeholder stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Input {
    Parameter(usize),
    /// The transaction's time, as this type.
    Clock(PgType),
}

impl Input {
    pub(super) fn of(placeholder: &Placeholder) -> Result<Self> {
        let id = &placeholder.id;
        match id.strip_prefix(CLOCK) {
            Some(name) => PgType::from_text(name).map(Self::Clock).map_err(external),
            None => position(id).map(Self::Parameter).ok_or_else(|| missing(id)),
        }
    }
}

fn missing(what: impl std::fmt::Debug) -> datafusion::common::DataFusionError {
    internal_datafusion_err!("the parameter {what:?} has no value")
}

/// The inputs of one execution.
#[derive(Clone, Debug)]
pub(crate) struct Inputs<'p> {
    values: Cow<'p, [ScalarValue]>,
    now: DateTime<Utc>,
    format: SessionFormat,
}

impl<'p> Inputs<'p> {
    pub(crate) fn new(scope: &Scope, parameters: &'p Parameters) -> Self {
        let values = Cow::Borrowed(parameters.values.as_slice());
        Self { values, now: scope.now, format: scope.format.clone() }
    }

    /// A copy for a stream of rows, which outlives the call that started it.
    pub(super) fn detached(&self) -> Inputs<'static> {
        let values = Cow::Owned(self.values.to_vec());
        Inputs { values, now: self.now, format: self.format.clone() }
    }

    pub(super) fn get(&self, input: Input) -> Result<Cow<'_, ScalarValue>> {
        match input {
            Input::Parameter(at) => {
                self.values.get(at).map(Cow::Borrowed).ok_or_else(|| missing(at))
            }
            Input::Clock(as_type) => {
                clock::value(self.now.timestamp_micros(), as_type, &self.format).map(Cow::Owned)
            }
        }
    }

    /// Replaces the placeholders of an expression by constants.
    pub(super) fn bind(&self, expr: Expr) -> Result<Expr> {
        let bound = expr.transform_up(|expr| {
            let Expr::Placeholder(placeholder) = &expr else { return Ok(Transformed::no(expr)) };
            let value = self.get(Input::of(placeholder)?)?.into_owned();
            // A text that stands for a `jsonb` or a `char(n)` must stay one.
            let is_text = matches!(value, ScalarValue::Utf8(_) | ScalarValue::List(_));
            let field = placeholder.field.as_deref();
            let field = field.filter(|field| is_text && !field.metadata().is_empty());
            Ok(Transformed::yes(Expr::Literal(value, field.map(FieldMetadata::from))))
        })?;
        Ok(bound.data)
    }
}

/// Turns placeholders into columns, so that one expression serves all their values.
#[derive(Default)]
pub(super) struct InputColumns {
    pub(super) inputs: Vec<Input>,
    pub(super) fields: Vec<Field>,
}

impl InputColumns {
    pub(super) fn replace_in(&mut self, expr: Expr) -> Result<Expr> {
        let replaced = expr.transform_up(|expr| {
            let Expr::Placeholder(placeholder) = &expr else { return Ok(Transformed::no(expr)) };
            let Some(field) = &placeholder.field else { return Ok(Transformed::no(expr)) };
            let (input, name) = (Input::of(placeholder)?, format!("\u{1}{}", placeholder.id));
            if !self.inputs.contains(&input) {
                self.inputs.push(input);
                self.fields.push(Field::clone(field).with_name(&name));
            }
            Ok(Transformed::yes(Expr::Column(Column::new_unqualified(name))))
        })?;
        Ok(replaced.data)
    }
}

/// Replaces the call of a clock function by a placeholder, which the optimizer leaves alone.
pub(super) fn with_clock_placeholder(expr: Expr) -> Transformed<Expr> {
    let Expr::ScalarFunction(call) = &expr else { return Transformed::no(expr) };
    let Some(as_type) = clock::result_type(&call.func) else { return Transformed::no(expr) };
    let field = Some(Arc::new(Field::new("", as_type.arrow_type(), false)));
    Transformed::yes(Expr::Placeholder(Placeholder { id: format!("{CLOCK}{as_type}"), field }))
}

/// The same for all such calls of a plan.
pub(super) fn with_clock_placeholders(plan: LogicalPlan) -> Result<LogicalPlan> {
    let replace = |expr| Ok(with_clock_placeholder(expr));
    let replaced = plan.transform_up(|node| {
        let names = NamePreserver::new(&node);
        node.map_expressions(|expr| {
            let name = names.save(&expr);
            Ok(expr.transform_up(replace)?.update_data(|expr| name.restore(expr)))
        })
    })?;
    Ok(replaced.data)
}
