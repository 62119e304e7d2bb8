//! `record_of('a', x, 'b', y)`: a row as one value, whose columns keep their types.

use std::sync::Arc;

use datafusion::arrow::array::StructArray;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Fields};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use meridian_sql_types::Value;

use crate::function::{Functions, of};

/// IS NULL and IS NOT NULL of a record test all its fields, so neither may be true.
pub(super) fn null_tests() -> Vec<Functions> {
    vec![
        of("record_is_null(any) bool", |c| {
            Ok(c.list(0).iter().all(|it| *it == Value::Null).into())
        })
        .lenient(),
        of("record_is_not_null(any) bool", |c| {
            Ok((!c.is_null(0) && !c.list(0).contains(&Value::Null)).into())
        })
        .lenient(),
    ]
}

const NAME: &str = "record_of";

pub(super) fn function() -> ScalarUDF {
    ScalarUDF::from(Record { signature: Signature::user_defined(Volatility::Immutable) })
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Record {
    signature: Signature,
}

impl ScalarUDFImpl for Record {
    fn name(&self) -> &'static str {
        NAME
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        internal_err!("{NAME} answers by its arguments")
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        Ok(types.to_vec())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let pairs = args.scalar_arguments.as_chunks().0.iter().zip(args.arg_fields.as_chunks().0);
        let field = |(names, fields): (&[Option<&ScalarValue>; 2], &[FieldRef; 2])| match names[0] {
            Some(ScalarValue::Utf8(Some(name))) => {
                Ok(fields[1].as_ref().clone().with_name(name).with_nullable(true))
            }
            _ => internal_err!("{NAME} needs names"),
        };
        let fields = pairs.map(field).collect::<Result<Fields>>()?;
        Ok(Arc::new(Field::new(NAME, DataType::Struct(fields), true)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let DataType::Struct(fields) = args.return_field.data_type() else {
            return internal_err!("a record that is none");
        };
        let is_scalar = args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let rows = if is_scalar { 1 } else { args.number_rows };
        let values = args.args.into_iter().skip(1).step_by(2).map(|value| value.into_array(rows));
        let record = StructArray::try_new(fields.clone(), values.collect::<Result<_>>()?, None)?;
        if is_scalar {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&record, 0)?));
        }
        Ok(ColumnarValue::Array(Arc::new(record)))
    }
}
