//! Lowers DataFusion's physical expressions to row expressions.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, Schema};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{
    BinaryExpr, CaseExpr, CastExpr, Column, IsNotNullExpr, IsNullExpr, Literal, NotExpr,
};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_expr_common::physical_expr::is_volatile;
use meridian_sql_functions::RowCall;
use meridian_sql_functions::arithmetic::checked::{checked, operator_of};
use meridian_sql_functions::short_circuit::is_first_not_null;
use meridian_sql_types::{PgType, SessionFormat};

use super::inputs::Input;
use super::kernel::{CAST, Function, Kernel, is_ordered};
use super::routine::Routine;
use super::row::RowExpr;
use crate::tree::Tree;

type Physical = Arc<dyn PhysicalExpr>;

impl RowExpr {
    /// Lowers an expression over the columns of `schema`, as DataFusion's planner has created it.
    /// The last columns stand for `inputs`.
    pub(crate) fn lower(expr: &Physical, schema: &Schema, inputs: &[Input]) -> Result<Self> {
        let lower = |expr: &Physical| Self::lower(expr, schema, inputs);
        let operands = || expr.children().into_iter().map(lower).collect::<Result<Vec<_>>>();
        if let Some(column) = expr.downcast_ref::<Column>() {
            return Ok(match column.index().checked_sub(schema.fields().len() - inputs.len()) {
                Some(place) => Self::Input(inputs[place], expr.data_type(schema)?),
                None => Self::Column(column.index()),
            });
        }
        if let Some(literal) = expr.downcast_ref::<Literal>() {
            return Ok(Self::Constant(literal.value().clone()));
        }
        if let Some(binary) = expr.downcast_ref::<BinaryExpr>()
            && binary.op().is_logic_operator()
        {
            let mut sides = Vec::new();
            flatten(expr, *binary.op(), &mut sides);
            let operands = sides.into_iter().map(|side| Ok((lower(side)?, is_volatile(side))));
            let operands = operands.collect::<Result<_>>()?;
            return Ok(Self::Logic { deciding: *binary.op() == Operator::Or, operands });
        }
        if let Some(case) = expr.downcast_ref::<CaseExpr>() {
            let null = Self::Constant(ScalarValue::try_new_null(&expr.data_type(schema)?)?);
            let branch = |(when, then): &(Physical, Physical)| Ok([lower(when)?, lower(then)?]);
            return Ok(Self::Case {
                operand: case.expr().map(lower).transpose()?.map(Box::new),
                branches: case.when_then_expr().iter().map(branch).collect::<Result<_>>()?,
                otherwise: Box::new(case.else_expr().map_or(Ok(null), lower)?),
            });
        }
        if let Some(call) = expr.downcast_ref::<ScalarFunctionExpr>() {
            if let Some(routine) = Routine::of(call.fun()) {
                return Ok(Self::Routine(routine, operands()?));
            }
            if let Some(conversion) = conversion(call) {
                return Ok(Self::Kernel(conversion, vec![lower(&call.args()[0])?]));
            }
            if let Some(op) = operator_of(call.fun()) {
                let widened = |it| Self::Kernel(Kernel::Cast(call.return_type().clone()), vec![it]);
                let operands = operands()?.into_iter().map(widened).collect();
                return Ok(Self::Kernel(Kernel::Arithmetic(op), operands));
            }
            if let [first, second] = call.args()
                && is_first_not_null(call.fun())
            {
                return Ok(Self::Coalesce(Box::new([lower(first)?, lower(second)?])));
            }
        }
        match kernel(expr, schema)? {
            Some(kernel) => Ok(Self::Kernel(kernel, operands()?)),
            None => batch(expr, schema, inputs),
        }
    }
}

/// Collects the operands of a chain of one operator.
fn flatten<'e>(expr: &'e Physical, op: Operator, sides: &mut Vec<&'e Physical>) {
    match expr.downcast_ref::<BinaryExpr>().filter(|binary| *binary.op() == op) {
        Some(binary) => {
            [binary.left(), binary.right()].into_iter().for_each(|it| flatten(it, op, sides));
        }
        None => sides.push(expr),
    }
}

