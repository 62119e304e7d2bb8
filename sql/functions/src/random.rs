//! `random()` and `gen_random_uuid()`, which use the node's source of randomness.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, FixedSizeBinaryArray, Float64Array};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::logical_expr::{
    ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use meridian_sql_types::error::{external, not_deterministic};
use meridian_truetime::Env;

/// Both of them; without an environment they are refused.
#[must_use]
pub fn functions(env: Option<&Env>) -> Vec<Arc<ScalarUDF>> {
    let function = |name, answers| {
        let (env, signature) = (env.cloned(), Signature::nullary(Volatility::Volatile));
        Arc::new(ScalarUDF::from(Chance { name, answers, env, signature }))
    };
    vec![
        function("random", DataType::Float64),
        function("gen_random_uuid", DataType::FixedSizeBinary(16)),
    ]
}

#[derive(Debug)]
struct Chance {
    name: &'static str,
    answers: DataType,
    env: Option<Env>,
    signature: Signature,
}

impl PartialEq for Chance {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && self.env.is_some() == other.env.is_some()
    }
}

impl Eq for Chance {}

impl Hash for Chance {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

/// At least 0, less than 1.
#[expect(clippy::cast_precision_loss, reason = "no more bits are left than fit")]
fn real(env: &Env) -> f64 {
    (env.random() >> 11) as f64 / (1_u64 << 53) as f64
}

/// A UUID of version 4.
fn uuid(env: &Env) -> [u8; 16] {
    let random = u128::from(env.random()) << 64 | u128::from(env.random());
    let mut bytes = random.to_be_bytes();
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    bytes
}

impl ScalarUDFImpl for Chance {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.answers.clone())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let env = self.env.as_ref().ok_or_else(|| external(not_deterministic()))?;
        let rows = 0..args.number_rows;
        let values: ArrayRef = if self.answers == DataType::Float64 {
            Arc::new(Float64Array::from_iter_values(rows.map(|_| real(env))))
        } else {
            let ids = rows.map(|_| Some(uuid(env)));
            Arc::new(FixedSizeBinaryArray::try_from_sparse_iter_with_size(ids, 16)?)
        };
        Ok(ColumnarValue::Array(values))
    }
}
