//! Runs a call whose overload is chosen, for a batch or for one row.

use std::fmt;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, ListArray, new_null_array};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{ColumnarValue, Volatility};
use meridian_sql_types::cell::Cell;
use meridian_sql_types::error::external;
use meridian_sql_types::numeric::unconstrained;
use meridian_sql_types::value::{self, NODE_MEMORY};
use meridian_sql_types::{
    BaseType, PgType, SessionFormat, SqlError, SqlState, Value, assign, text,
};

use crate::arguments::{Argument, Call, Values};
use crate::arithmetic::numeric::is_unconstrained;
use crate::function::{Body, Function, Outcome};
use crate::signature::{Given, Kind};

/// All that a call derives from the types of its arguments.
pub(crate) struct ResolvedCall {
    function: Function,
    parameters: Vec<Parameter>,
    /// The type of the polymorphic arguments, or of their elements.
    element: FieldRef,
    returns: DataType,
    format: SessionFormat,
}

/// How one argument is converted.
#[derive(Clone, Copy)]
struct Parameter {
    declared: Kind,
    source: PgType,
    target: PgType,
}

impl fmt::Debug for ResolvedCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.function.signature.fmt(f)
    }
}

impl ResolvedCall {
    pub(crate) fn new(
        function: &Function,
        given: &[Given],
        element: FieldRef,
        returns: &Field,
        format: SessionFormat,
    ) -> Self {
        let element_type = PgType::of_field(&element);
        let parameter = |(at, given): (usize, &Given)| {
            Parameter::new(function.signature.parameter(at), given.pg_type, element_type)
        };
        let parameters = given.iter().enumerate().map(parameter).collect();
        Self {
            function: function.clone(),
            parameters,
            element,
            returns: returns.data_type().clone(),
            format,
        }
    }

    pub(crate) fn for_batch(&self, values: &[ColumnarValue], rows: usize) -> Result<ColumnarValue> {
        let mut arguments = Vec::with_capacity(values.len());
        for (value, parameter) in values.iter().zip(&self.parameters) {
            arguments.push(parameter.with(match value {
                ColumnarValue::Scalar(value) => self.scalar_argument(value, parameter)?,
                ColumnarValue::Array(array) => {
                    Values::Column(self.converted(Arc::clone(array), parameter)?)
                }
            }));
        }
        if self.function.volatility != Volatility::Volatile
            && values.iter().all(|it| matches!(it, ColumnarValue::Scalar(_)))
        {
            return self.scalar_result(&arguments).map(ColumnarValue::Scalar);
        }
        let (mut results, mut size) = (Vec::with_capacity(rows), 0);
        for row in 0..rows {
            // A function has no access to the query's pool, and its results can be of any size.
            size += results.last().map_or(0, Value::size);
            if size > NODE_MEMORY {
                let name = self.function.signature.name;
                let detail = format!("The results of {name} exceed {NODE_MEMORY} bytes.");
                return Err(external(
                    SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory").detail(detail),
                ));
            }
            results.push(self.result(&arguments, row).map_err(external)?);
        }
        Ok(ColumnarValue::Array(value::array(&self.returns, results.iter())))
    }

    pub(crate) fn for_row(&self, values: &[&ScalarValue]) -> Result<ScalarValue> {
        let mut arguments = Vec::with_capacity(values.len());
        for (value, parameter) in values.iter().zip(&self.parameters) {
            arguments.push(parameter.with(self.scalar_argument(value, parameter)?));
        }
        self.scalar_result(&arguments)
    }

