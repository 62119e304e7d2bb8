//! Casts to domains. The cast to the base type becomes the argument of a function that checks the
//! domain's constraints and returns it, so the operand is evaluated once.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, RecordBatch};
use datafusion::arrow::datatypes::{DataType, FieldRef, Schema, SchemaRef};
use datafusion::common::{DFSchema, Result, ScalarValue, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::{CatalogSnapshot, TypeInfo};
use meridian_sql_functions::arithmetic::checked::checked;
use meridian_sql_types::error::external;
use meridian_sql_types::{PgType, SessionFormat, SqlError, SqlState, assign};

use super::Scope;
use crate::error_mapping::sql_error;
use crate::expr::column_of;
use crate::tree::Tree;

/// The start of the name of a domain's function; the domain's object id follows.
const PREFIX: &str = "meridian_domain_";

/// The name of the function that checks a value of a domain.
pub(super) fn function_name(domain: &TypeInfo) -> String {
    format!("{PREFIX}{}", domain.oid())
}

/// The conditions on `VALUE` that a value of a type must not violate, each with its error. Those of
/// its base domains come first.
pub(crate) fn conditions(
    snapshot: &CatalogSnapshot,
    of: &TypeInfo,
) -> Result<Vec<(ast::Expr, SqlError)>, SqlError> {
    let (name, mut conditions) = (&of.name, Vec::new());
    let domains: Vec<_> = snapshot.with_base_domains(of).filter_map(TypeInfo::domain).collect();
    if domains.iter().any(|domain| domain.not_null) {
        let message = format!("domain {name} does not allow null values");
        let value = Box::new(ast::Expr::Identifier(ast::Ident::new("value")));
        let error = SqlError::new(SqlState::NOT_NULL_VIOLATION, message);
        conditions.push((ast::Expr::IsNotNull(value), error));
    }
    for check in domains.iter().rev().flat_map(|domain| &domain.checks) {
        let message =
            format!("value for domain {name} violates check constraint \"{}\"", check.name);
        let error = SqlError::new(SqlState::CHECK_VIOLATION, message).constraint(&check.name);
        conditions.push((snapshot.expression(&check.expression)?, error));
    }
    Ok(conditions)
}

/// The columns that the conditions of a domain can name.
pub(crate) fn value_schema(base: PgType) -> Result<DFSchema, SqlError> {
    DFSchema::try_from(Schema::new(vec![base.field("value", true)])).map_err(|e| sql_error(&e))
}

/// The domain that the function with this name checks.
pub(super) fn checked_by<'s>(scope: &'s Scope, function: &str) -> Option<&'s TypeInfo> {
    scope.snapshot.type_by_oid(function.strip_prefix(PREFIX)?.parse().ok()?)
}

/// The function with this name, if it is that of a domain.
pub(super) fn function(scope: &Scope, name: &str) -> Option<Arc<ScalarUDF>> {
    let own = checked_by(scope, name)?;
    let (domain, scope) = (own.domain()?, scope.for_stored_expressions());
    let schema = value_schema(domain.base).ok()?;
    let mut volatility = Volatility::Immutable;
    let compile = |(condition, error)| {
        let condition = scope.analyzed(condition, &schema, &[])?;
        let _ = condition.any_node(|expr| {
            if let Expr::ScalarFunction(call) = expr {
                volatility = volatility.max(call.func.signature().volatility);
            }
            Ok(false)
        });
        let physical = scope.simplified(condition, &schema);
        let physical = physical.and_then(|it| checked(scope.physical_expression(&it, &schema)?));
        Ok((physical.map_err(|e| sql_error(&e))?, error))
    };
    let conditions =
        conditions(&scope.snapshot, own).and_then(|all| all.into_iter().map(compile).collect());
    Some(Arc::new(ScalarUDF::from(DomainCheck {
        name: name.to_owned(),
        schema: Arc::clone(schema.inner()),
        conditions,
        signature: Signature::any(1, volatility),
    })))
}

/// Checks a value of the base type against the domain with this object id, if that still exists.
pub(crate) fn check(scope: &Scope, oid: u32, value: &ScalarValue) -> Result<(), SqlError> {
    let Some(function) = function(scope, &format!("{PREFIX}{oid}")) else { return Ok(()) };
    let Some(domain) = function.inner().downcast_ref::<DomainCheck>() else { return Ok(()) };
    let values = column_of(vec![value.clone()], domain.schema.field(0).data_type());
    values.and_then(|values| domain.check(values)).map_err(|e| sql_error(&e))
}

/// Whether a function checks a domain in a way that holds for every session and at any time.
pub(super) fn is_immutable_check(function: &ScalarUDF) -> bool {
    function.inner().is::<DomainCheck>() && function.signature().volatility == Volatility::Immutable
}

#[derive(Debug)]
struct DomainCheck {
    name: String,
    /// One column of the base type.
    schema: SchemaRef,
    conditions: Result<Vec<(Arc<dyn PhysicalExpr>, SqlError)>, SqlError>,
    signature: Signature,
}

impl DomainCheck {
    fn check(&self, values: ArrayRef) -> Result<()> {
        // An array may have more dimensions than the type of the column says.
        let field = self.schema.field(0).clone().with_data_type(values.data_type().clone());
        let batch = RecordBatch::try_new(Arc::new(Schema::new(vec![field])), vec![values])?;
        for (condition, error) in self.conditions.as_ref().map_err(|it| external(it.clone()))? {
            let met = condition.evaluate(&batch)?.into_array(batch.num_rows())?;
            if met.as_boolean_opt().is_some_and(|met| met.false_count() > 0) {
                return Err(external(error.clone()));
            }
        }
        Ok(())
    }
}

impl PartialEq for DomainCheck {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for DomainCheck {}

impl Hash for DomainCheck {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl ScalarUDFImpl for DomainCheck {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        internal_err!("{} has the type of its argument", self.name)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let Some(given) = args.arg_fields.first() else { return internal_err!("no argument") };
        let field = self.schema.field(0).clone().with_data_type(given.data_type().clone());
        Ok(Arc::new(field.with_name(&self.name)))
    }

    fn invoke_with_args(&self, mut args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let Some(value) = args.args.pop() else { return internal_err!("no argument") };
        let (mut values, base) = (value.to_array(args.number_rows)?, self.schema.field(0));
        if values.data_type() != base.data_type() {
            let (from, to) = (PgType::of_field(&args.arg_fields[0]), PgType::of_field(base));
            values = assign::cast_array(&values, from, to, &SessionFormat::default())
                .map_err(external)?;
        }
        self.check(values)?;
        Ok(value)
    }
}
