//! Row expressions must give the values, types and errors that DataFusion gives for batches.

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{DataType, Field, Schema, TimeUnit};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::execution::context::ExecutionProps;
use datafusion::logical_expr::expr::Case;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{Expr, Operator, binary_expr, cast, col, lit};
use datafusion::physical_expr::create_physical_expr;
use futures::FutureExt;
use meridian_sql_functions::arithmetic::checked::{call, checked};
use meridian_sql_functions::arithmetic::numeric::{self, Operation};
use meridian_sql_functions::short_circuit::first_not_null;
use meridian_sql_types::PgType;
use proptest::prelude::*;

use super::inputs::Inputs;
use super::kernel::Kernel;
use super::{RowExpr, value_at};
use crate::error_mapping::sql_error;
use crate::plan::analyze;

const COMPARISONS: [Operator; 6] =
    [Operator::Eq, Operator::NotEq, Operator::Lt, Operator::LtEq, Operator::Gt, Operator::GtEq];
const ARITHMETIC: [Operator; 5] =
    [Operator::Plus, Operator::Minus, Operator::Multiply, Operator::Divide, Operator::Modulo];

/// Evaluates an expression over the columns `a` and `b` both ways, and returns the row expression.
fn agree(expr: &Expr, row: &[ScalarValue; 2]) -> RowExpr {
    let fields =
        ["a", "b"].into_iter().zip(row).map(|(name, it)| Field::new(name, it.data_type(), true));
    let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
    let (logical, context) =
        (DFSchema::try_from(Arc::clone(&schema)).unwrap(), PhysicalPlanningContext::default());
    let physical = create_physical_expr(expr, &logical, &ExecutionProps::new(), &context).unwrap();
    let shown = |value: Result<ScalarValue>| {
        value.map(|it| (it.data_type(), it)).map_err(|error| sql_error(&error).sqlstate)
    };

    let lowered = RowExpr::lower(&physical, &schema, &[]).unwrap();
    let inputs = Inputs::default();
    let by_row = shown(lowered.evaluate_immediately(row, &inputs).map(Cow::into_owned));
    let waiting = lowered.compute(row, &inputs).now_or_never().unwrap();
    assert_eq!(by_row, shown(waiting), "{expr} for {row:?}");
    let batch = RecordBatch::try_new(schema, row.iter().map(|it| it.to_array().unwrap()).collect());
    let by_batch = checked(physical).unwrap().evaluate(&batch.unwrap());
    let by_batch = by_batch.and_then(|value| value_at(&value.into_array(1)?, 0));
    assert_eq!(by_row, shown(by_batch), "{expr} for {row:?}");
    lowered
}

/// Two integers of one type, mostly at its limits.
fn integers() -> impl Strategy<Value = [ScalarValue; 2]> {
    let types = prop::sample::select(vec![DataType::Int16, DataType::Int32, DataType::Int64]);
    (types, [0..9_i64, 0..9_i64]).prop_map(|(own, picks)| {
        picks.map(|pick| match pick {
            0 => ScalarValue::try_new_null(&own).unwrap(),
            1 => ScalarValue::min(&own).unwrap(),
            2 => ScalarValue::max(&own).unwrap(),
            small => ScalarValue::from(small - 5).cast_to(&own).unwrap(),
        })
    })
}

fn ordered() -> impl Strategy<Value = [ScalarValue; 2]> {
    let types = prop::sample::select(vec![
        DataType::Boolean,
        DataType::Utf8,
        DataType::Date32,
        DataType::UInt32,
        DataType::Decimal128(10, 2),
        DataType::Timestamp(TimeUnit::Microsecond, None),
    ]);
    let value = || prop::option::of(0..12_i32);
    (types, [value(), value()])
        .prop_map(|(own, values)| values.map(|it| ScalarValue::Int32(it).cast_to(&own).unwrap()))
}

fn decimal() -> impl Strategy<Value = ScalarValue> {
    let digits = prop_oneof![-99_999..99_999_i128, Just(10_i128.pow(37))];
    (prop::option::of(digits), 0..4_i8)
        .prop_map(|(digits, scale)| ScalarValue::Decimal128(digits, 38, scale))
}

/// A number and a condition over `a` and `b`, which have the type of `zero`.
fn trees(zero: &ScalarValue) -> BoxedStrategy<Expr> {
    let own = zero.data_type();
    let leaf = prop::sample::select(vec![col("a"), col("b"), lit(zero.clone())]);
    let number = leaf.prop_recursive(4, 24, 4, move |number| {
        let pair = || (number.clone(), number.clone());
        let compared = (pair(), prop::sample::select(COMPARISONS.to_vec()))
            .prop_map(|((a, b), op)| binary_expr(a, op, b));
        let test = prop_oneof![
            compared,
            number.clone().prop_map(Expr::is_null),
            number.clone().prop_map(Expr::is_not_null)
        ];
        let condition = test.prop_recursive(2, 4, 2, |inner| {
            prop_oneof![
                (inner.clone(), inner.clone()).prop_map(|(a, b)| a.and(b)),
                (inner.clone(), inner.clone()).prop_map(|(a, b)| a.or(b)),
                inner.prop_map(|a| Expr::Not(Box::new(a))),
            ]
        });
        let case = |operand: Option<Expr>, when, then, otherwise: Option<Expr>| {
            let branches = vec![(Box::new(when), Box::new(then))];
            Expr::Case(Case::new(operand.map(Box::new), branches, otherwise.map(Box::new)))
        };
        let own = own.clone();
        prop_oneof![
            (pair(), prop::sample::select(ARITHMETIC.to_vec()))
                .prop_map(|((a, b), op)| binary_expr(a, op, b)),
            (condition, number.clone(), prop::option::of(number.clone()))
                .prop_map(move |(when, then, otherwise)| case(None, when, then, otherwise)),
            pair().prop_map(move |(a, then)| case(Some(a), col("b"), then, None)),
            pair().prop_map(|(a, b)| call(Operator::Plus, a, b)),
            number.clone().prop_map(|a| first_not_null(a, col("b"))),
            number.clone().prop_map(move |a| cast(cast(a, DataType::Int16), own.clone())),
        ]
    });
    number.boxed()
}

