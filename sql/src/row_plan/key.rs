//! Primary keys that equalities determine.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Operator};
use meridian_sql_catalog::{ColumnInfo, TableInfo, codec};
use meridian_sql_types::PgType;
use meridian_sql_types::row::RowCodec;

use crate::expr::{Input, Inputs, Row};
use crate::plan::placeholders::input_of;

/// A value for each column of a primary key.
#[derive(Debug)]
pub(super) struct WholeKey {
    pub(super) codec: RowCodec,
    values: Vec<(KeyValue, DataType)>,
}

#[derive(Debug)]
enum KeyValue {
    Constant(ScalarValue),
    Input(Input),
    /// A column of the outer row of a join.
    Outer(usize),
}

/// The two sides of each conjunct, first the one with columns. `None` for a conjunct that is no equality.
pub(super) fn equalities(filters: &[Expr]) -> impl Iterator<Item = Option<(&Expr, &Expr)>> {
    filters.iter().flat_map(split_conjunction).map(|filter| match filter {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right })
            if !right.any_column_refs() =>
        {
            Some((&**left, &**right))
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right })
            if !left.any_column_refs() =>
        {
            Some((&**right, &**left))
        }
        _ => None,
    })
}

impl WholeKey {
    /// The key for pairs of a column of the table and its value, which may be a column of `outer`.
    pub(super) fn new(
        table: &TableInfo,
        pairs: &[(&Expr, &Expr)],
        outer: &DFSchema,
    ) -> Option<Self> {
        let value = |column: &ColumnInfo| {
            let own = Some(column.pg_type).filter(|it| is_equal_by_bytes(*it))?.arrow_type();
            let is_column = |expr| {
                without_widening(expr, |_| Some(own.clone()))
                    .try_as_col()
                    .is_some_and(|it| it.name == column.name)
            };
            let value = pairs.iter().filter(|(side, _)| is_column(side)).find_map(|(_, value)| {
                let value = without_widening(value, |it| it.get_type(outer).ok());
                value.get_type(outer).ok().filter(|it| *it == own || it.is_signed_integer())?;
                match value {
                    Expr::Literal(value, _) => Some(KeyValue::Constant(value.clone())),
                    Expr::Placeholder(placeholder) => {
                        input_of(placeholder).ok().map(KeyValue::Input)
                    }
                    Expr::Column(column) => {
                        outer.maybe_index_of_column(column).map(KeyValue::Outer)
                    }
                    _ => None,
                }
            });
            value.zip(Some(own))
        };
        Some(Self {
            values: table.key_columns().map(value).collect::<Option<_>>()?,
            codec: codec::row_codec(table).ok()?,
        })
    }

    /// Returns `None` if a value is NULL, or its column cannot hold it.
    pub(super) fn encode(&self, outer: &[ScalarValue], inputs: &Inputs) -> Option<Vec<u8>> {
        let value = |(value, of): &(KeyValue, DataType)| match value {
            KeyValue::Constant(value) => converted(value, of),
            KeyValue::Input(input) => converted(&inputs.get(*input).ok()?, of),
            KeyValue::Outer(at) => converted(&outer[*at], of),
        };
        self.codec.key_of(&self.values.iter().map(value).collect::<Option<Row>>()?).ok()
    }
}

/// The operand of a cast from an integer to a wider one, or else the expression itself.
fn without_widening(expr: &Expr, type_of: impl Fn(&Expr) -> Option<DataType>) -> &Expr {
    let Expr::Cast(cast) = expr else { return expr };
    let to = cast.field.data_type();
    let widens = |from: DataType| {
        from.is_signed_integer()
            && to.is_signed_integer()
            && from.primitive_width() <= to.primitive_width()
    };
    if type_of(&cast.expr).is_some_and(widens) { &cast.expr } else { expr }
}

/// Whether two values of a type are equal exactly if their keys are the same bytes.
fn is_equal_by_bytes(of: PgType) -> bool {
    use PgType::{Bool, Date, Int2, Int4, Int8, Text, Timestamp, Timestamptz, Uuid, Varchar};
    matches!(
        of,
        Int2 | Int4 | Int8 | Text | Varchar(_) | Uuid | Bool | Date | Timestamp | Timestamptz
    )
}

fn converted(value: &ScalarValue, to: &DataType) -> Option<ScalarValue> {
    let number: i64 = match *value {
        ScalarValue::Int16(number) => number?.into(),
        ScalarValue::Int32(number) => number?.into(),
        ScalarValue::Int64(number) => number?,
        _ => return (!value.is_null() && value.data_type() == *to).then(|| value.clone()),
    };
    match to {
        DataType::Int16 => i16::try_from(number).ok().map(ScalarValue::from),
        DataType::Int32 => i32::try_from(number).ok().map(ScalarValue::from),
        DataType::Int64 => Some(number.into()),
        _ => None,
    }
}
