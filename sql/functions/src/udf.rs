//! The adapter through which DataFusion calls a function.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::config::ConfigOptions;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature as Accepts, Volatility,
};
use meridian_sql_types::error::external;
use meridian_sql_types::{BaseType, PgType, SqlError, session_format};

use crate::function::{Body, Function, Functions};
use crate::resolved_call::ResolvedCall;
use crate::signature::{Given, Kind, Signature, resolve};

/// The functions of one name.
#[derive(Clone)]
pub(crate) struct Udf {
    name: &'static str,
    overloads: Arc<[Function]>,
    accepts: Accepts,
}

impl Udf {
    pub(crate) fn new(overloads: &[Function]) -> Self {
        let by_change = |volatility| match volatility {
            Volatility::Immutable => 0,
            Volatility::Stable => 1,
            Volatility::Volatile => 2,
        };
        let volatility = overloads.iter().map(|function| function.volatility);
        let volatility = volatility.max_by_key(|volatility| by_change(*volatility));
        Self {
            name: overloads.first().map_or("", |function| function.signature.name),
            overloads: overloads.into(),
            accepts: Accepts::user_defined(volatility.unwrap_or(Volatility::Immutable)),
        }
    }

    /// The one function that a call means, whatever becomes known of its arguments.
    pub(crate) fn settled(function: &Function) -> Self {
        Self::new(std::slice::from_ref(function))
    }

    pub(crate) fn overloads(&self) -> &[Function] {
        &self.overloads
    }

    #[cfg(test)]
    pub(crate) fn signatures(&self) -> impl Iterator<Item = &Signature> {
        self.overloads.iter().map(|function| &function.signature)
    }

    pub(crate) fn rows(&self) -> Option<PgType> {
        self.overloads.iter().find_map(|function| match function.signature.returns {
            Kind::Rows(rows) => Some(rows),
            _ => None,
        })
    }

    pub(crate) fn resolve(&self, given: &[Given]) -> Result<&Function, SqlError> {
        resolve(self.name, &self.overloads, |function: &Function| &function.signature, given)
    }

    /// Resolves a call with these arguments, of which some may be constants.
    pub(crate) fn call(
        &self,
        fields: &[FieldRef],
        constants: &[Option<&ScalarValue>],
        returns: &Field,
        options: &ConfigOptions,
    ) -> Result<ResolvedCall> {
        let given = given(fields, constants);
        let function = self.resolve(&given).map_err(external)?;
        let element = element(&function.signature, &given, fields);
        Ok(ResolvedCall::new(function, &given, element, returns, session_format(options)?))
    }
}

impl fmt::Debug for Udf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Udf").field(&self.name).finish()
    }
}

impl PartialEq for Udf {
    fn eq(&self, other: &Self) -> bool {
        let session = |this: &Self| match &this.overloads.first()?.body {
            Body::Plain(_) => None,
            Body::OfSession(body) => Some(Arc::as_ptr(body).cast::<()>()),
        };
        self.name == other.name && session(self) == session(other)
    }
}

impl Eq for Udf {}

impl Hash for Udf {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

pub(crate) fn given(fields: &[FieldRef], constants: &[Option<&ScalarValue>]) -> Vec<Given> {
    let constant = |at: usize| constants.get(at).copied().flatten();
    fields.iter().enumerate().map(|(at, field)| Given::of(field, constant(at))).collect()
}

impl ScalarUDFImpl for Udf {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Accepts {
        &self.accepts
    }

    fn is_strict(&self) -> bool {
        self.overloads.iter().all(|function| function.strict)
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        internal_err!("{} answers by its arguments", self.name)
    }

