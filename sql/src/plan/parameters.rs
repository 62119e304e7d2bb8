//! The values of a statement's parameters, and the inference of their types.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::ScalarValue;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::sql::sqlparser::ast;
use meridian_sql_parser::parameters::{placeholder, position};
use meridian_sql_types::{PgType, SqlError};

use crate::error_mapping::sql_error;

/// Types as far as they are known, by position.
pub(crate) struct Inference {
    pub(super) types: Vec<Option<PgType>>,
}

impl Inference {
    /// Starts from the types that the client gave; `None` is a type to find out.
    pub(crate) fn new(types: Vec<Option<PgType>>) -> Self {
        Self { types }
    }

    /// What to plan with.
    pub(crate) fn fields(&self) -> Vec<Option<FieldRef>> {
        self.types.iter().map(|t| t.map(|t| Arc::new(t.field("", true)))).collect()
    }

    /// A parameter stands where a value of that type is expected.
    pub(crate) fn expect(&mut self, expr: &ast::Expr, pg_type: PgType) {
        if let Some(position) = placeholder(expr)
            && let Some(slot @ None) = self.types.get_mut(position)
        {
            *slot = Some(pg_type);
        }
    }

    /// Takes over what planning found out.
    pub(crate) fn learn(&mut self, plan: &LogicalPlan) -> Result<(), SqlError> {
        plan.apply_with_subqueries(|node| {
            node.apply_expressions(|expr| {
                self.learn_expr(expr)?;
                Ok(TreeNodeRecursion::Continue)
            })
        })
        .map_err(|e| sql_error(&e))?;
        Ok(())
    }

    pub(crate) fn learn_expr(
        &mut self,
        expr: &Expr,
    ) -> datafusion::common::Result<TreeNodeRecursion> {
        expr.apply(|expr| {
            if let Expr::Placeholder(placeholder) = expr
                && let Some(field) = &placeholder.field
                && let Some(position) = position(&placeholder.id)
                && let Some(slot @ None) = self.types.get_mut(position)
                && !field.data_type().is_null()
            {
                // Operators take any number of digits, and texts of any length.
                *slot = Some(match PgType::of_field(field) {
                    own @ PgType::Char(_) => own,
                    own if own.is_string() => PgType::Text,
                    PgType::Numeric { .. } => PgType::UnboundedNumeric,
                    own => own,
                });
            }
            Ok(TreeNodeRecursion::Continue)
        })
    }

    /// What no place has told is text.
    pub(crate) fn finish(self) -> Vec<PgType> {
        self.types.into_iter().map(|t| t.unwrap_or(PgType::Text)).collect()
    }
}

/// A parameter's value and type as the client gave it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Parameters {
    pub(crate) types: Vec<PgType>,
    pub(crate) values: Vec<ScalarValue>,
}

impl Parameters {
    /// The types that a statement is bound for.
    pub(crate) fn planned_types(&self) -> Vec<ParameterType> {
        self.each_planned_type().collect()
    }

    pub(crate) fn each_planned_type(&self) -> impl Iterator<Item = ParameterType> + Clone {
        let planned = |(pg_type, value): (&PgType, &ScalarValue)| {
            let is_untyped = value.is_null() && !matches!(value, ScalarValue::Struct(_));
            (*pg_type, if is_untyped { pg_type.arrow_type() } else { value.data_type() })
        };
        self.types.iter().zip(&self.values).map(planned)
    }
}

/// The declared type of a parameter, and that of its value: a `numeric` has the size of its value.
pub(crate) type ParameterType = (PgType, DataType);

/// The fields with which DataFusion plans parameters.
pub(crate) fn fields_of(types: &[ParameterType]) -> Vec<Option<FieldRef>> {
    let field = |(declared, own): &ParameterType| {
        Arc::new(declared.field("", true).with_data_type(own.clone()))
    };
    types.iter().map(field).map(Some).collect()
}
