//! Calls that only the session can carry out: user functions, `set_config`, `pg_sleep` and advisory locks.
//!
//! An expression cannot wait. When it meets such calls, it records them and ends its statement with an
//! error. The session carries them out and restarts the statement, which then finds their results.
//! Nothing was sent or written by then. A whole batch of rows is recorded at once.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use datafusion::arrow::array::new_empty_array;
use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    TypeSignature, Volatility,
};
use meridian_sql_catalog::CatalogSnapshot;
use meridian_sql_types::PgType::{Bool, Float8, Int4, Int8, Text, Void};
use meridian_sql_types::error::external;
use meridian_sql_types::{PgType, SqlError, SqlState};

/// The start of the names under which user functions are planned; the id follows.
pub(super) const USER_FUNCTION: &str = "meridian_function_";

/// The parameter lists and the result of a built-in function that the session carries out.
pub(super) fn built_in(name: &str) -> Option<(&'static [&'static [PgType]], PgType)> {
    const KEYS: &[&[PgType]] = &[&[Int8], &[Int4, Int4]];
    Some(match name {
        "set_config" => (&[&[Text, Text, Bool]], Text),
        "pg_sleep" => (&[&[Float8]], Void),
        "pg_advisory_unlock_all" => (&[&[]], Void),
        _ => match name.strip_suffix("_shared").unwrap_or(name) {
            "pg_advisory_lock" | "pg_advisory_xact_lock" => (KEYS, Void),
            "pg_try_advisory_lock" | "pg_try_advisory_xact_lock" | "pg_advisory_unlock" => {
                (KEYS, Bool)
            }
            _ => return None,
        },
    })
}

/// One call.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) name: Arc<str>,
    pub(crate) arguments: Vec<ScalarValue>,
}

impl Call {
    /// The id of the user function that it calls.
    pub(crate) fn function(&self) -> Option<u64> {
        self.name.strip_prefix(USER_FUNCTION)?.parse().ok()
    }

    /// `Debug` tells apart all values of a type.
    fn key(&self) -> String {
        format!("{self:?}")
    }
}

/// The calls of a session's current statement.
#[derive(Debug, Default)]
pub(crate) struct SessionCalls {
    /// The statement's plan has such a function.
    expected: AtomicBool,
    asked: Mutex<Vec<Call>>,
    results: Mutex<Results>,
}

/// The results of a statement's calls so far.
#[derive(Debug, Default)]
pub(crate) struct Results {
    /// By call, with the number of those that this run of the statement has used.
    by_call: BTreeMap<String, (Vec<ScalarValue>, usize)>,
    /// The calls of the last round.
    latest: Vec<String>,
}

impl Results {
    /// Prepares a restart after a round of calls.
    pub(crate) fn add(&mut self, round: Vec<(Call, ScalarValue)>) {
        self.latest.clear();
        for (call, result) in round {
            self.latest.push(call.key());
            self.by_call.entry(call.key()).or_default().0.push(result);
        }
        self.by_call.values_mut().for_each(|(_, used)| *used = 0);
    }

    /// Whether the last run has made other calls than the one before, so that restarts would not end.
    pub(crate) fn diverge(&self) -> bool {
        !self.latest.is_empty() && self.latest.iter().all(|key| self.by_call[key].1 == 0)
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SessionCalls {
    /// Whether the statement may still restart, so that its rows must not be sent yet.
    pub(crate) fn are_expected(&self) -> bool {
        self.expected.load(Ordering::Relaxed)
    }

    /// Whether the statement has ended for calls.
    pub(crate) fn are_asked(&self) -> bool {
        !locked(&self.asked).is_empty()
    }

    /// The calls for which the statement has ended.
    pub(crate) fn take_asked(&self) -> Vec<Call> {
        std::mem::take(&mut locked(&self.asked))
    }

    /// Begins a run of a statement with these results, and returns those of the run before.
    pub(crate) fn replace(&self, results: Results) -> Results {
        self.expected.store(false, Ordering::Relaxed);
        locked(&self.asked).clear();
        std::mem::replace(&mut locked(&self.results), results)
    }

    /// The function of this name, if it is one that the session carries out.
    pub(super) fn function(
        self: &Arc<Self>,
        catalog: &CatalogSnapshot,
        name: &str,
    ) -> Option<Arc<ScalarUDF>> {
        let (returns, volatile) = match name.strip_prefix(USER_FUNCTION) {
            Some(id) => {
                let function = catalog.function_by_id(id.parse().ok()?)?;
                (function.returns, function.traits.volatility == 'v')
            }
            None => (built_in(name)?.1, true),
        };
        self.expected.store(true, Ordering::Relaxed);
        let signature = Signature::one_of(
            vec![TypeSignature::Nullary, TypeSignature::VariadicAny],
            Volatility::Volatile,
        );
        Some(Arc::new(ScalarUDF::from(Function {
            name: name.into(),
            returns,
            volatile,
            signature,
            calls: Arc::clone(self),
        })))
    }
}

#[derive(Debug)]
struct Function {
    name: Arc<str>,
    returns: PgType,
    /// Equal arguments need a call each.
    volatile: bool,
    signature: Signature,
    calls: Arc<SessionCalls>,
}

impl PartialEq for Function {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Function {}

impl Hash for Function {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl ScalarUDFImpl for Function {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.returns.arrow_type())
    }

    fn return_field_from_args(&self, _: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        Ok(Arc::new(self.returns.field(&self.name, true)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        if args.number_rows == 0 {
            return Ok(ColumnarValue::Array(new_empty_array(&self.returns.arrow_type())));
        }
        let (mut results, mut values, mut asked) =
            (locked(&self.calls.results), Vec::new(), Vec::new());
        for row in 0..args.number_rows {
            let argument = |argument: &ColumnarValue| match argument {
                ColumnarValue::Scalar(value) => Ok(value.clone()),
                ColumnarValue::Array(array) => ScalarValue::try_from_array(array, row),
            };
            let arguments = args.args.iter().map(argument).collect::<Result<_>>()?;
            let call = Call { name: Arc::clone(&self.name), arguments };
            let (known, used) = results.by_call.entry(call.key()).or_default();
            match known.get(if self.volatile { *used } else { 0 }) {
                Some(value) => values.push(value.clone()),
                None if self.volatile || *used == 0 => asked.push(call),
                None => {}
            }
            *used += 1;
        }
        if values.len() == args.number_rows {
            return ScalarValue::iter_to_array(values).map(ColumnarValue::Array);
        }
        locked(&self.calls.asked).extend(asked);
        let message = "user functions, set_config, pg_sleep and advisory locks are not supported in this kind of statement";
        Err(external(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)))
    }
}