    /// What isn't taken is refused when the answer's type is asked for, which knows more of the arguments.
    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        Ok(types.to_vec())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let given = given(args.arg_fields, args.scalar_arguments);
        let function = self.resolve(&given).map_err(external)?;
        let fields = args.arg_fields;
        let data_type = match function.signature.returns {
            Kind::Is(PgType::Regtype) if matches!(function.body, Body::Plain(_)) => {
                // By name: there is no catalog to look an object id up.
                let told = PgType::Regtype.field(self.name, true).with_data_type(DataType::Utf8);
                return Ok(Arc::new(told));
            }
            Kind::Item => {
                let item = fields.iter().find_map(|field| match field.data_type() {
                    DataType::List(item) | DataType::LargeList(item) => Some(item),
                    _ => None,
                });
                let item =
                    item.map_or(Field::new("", DataType::Null, true), |item| item.as_ref().clone());
                let item = told(item, given.first().map(|array| array.pg_type.base()));
                return Ok(Arc::new(item.with_name(self.name).with_nullable(true)));
            }
            Kind::Rows(pg_type) => {
                DataType::List(Arc::new(pg_type.field(Field::LIST_FIELD_DEFAULT_NAME, true)))
            }
            Kind::Is(pg_type) => return Ok(Arc::new(pg_type.field(self.name, true))),
            Kind::Any | Kind::Element => {
                let element = element(&function.signature, &given, fields);
                return Ok(Arc::new(
                    element.as_ref().clone().with_name(self.name).with_nullable(true),
                ));
            }
            Kind::Array => {
                let element = element(&function.signature, &given, fields);
                let depth = depth(&function.signature, fields);
                (1..depth).fold(DataType::List(element), |list, _| DataType::new_list(list, true))
            }
        };
        Ok(Arc::new(Field::new(self.name, data_type, true)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let constants: Vec<_> = args.args.iter().map(constant).collect();
        let call =
            self.call(&args.arg_fields, &constants, &args.return_field, &args.config_options)?;
        call.for_batch(&args.args, args.number_rows)
    }
}

fn constant(value: &ColumnarValue) -> Option<&ScalarValue> {
    match value {
        ColumnarValue::Scalar(value) => Some(value),
        ColumnarValue::Array(_) => None,
    }
}

/// The field of an array's elements, with the type that only the array's own field tells.
fn told(element: Field, base: Option<BaseType>) -> Field {
    match base.map(BaseType::plain) {
        Some(own @ (PgType::Json | PgType::Jsonb | PgType::Varchar(_) | PgType::Char(_)))
            if element.data_type() == &DataType::Utf8 && element.metadata().is_empty() =>
        {
            own.field(element.name(), true)
        }
        Some(own)
            if own.is_oid() && own != PgType::Oid && element.data_type() == &DataType::UInt32 =>
        {
            own.field(element.name(), true)
        }
        _ => element,
    }
}

/// The innermost elements of a list.
fn innermost(field: &FieldRef) -> &FieldRef {
    match field.data_type() {
        DataType::List(item) | DataType::LargeList(item) => innermost(item),
        _ => field,
    }
}

/// What the elements and arrays of a call are made of.
fn element(signature: &Signature, given: &[Given], fields: &[FieldRef]) -> FieldRef {
    let common = signature.element(given).unwrap_or(PgType::Unknown);
    let mut found: Option<FieldRef> = None;
    for (at, (given, field)) in given.iter().zip(fields).enumerate() {
        if !matches!(signature.parameter(at), Kind::Element | Kind::Array)
            || given.pg_type == PgType::Unknown
        {
            continue;
        }
        let own = &Arc::new(told(innermost(field).as_ref().clone(), Some(given.pg_type.base())));
        let same = PgType::of_field(own).base() == common.base()
            && found.as_ref().is_none_or(|found| found.data_type() == own.data_type());
        // Of different numbers each keeps its scale.
        found = Some(if same { Arc::clone(own) } else { Arc::new(common.field("", true)) });
    }
    let (name, nullable) = (Field::LIST_FIELD_DEFAULT_NAME, true);
    match found {
        Some(found) => Arc::new(found.as_ref().clone().with_name(name).with_nullable(nullable)),
        None if common == PgType::Unknown => Arc::new(PgType::Text.field(name, nullable)),
        None => Arc::new(common.field(name, nullable)),
    }
}

/// The dimensions of an array that is answered: as many as the arguments have at most.
fn depth(signature: &Signature, fields: &[FieldRef]) -> usize {
    let depth = |(at, field): (usize, &FieldRef)| {
        let (mut depth, mut data_type) = (0, field.data_type());
        while let DataType::List(item) | DataType::LargeList(item) = data_type {
            (depth, data_type) = (depth + 1, item.data_type());
        }
        if signature.parameter(at) == Kind::Array { depth } else { 1 }
    };
    fields.iter().enumerate().map(depth).max().unwrap_or(1).max(1)
}

/// The functions as DataFusion calls them, one for each name.
#[must_use]
pub fn bound(functions: Vec<Functions>) -> Vec<ScalarUDF> {
    let mut all: Vec<Function> = functions.into_iter().flat_map(|functions| functions.0).collect();
    all.sort_by_key(|function| function.signature.name);
    let same = |one: &Function, other: &Function| one.signature.name == other.signature.name;
    all.chunk_by(same).map(|overloads| ScalarUDF::from(Udf::new(overloads))).collect()
}
