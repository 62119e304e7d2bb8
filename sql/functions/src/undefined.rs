//! A placeholder for an undefined function, which reports the error with the argument types.

use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature as Accepts, Volatility,
};
use meridian_sql_types::SqlError;
use meridian_sql_types::error::external;

use crate::library::is_postgresqls;
use crate::signature::undefined;
use crate::udf::given;

/// Stands for a function that isn't there, to refuse it with the types of its arguments.
#[must_use]
pub fn missing(name: &str) -> ScalarUDF {
    let accepts = Accepts::user_defined(Volatility::Immutable);
    ScalarUDF::from(Missing { name: name.to_owned(), accepts })
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Missing {
    name: String,
    accepts: Accepts,
}

impl ScalarUDFImpl for Missing {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Accepts {
        &self.accepts
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        internal_err!("{} doesn't exist", self.name)
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        Ok(types.to_vec())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        // DataFusion takes these for calls where they are nested in GROUPING SETS.
        if is_postgresqls(&self.name)
            || crate::extensions::is_unsupported(&self.name)
            || matches!(self.name.as_str(), "rollup" | "cube")
        {
            let message = format!("the function {} is not supported", self.name);
            return Err(external(SqlError::unsupported(message)));
        }
        let given = given(args.arg_fields, args.scalar_arguments);
        Err(external(undefined(&self.name, &given)))
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("{} doesn't exist", self.name)
    }
}