proptest! {
    #[test]
    fn comparisons_agree(row in prop_oneof![integers(), ordered()]) {
        for op in COMPARISONS {
            let lowered = agree(&binary_expr(col("a"), op, col("b")), &row);
            prop_assert!(matches!(lowered, RowExpr::Kernel(Kernel::Compare(_), _)));
        }
    }

    #[test]
    fn integer_arithmetic_agrees(row in integers()) {
        for op in ARITHMETIC {
            agree(&binary_expr(col("a"), op, col("b")), &row);
        }
    }

    #[test]
    fn arithmetic_of_two_integer_types_agrees([a, _] in integers(), [b, _] in integers()) {
        for op in [Operator::Plus, Operator::Minus, Operator::Multiply] {
            let lowered = agree(&call(op, col("a"), col("b")), &[a.clone(), b.clone()]);
            prop_assert!(matches!(lowered, RowExpr::Kernel(Kernel::Arithmetic(_), _)));
        }
    }

    #[test]
    fn decimal_arithmetic_agrees(row in [decimal(), decimal()]) {
        for op in [Operator::Plus, Operator::Minus, Operator::Multiply] {
            let lowered = agree(&binary_expr(col("a"), op, col("b")), &row);
            prop_assert!(matches!(lowered, RowExpr::Kernel(Kernel::Decimal(_), _)));
        }
    }

    #[test]
    fn decimals_of_any_type_agree(
        parts in [(-99..99_i128, 2..=38_u8, 0..=38_u8), (-99..99_i128, 2..=38_u8, 0..=38_u8)]
    ) {
        let row = parts.map(|(digits, precision, scale)| {
            ScalarValue::Decimal128(Some(digits), precision, (scale % (precision + 1)).cast_signed())
        });
        for op in [Operator::Plus, Operator::Minus, Operator::Multiply] {
            agree(&binary_expr(col("a"), op, col("b")), &row);
        }
    }

    #[test]
    fn concatenation_agrees(texts in [prop::option::of(".{0,3}"), prop::option::of(".{0,3}")]) {
        let expr = binary_expr(col("a"), Operator::StringConcat, col("b"));
        let lowered = agree(&expr, &texts.map(ScalarValue::Utf8));
        prop_assert!(matches!(lowered, RowExpr::Kernel(Kernel::Concat, _)));
    }

    #[test]
    fn casts_agree(row in prop_oneof![integers(), [decimal(), decimal()]]) {
        let from = PgType::of_field(&Field::new("", row[0].data_type(), true));
        let narrow = PgType::Numeric { precision: 5, scale: 1 };
        for to in [PgType::Int2, PgType::Int8, PgType::Float4, PgType::Text, narrow] {
            let arrows = agree(&cast(col("a"), to.arrow_type()), &row);
            prop_assert!(matches!(arrows, RowExpr::Kernel(Kernel::Cast(_), _)) || from == to);
            let ours = agree(&analyze::cast::converted(col("a"), from, to), &row);
            prop_assert!(matches!(ours, RowExpr::Kernel(Kernel::Convert(..), _)));
        }
    }

    #[test]
    fn functions_agree_and_are_resolved_once(row in prop_oneof![integers(), ordered(), [decimal(), decimal()]]) {
        let library = |name, arguments| meridian_sql_functions::call(name, arguments).unwrap();
        let joined = library("concat_ws", vec![lit("|"), col("a"), col("b")]);
        let mut calls = vec![
            library("strpos", vec![joined.clone(), lit("1")]),
            library("left", vec![joined.clone(), lit("2")]),
            library("string_to_array", vec![joined.clone(), lit("|")]),
            library("to_jsonb", vec![col("a")]),
            joined,
        ];
        if row[0].data_type().is_numeric() {
            let operations = [Operation::Add, Operation::Multiply, Operation::Divide];
            calls.extend(operations.map(|it| numeric::call(it, vec![col("a"), col("b")])));
            calls.push(numeric::call(Operation::Own, vec![col("a")]));
        }
        for call in calls {
            prop_assert!(matches!(agree(&call, &row), RowExpr::Kernel(Kernel::Call(..), _)));
        }
    }

    #[test]
    fn appending_to_an_array_agrees(
        [first, last] in prop_oneof![integers(), ordered(), decimal().prop_map(|it| [it.clone(), it])],
        length in prop::option::of(0..3_usize),
    ) {
        let element = first.data_type();
        let list = match length {
            Some(length) => ScalarValue::List(ScalarValue::new_list(&vec![first; length], &element, true)),
            None => ScalarValue::new_null_list(element, true, 1),
        };
        let append = meridian_sql_functions::call("array_append", vec![col("a"), col("b")]).unwrap();
        agree(&append, &[list, last]);
    }

    #[test]
    fn nested_expressions_agree(
        (row, expr) in integers().prop_flat_map(|row| {
            let trees = trees(&ScalarValue::new_zero(&row[0].data_type()).unwrap());
            (Just(row), trees)
        })
    ) {
        agree(&expr, &row);
    }
}