/// The kernel for a call of the function [`CAST`], whose constant arguments are then read only once.
fn conversion(call: &ScalarFunctionExpr) -> Option<Kernel> {
    let arguments = (call.name() == CAST).then(|| call.args())?;
    let text = |at: usize| arguments.get(at)?.downcast_ref::<Literal>()?.value().try_as_str()?;
    let [from, to] = [1, 2].map(|at| PgType::from_text(text(at)?).ok());
    Some(Kernel::Convert(from?, to?, SessionFormat::parse(text(3)?).ok()?))
}

/// The kernel for the root of an expression, whose operands are its children.
fn kernel(expr: &Physical, schema: &Schema) -> Result<Option<Kernel>> {
    use Operator::{Divide, Eq, Gt, GtEq, Lt, LtEq, Minus, Multiply, NotEq, Plus};
    if let Some(binary) = expr.downcast_ref::<BinaryExpr>() {
        let (op, own) = (*binary.op(), binary.left().data_type(schema)?);
        let is_integer = matches!(own, DataType::Int16 | DataType::Int32 | DataType::Int64);
        return Ok(match op {
            Plus | Minus | Multiply if own.is_decimal() => Some(Kernel::Decimal(op)),
            _ if own != binary.right().data_type(schema)? => None,
            Eq | NotEq | Lt | LtEq | Gt | GtEq if is_ordered(&own) => Some(Kernel::Compare(op)),
            Plus | Minus | Multiply | Divide if is_integer => Some(Kernel::Arithmetic(op)),
            Operator::StringConcat if own == DataType::Utf8 => Some(Kernel::Concat),
            _ => None,
        });
    }
    if let Some(call) = expr.downcast_ref::<ScalarFunctionExpr>() {
        return function(call, schema).map(Some);
    }
    if let Some(cast) = expr.downcast_ref::<CastExpr>().filter(|it| !it.cast_type().is_nested()) {
        return Ok(Some(Kernel::Cast(cast.cast_type().clone())));
    }
    if expr.is::<IsNullExpr>() || expr.is::<IsNotNullExpr>() {
        return Ok(Some(Kernel::IsNull(expr.is::<IsNullExpr>())));
    }
    Ok(expr.is::<NotExpr>().then_some(Kernel::Not))
}

fn function(call: &ScalarFunctionExpr, schema: &Schema) -> Result<Kernel> {
    let (arguments, options) = (call.args().iter(), call.config_options());
    let fields = arguments.clone().map(|it| it.return_field(schema)).collect::<Result<Vec<_>>>()?;
    let constants: Vec<_> = arguments.map(|it| it.downcast_ref().map(Literal::value)).collect();
    let returns = call.return_field(schema)?;
    if let Some(own) = RowCall::new(call.fun(), &fields, &constants, &returns, options) {
        return Ok(Kernel::Call(own, fields.iter().map(|it| it.data_type().clone()).collect()));
    }
    Ok(Kernel::Function(Box::new(Function {
        udf: call.fun().clone(),
        arguments: fields.into_iter().zip(constants.iter().map(Option::is_some)).collect(),
        returns,
        options: Arc::new(options.clone()),
    })))
}

/// Leaves the root of an expression to DataFusion. Its children become columns, except constants.
fn batch(expr: &Physical, schema: &Schema, inputs: &[Input]) -> Result<RowExpr> {
    let (mut operands, mut fields) = (Vec::new(), Vec::new());
    let root = Arc::clone(expr).rewrite_children(|child| {
        if child.is::<Literal>() {
            return Ok(Transformed::no(child));
        }
        let column: Physical = Arc::new(Column::new("operand", operands.len()));
        fields.push(Field::clone(child.return_field(schema)?.as_ref()).with_nullable(true));
        operands.push(RowExpr::lower(&child, schema, inputs)?);
        Ok(Transformed::new(column, true, TreeNodeRecursion::Continue))
    })?;
    let fields: Vec<_> = fields.into_iter().map(|field| field.with_name("operand")).collect();
    Ok(RowExpr::Kernel(Kernel::Batch(checked(root.data)?, Arc::new(Schema::new(fields))), operands))
}