    fn scalar_argument<'v>(
        &self,
        value: &'v ScalarValue,
        parameter: &Parameter,
    ) -> Result<Values<'v>> {
        match Cell::of_scalar(value) {
            Some(cell) if parameter.needs_no_conversion() => Ok(Values::Cell(cell)),
            _ => self.converted(value.to_array()?, parameter).map(Values::Repeated),
        }
    }

    fn scalar_result(&self, arguments: &[Argument<'_>]) -> Result<ScalarValue> {
        if let (Some(body), DataType::List(item)) = (self.function.items, &self.returns)
            && let Some(items) =
                body(&Call { arguments, row: 0, format: &self.format }, item.data_type())
        {
            let offsets = OffsetBuffer::from_lengths([items.len()]);
            let list = ListArray::try_new(Arc::clone(item), offsets, items, None)?;
            return Ok(ScalarValue::List(Arc::new(list)));
        }
        Ok(match (self.result(arguments, 0).map_err(external)?, &self.returns) {
            (Value::Bool(value), DataType::Boolean) => value.into(),
            (Value::Int(value), DataType::Int32) => i32::try_from(value).ok().into(),
            (Value::Int(value), DataType::Int64) => value.into(),
            (Value::Number(number), own) if is_unconstrained(own) => {
                unconstrained::scalar(Some(unconstrained::pack(&number).map_err(external)?))
            }
            (Value::Text(text), DataType::Utf8) => {
                // Calvin limits the size of a value, which includes its spare capacity.
                let mut text = text.into_owned();
                text.shrink_to_fit();
                text.into()
            }
            (other, returns) => single(&value::array(returns, [other].iter()))?,
        })
    }

    fn result(&self, arguments: &[Argument<'_>], row: usize) -> Outcome {
        let (call, is_strict) =
            (Call { arguments, row, format: &self.format }, self.function.strict);
        match &self.function.body {
            Body::Plain(_) if is_strict && (0..call.len()).any(|at| call.is_null(at)) => {
                Ok(Value::Null)
            }
            Body::Plain(body) => body(&call)?.within(&self.returns),
            Body::OfSession(body) => {
                let values: Vec<_> = (0..call.len()).map(|at| call.value(at)).collect();
                if is_strict && values.contains(&Value::Null) {
                    Ok(Value::Null)
                } else {
                    body(&values)
                }
            }
        }
    }

    /// An argument as the function takes it.
    fn converted(&self, array: ArrayRef, parameter: &Parameter) -> Result<ArrayRef> {
        let (Parameter { declared, source, target }, data_type) = (*parameter, array.data_type());
        if data_type.is_null() {
            return Ok(new_null_array(&target.arrow_type(), array.len()));
        }
        if matches!(data_type, DataType::Utf8View | DataType::LargeUtf8) {
            let parameter = Parameter { declared: Kind::Is(target), ..*parameter };
            return self.converted(cast(&array, &DataType::Utf8)?, &parameter);
        }
        if parameter.needs_no_conversion() {
            return Ok(array);
        }
        if source == PgType::Unknown {
            // A literal, and so the same for all rows.
            let ScalarValue::Utf8(Some(written)) = ScalarValue::try_from_array(&array, 0)? else {
                return Ok(new_null_array(&target.arrow_type(), array.len()));
            };
            let value = text::parse(target, &written, &self.format).map_err(external)?;
            return value.to_array_of_size(array.len());
        }
        if target.is_array() && (!source.is_array() || PgType::of_field(&self.element).is_oid()) {
            let element = match declared {
                Kind::Is(PgType::Array(element)) => &element.plain().field("item", true),
                _ => self.element.as_ref(),
            };
            return Ok(cast(&array, &list_like(data_type, element))?);
        }
        assign::cast_array(&array, source, target, &self.format).map_err(external)
    }
}

impl Parameter {
    fn new(declared: Kind, source: PgType, element: PgType) -> Self {
        let target = match declared {
            Kind::Is(target) => target,
            Kind::Any | Kind::Item | Kind::Rows(_) if source == PgType::Unknown => PgType::Text,
            Kind::Any | Kind::Item | Kind::Rows(_) => source,
            Kind::Element => element,
            // The catalogs' vectors are read as they are.
            Kind::Array if matches!(source, PgType::Int2Vector | PgType::OidVector) => source,
            Kind::Array => PgType::Array(element.base()),
        };
        Self { declared, source, target }
    }

    fn needs_no_conversion(&self) -> bool {
        let Self { source, target, .. } = *self;
        if source == PgType::Unknown {
            return target.is_string();
        }
        source.base() == target.base() && source.is_array() == target.is_array()
            // Integers are numerics, too.
            || target == PgType::UnboundedNumeric && source.is_number()
            || target == PgType::Array(BaseType::Numeric)
            || source.is_string() && target.is_string()
    }

    fn with<'v>(&self, values: Values<'v>) -> Argument<'v> {
        Argument { values, pg_type: self.target, given: self.source }
    }
}

/// The only value of an array. A list keeps what is known of its elements.
fn single(array: &ArrayRef) -> Result<ScalarValue> {
    match array.as_list_opt::<i32>() {
        Some(list) => Ok(ScalarValue::List(Arc::new(list.clone()))),
        None => ScalarValue::try_from_array(array, 0),
    }
}

/// The type of arrays of as many dimensions, with these elements.
fn list_like(data_type: &DataType, element: &Field) -> DataType {
    match data_type {
        DataType::List(item) if matches!(item.data_type(), DataType::List(_)) => {
            DataType::new_list(list_like(item.data_type(), element), true)
        }
        _ => DataType::List(Arc::new(element.clone())),
    }
}
