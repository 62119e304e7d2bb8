//! `now()` and related functions, which return the transaction's time, not the machine's.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use meridian_sql_types::assign::cast;
use meridian_sql_types::error::external;
use meridian_sql_types::{PgType, SessionFormat, session_format};

/// All of them.
#[must_use]
pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let function = |name: &'static str, aliases: &[&str], answers: PgType| {
        Arc::new(ScalarUDF::from(ClockFunction {
            name,
            aliases: aliases.iter().map(|&alias| alias.to_owned()).collect(),
            answers,
            signature: Signature::nullary(Volatility::Stable),
        }))
    };
    let instants =
        ["current_timestamp", "transaction_timestamp", "statement_timestamp", "clock_timestamp"];
    vec![
        function("now", &instants, PgType::Timestamptz),
        function("localtimestamp", &[], PgType::Timestamp),
        function("current_date", &["today"], PgType::Date),
        function("localtime", &["current_time"], PgType::Time),
    ]
}

/// The type that a function returns, if it is one of these.
#[must_use]
pub fn result_type(function: &ScalarUDF) -> Option<PgType> {
    function.inner().downcast_ref::<ClockFunction>().map(|function| function.answers)
}

/// What the function of a type returns, so many microseconds after the epoch.
///
/// # Errors
/// If the type cannot hold that time.
pub fn value(micros: i64, as_type: PgType, format: &SessionFormat) -> Result<ScalarValue> {
    let instant = ScalarValue::TimestampMicrosecond(Some(micros), Some(Arc::from("UTC")));
    cast(&instant, PgType::Timestamptz, as_type, format).map_err(external)
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct ClockFunction {
    name: &'static str,
    aliases: Vec<String>,
    answers: PgType,
    signature: Signature,
}

impl ScalarUDFImpl for ClockFunction {
    fn name(&self) -> &str {
        self.name
    }

    fn aliases(&self) -> &[String] {
        &self.aliases
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.answers.arrow_type())
    }

    fn return_field_from_args(&self, _: ReturnFieldArgs) -> Result<FieldRef> {
        Ok(Arc::new(Field::new(self.name, self.answers.arrow_type(), false)))
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("{}() is answered while planning", self.name)
    }

    fn simplify(&self, args: Vec<Expr>, info: &SimplifyContext) -> Result<ExprSimplifyResult> {
        let Some(now) = info.query_execution_start_time() else {
            return Ok(ExprSimplifyResult::Original(args));
        };
        let format = session_format(info.config_options())?;
        let value = value(now.timestamp_micros(), self.answers, &format)?;
        Ok(ExprSimplifyResult::Simplified(Expr::Literal(value, None)))
    }
}
