//! Calls for single rows, which choose their overload once and mostly need no arrays.

use datafusion::arrow::datatypes::{Field, FieldRef};
use datafusion::common::config::ConfigOptions;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::ScalarUDF;

use crate::arithmetic::numeric::{Operation, is_unconstrained};
use crate::resolved_call::ResolvedCall;
use crate::udf::Udf;

/// The call of a function with arguments of known types.
#[derive(Debug)]
#[non_exhaustive]
pub struct RowCall(Callee);

#[derive(Debug)]
enum Callee {
    Library(Box<ResolvedCall>),
    Numeric(Operation),
}

impl RowCall {
    /// Returns `None` if the function can be called only through DataFusion.
    #[must_use]
    pub fn new(
        function: &ScalarUDF,
        fields: &[FieldRef],
        constants: &[Option<&ScalarValue>],
        returns: &Field,
        options: &ConfigOptions,
    ) -> Option<Self> {
        if let Some(udf) = function.inner().downcast_ref::<Udf>() {
            let call = udf.call(fields, constants, returns, options).ok()?;
            return Some(Self(Callee::Library(Box::new(call))));
        }
        let operation = Operation::of_function(function)?;
        is_unconstrained(returns.data_type()).then_some(Self(Callee::Numeric(operation)))
    }

    /// The result for values that have exactly the types of the fields.
    ///
    /// # Errors
    /// Those of the function.
    pub fn invoke(&self, values: &[&ScalarValue]) -> Result<ScalarValue> {
        match &self.0 {
            Callee::Library(call) => call.for_row(values),
            Callee::Numeric(operation) => operation.of_scalars(values),
        }
    }
}
