//! Window functions over frames with an EXCLUDE clause. As in PostgreSQL, an aggregate is recomputed
//! for each row.

use std::ops::Range;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray};
use datafusion::arrow::compute::{filter, partition};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Schema};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::function::{
    AccumulatorArgs, PartitionEvaluatorArgs, WindowUDFFieldArgs,
};
use datafusion::logical_expr::{
    AggregateUDF, PartitionEvaluator, Signature, Volatility, WindowFunctionDefinition, WindowUDF,
    WindowUDFImpl, lit,
};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{Column, Literal};
use meridian_sql_parser::grammar::frame_exclusion::Exclusion;
use meridian_sql_types::error::external;
use meridian_sql_types::{SqlError, SqlState};

/// Makes a call leave rows out of its frames. Its arguments must have their final types, and `result` is
/// its field.
pub fn apply(call: &mut WindowFunction, exclusion: Exclusion, result: FieldRef) {
    let reader = match (&call.fun, call.fun.name()) {
        _ if !(exclusion.current || exclusion.ties) => return,
        (WindowFunctionDefinition::AggregateUDF(function), _) => {
            call.params.args.push(call.params.filter.take().map_or(lit(true), |it| *it));
            Reader::Aggregate(Arc::clone(function))
        }
        (_, "first_value") => Reader::First,
        (_, "last_value") => Reader::Last,
        (_, "nth_value") => Reader::Nth,
        // The other functions ignore the frame.
        _ => return,
    };
    let (name, signature) =
        (call.fun.name().to_owned(), Signature::variadic_any(Volatility::Immutable));
    call.fun =
        Arc::new(WindowUDF::from(Excluding { name, signature, reader, exclusion, result })).into();
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Reader {
    /// Its FILTER is the last argument.
    Aggregate(Arc<AggregateUDF>),
    First,
    Last,
    Nth,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Excluding {
    name: String,
    signature: Signature,
    reader: Reader,
    exclusion: Exclusion,
    result: FieldRef,
}

impl WindowUDFImpl for Excluding {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn field(&self, args: WindowUDFFieldArgs<'_>) -> Result<FieldRef> {
        Ok(Arc::new(Field::clone(&self.result).with_name(args.name())))
    }

    fn partition_evaluator(
        &self,
        args: PartitionEvaluatorArgs<'_>,
    ) -> Result<Box<dyn PartitionEvaluator>> {
        // Some accumulators require a constant, such as the separator of `string_agg`.
        let argument =
            |(at, expr): (usize, &Arc<dyn PhysicalExpr>)| match expr.downcast_ref::<Literal>() {
                Some(_) => Arc::clone(expr),
                None => Arc::new(Column::new("argument", at)),
            };
        Ok(Box::new(Frames {
            function: self.clone(),
            arguments: args.input_exprs().iter().enumerate().map(argument).collect(),
            schema: Schema::new(args.input_fields().to_vec()),
            row: 0,
            groups: Vec::new(),
        }))
    }
}

/// Evaluates the rows of one partition, in their order.
#[derive(Debug)]
struct Frames {
    function: Excluding,
    arguments: Vec<Arc<dyn PhysicalExpr>>,
    schema: Schema,
    row: usize,
    /// The groups of peers. Without ORDER BY there are none, and all rows are peers.
    groups: Vec<Range<usize>>,
}

impl Frames {
    /// The parts of the current row's frame that are not excluded.
    fn kept(&self, frame: &Range<usize>) -> [Range<usize>; 3] {
        let (row, exclusion) = (self.row, self.function.exclusion);
        let peers = self.groups.get(self.groups.partition_point(|group| group.end <= row));
        let gap =
            if exclusion.ties { peers.cloned().unwrap_or(0..usize::MAX) } else { row..row + 1 };
        [0..gap.start, row..row + usize::from(!exclusion.current), gap.end..usize::MAX]
            .map(|part| part.start.max(frame.start)..part.end.min(frame.end))
    }

    fn aggregate(
        &self,
        function: &AggregateUDF,
        values: &[ArrayRef],
        parts: &[Range<usize>],
    ) -> Result<ScalarValue> {
        let width = self.arguments.len() - 1;
        let mut accumulator = function.accumulator(AccumulatorArgs {
            return_field: Arc::clone(&self.function.result),
            schema: &self.schema,
            ignore_nulls: false,
            order_bys: &[],
            is_reversed: false,
            name: function.name(),
            is_distinct: false,
            exprs: &self.arguments[..width],
            expr_fields: &self.schema.fields()[..width],
        })?;
        for part in parts.iter().filter(|part| !part.is_empty()) {
            let wanted = values[width].slice(part.start, part.len());
            if let Some(wanted) = wanted.as_boolean_opt().filter(|it| it.true_count() > 0) {
                let columns = values[..width]
                    .iter()
                    .map(|it| filter(&it.slice(part.start, part.len()), wanted));
                accumulator.update_batch(&columns.collect::<Result<Vec<_>, _>>()?)?;
            }
        }
        accumulator.evaluate()
    }
}

impl PartitionEvaluator for Frames {
    fn uses_window_frame(&self) -> bool {
        true
    }

    /// `values` has the arguments of the whole partition, and then its sort keys.
    fn evaluate(&mut self, values: &[ArrayRef], frame: &Range<usize>) -> Result<ScalarValue> {
        let (row, keys) = (self.row, &values[self.arguments.len()..]);
        if row == 0 && !keys.is_empty() {
            self.groups = partition(keys)?.ranges();
        }
        let parts = self.kept(frame);
        self.row += 1;
        let mut rows = parts.iter().cloned().flatten();
        let chosen = match &self.function.reader {
            Reader::Aggregate(function) => return self.aggregate(function, values, &parts),
            Reader::First => rows.next(),
            Reader::Last => rows.next_back(),
            Reader::Nth => {
                match ScalarValue::try_from_array(&values[1], row)?.cast_to(&DataType::Int64)? {
                    ScalarValue::Int64(Some(..=0)) => {
                        let message = "argument of nth_value must be greater than zero";
                        return Err(external(SqlError::new(
                            SqlState::INVALID_ARGUMENT_FOR_NTH_VALUE,
                            message,
                        )));
                    }
                    ScalarValue::Int64(Some(place)) => {
                        usize::try_from(place - 1).ok().and_then(|it| rows.nth(it))
                    }
                    _ => None,
                }
            }
        };
        match chosen {
            Some(row) => ScalarValue::try_from_array(&values[0], row),
            None => ScalarValue::try_new_null(values[0].data_type()),
        }
    }
}
