//! The values of variables: reading them, and assigning to them and to their parts.

use std::collections::VecDeque;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, ListArray, StructArray};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::ScalarValue;
use meridian_sql_catalog::relation_oid;
use meridian_sql_functions::with_precision;
use meridian_sql_types::assign::{assign, check};
use meridian_sql_types::text::format_scalar;
use meridian_sql_types::{PgType, SessionFormat, SqlError, SqlState};

use super::Run;
use crate::error_mapping::sql_error;
use crate::expr::{column_of, value_at};
use crate::plan::object_names::for_assignment;
use crate::plan::{Parameters, domains};
use crate::plpgsql::Executor;
use crate::plpgsql::budget::Budget;
use crate::plpgsql::program::{Calculation, Expression, Kind, Part, Target, Use, Variable};

/// The most elements that assignments can give an array.
const MAX_ELEMENTS: usize = 1 << 22;

/// A value with its type. A row is a struct.
#[derive(Clone, Debug)]
pub(super) struct Typed {
    pub(super) pg_type: PgType,
    pub(super) value: ScalarValue,
}

/// The names and values of a row's columns.
pub(super) type Fields = Vec<(String, Typed)>;

/// What a variable holds.
#[derive(Clone, Debug)]
pub(super) enum Value {
    One(ScalarValue),
    /// An array whose elements are assigned one by one, and the subscript of the first.
    Elements(i32, VecDeque<ScalarValue>),
    Row(Fields),
    /// A row that is NULL, or a record that has not been assigned.
    NoRow,
}

pub(in crate::plpgsql) fn null(pg_type: PgType) -> Result<ScalarValue, SqlError> {
    ScalarValue::try_from(&pg_type.arrow_type()).map_err(|error| sql_error(&error))
}

/// A list with one row, which has these items.
pub(super) fn list(items: ArrayRef) -> ScalarValue {
    let field = Arc::new(Field::new_list_field(items.data_type().clone(), true));
    ScalarValue::List(Arc::new(ListArray::new(
        field,
        OffsetBuffer::from_lengths([items.len()]),
        items,
        None,
    )))
}

impl Typed {
    pub(super) fn new(pg_type: PgType, value: ScalarValue) -> Self {
        Self { pg_type, value }
    }

    pub(super) fn null(pg_type: PgType) -> Result<Self, SqlError> {
        null(pg_type).map(|value| Self { pg_type, value })
    }

    pub(super) fn of_row(fields: &Fields) -> Result<Self, SqlError> {
        let column = |(name, it): &(String, Self)| {
            let field = it.pg_type.field(name, true).with_data_type(it.value.data_type());
            Ok((Arc::new(field), it.value.to_array().map_err(|error| sql_error(&error))?))
        };
        let columns: Vec<_> = fields.iter().map(column).collect::<Result<_, SqlError>>()?;
        let row = if columns.is_empty() {
            StructArray::new_empty_fields(1, None)
        } else {
            columns.into()
        };
        Ok(Self::new(PgType::Record, ScalarValue::Struct(Arc::new(row))))
    }

    /// The columns of a row; `None` for NULL.
    pub(super) fn fields(&self) -> Result<Option<Fields>, SqlError> {
        let row = match &self.value {
            value if value.is_null() => return Ok(None),
            ScalarValue::Struct(row) => row,
            _ if self.pg_type.is_string() || self.pg_type == PgType::Record => {
                return Err(SqlError::unsupported("converting a text to a row is not supported"));
            }
            _ => {
                return Err(SqlError::new(
                    SqlState::DATATYPE_MISMATCH,
                    "cannot assign non-composite value to a row",
                ));
            }
        };
        let field = |(field, column): (&Arc<Field>, _)| {
            let value = value_at(column, 0).map_err(|error| sql_error(&error))?;
            Ok((field.name().clone(), Self::new(PgType::of_field(field), value)))
        };
        row.fields().iter().zip(row.columns()).map(field).collect::<Result<_, _>>().map(Some)
    }

    /// The elements of an array with one dimension.
    pub(super) fn elements(&self) -> Result<VecDeque<ScalarValue>, SqlError> {
        let items = match &self.value {
            ScalarValue::List(list) if list.is_valid(0) => list.value(0),
            _ => return Ok(VecDeque::new()),
        };
        if matches!(items.data_type(), DataType::List(_)) {
            return Err(SqlError::unsupported(
                "the elements of a multidimensional array are not supported here",
            ));
        }
        (0..items.len()).map(|at| value_at(&items, at).map_err(|error| sql_error(&error))).collect()
    }

    /// Its text as a client would get it; `None` for NULL.
    pub(super) fn text(&self, format: &SessionFormat) -> Result<Option<String>, SqlError> {
        (!self.value.is_null())
            .then(|| format_scalar(&self.value, self.pg_type, format))
            .transpose()
    }

    /// The same as a parameter, whose type has no length.
    fn into_parameter(mut self) -> Self {
        if !matches!(self.pg_type, PgType::Char(_)) {
            self.pg_type = self.pg_type.without_modifier();
        }
        self
    }
}

impl Value {
    pub(super) fn initial(kind: &Kind) -> Result<Self, SqlError> {
        match kind {
            Kind::Of(pg_type) => null(*pg_type).map(Self::One),
            Kind::Row(_) | Kind::Record => Ok(Self::NoRow),
        }
    }
}

impl Variable {
    fn no_field(&self, field: &str) -> SqlError {
        SqlError::new(
            SqlState::UNDEFINED_COLUMN,
            format!("record \"{}\" has no field \"{field}\"", self.name),
        )
    }

    /// NULL, with the variable's row type if it has one.
    fn null_row(&self) -> Result<Typed, SqlError> {
        let Kind::Row(_) = self.kind else { return Typed::null(PgType::Record) };
        let row = Typed::of_row(&self.null_fields()?)?.value.data_type();
        ScalarValue::try_new_null(&row)
            .map(|it| Typed::new(PgType::Record, it))
            .map_err(|error| sql_error(&error))
    }

    /// The columns of a row variable that is NULL.
    fn null_fields(&self) -> Result<Fields, SqlError> {
        let Kind::Row(columns) = &self.kind else {
            let message = format!("record \"{}\" is not assigned yet", self.name);
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        };
        columns.iter().map(|(name, pg_type)| Ok((name.clone(), Typed::null(*pg_type)?))).collect()
    }
}

impl<'r> Run<'r> {
    pub(super) fn read(&self, Use { variable, part }: &Use) -> Result<Typed, SqlError> {
        let (own, value) = (&self.program.variables[*variable], &self.values[*variable]);
        let pg_type = if let Kind::Of(pg_type) = own.kind { pg_type } else { PgType::Record };
        let field = |fields: &Fields, name: &str| {
            let found = fields.iter().find(|(own, _)| own == name);
            found.map(|(_, it)| it.clone()).ok_or_else(|| own.no_field(name))
        };
        let typed = match (value, part) {
            (_, Part::ElementAt(index)) => self.element(*variable, pg_type, Some(*index))?,
            (_, Part::Element(index)) => match &self.values[*index] {
                Value::One(ScalarValue::Int32(index)) => {
                    self.element(*variable, pg_type, *index)?
                }
                _ => self.element(*variable, pg_type, None)?,
            },
            (Value::Elements(first, _), Part::Shift) => {
                Typed::new(PgType::Int4, first.saturating_sub(1).into())
            }
            (_, Part::Shift) => Typed::new(PgType::Int4, 0.into()),
            (Value::Elements(first, values), Part::Bounds) if *first != 1 => {
                let last = i64::from(*first) + i64::try_from(values.len()).unwrap_or_default() - 1;
                Typed::new(PgType::Text, format!("[{first}:{last}]=").into())
            }
            (_, Part::Bounds) => Typed::new(PgType::Text, "".into()),
            (Value::Row(fields), Part::Field(name)) => field(fields, name)?,
            (_, Part::Field(name)) => field(&own.null_fields()?, name)?,
            (Value::One(value), _) => Typed::new(pg_type, value.clone()),
            (Value::Elements(1, values), _) | (Value::Elements(_, values), Part::Values) => {
                let items = column_of(values.clone().into(), &pg_type.base().plain().arrow_type());
                Typed::new(pg_type, list(items.map_err(|error| sql_error(&error))?))
            }
            (Value::Elements(first, _), _) => {
                return Err(SqlError::unsupported(
                    "an array whose first subscript is not 1 is not supported as a value",
                )
                .detail(format!("The first subscript of \"{}\" is {first}.", own.name)));
            }
            (Value::Row(fields), _) => {
                self.require_current_rules().and_then(|()| Typed::of_row(fields))?
            }
            (Value::NoRow, _) => self.require_current_rules().and_then(|()| own.null_row())?,
        };
        Ok(typed.into_parameter())
    }

    /// An array's element, which is NULL outside of its bounds.
    fn element(
        &self,
        variable: usize,
        array: PgType,
        index: Option<i32>,
    ) -> Result<Typed, SqlError> {
        let offset = |first: i32| usize::try_from(index?.checked_sub(first)?).ok();
        let value = match &self.values[variable] {
            Value::Elements(first, values) => offset(*first).and_then(|at| values.get(at).cloned()),
            Value::One(ScalarValue::List(list)) if list.is_valid(0) => {
                let items = list.value(0);
                let at = offset(1).filter(|at| {
                    *at < items.len() && !matches!(items.data_type(), DataType::List(_))
                });
                at.map(|at| value_at(&items, at)).transpose().map_err(|error| sql_error(&error))?
            }
            _ => None,
        };
        let pg_type = array.base().plain();
        value.map_or_else(|| Typed::null(pg_type), |value| Ok(Typed::new(pg_type, value)))
    }

    pub(in crate::plpgsql) fn parameters(&self, uses: &[Use]) -> Result<Parameters, SqlError> {
        let typed = uses.iter().map(|own| self.read(own).map(|it| (it.pg_type, it.value)));
        typed.collect::<Result<_, _>>().map(|(types, values)| Parameters { types, values })
    }

    /// Converts a value by an assignment cast or, if there is none, through its text.
    pub(super) fn convert(
        &self,
        executor: &dyn Executor,
        given: &Typed,
        to: PgType,
    ) -> Result<ScalarValue, SqlError> {
        let format = executor.context().format();
        let named;
        let given = if (given.pg_type.is_oid() || to.is_oid()) && !self.replays_release() {
            let (value, pg_type) = for_assignment(
                &executor.context().scope(),
                given.value.clone(),
                given.pg_type,
                to,
            )?;
            named = Typed::new(pg_type, value);
            &named
        } else {
            given
        };
        if given.value.data_type().is_null() || check(given.pg_type, to, "").is_ok() {
            return assign(&given.value, given.pg_type, to, "value", &format);
        }
        self.require_current_rules()?;
        assign(&ScalarValue::Utf8(given.text(&format)?), PgType::Unknown, to, "value", &format)
    }

    /// The declared type of a target, unless it is a row or a field of a record.
    fn type_of(&self, target: &Target) -> Option<PgType> {
        match (&self.program.variables[target.variable].kind, &target.field) {
            (Kind::Of(pg_type), _) => Some(*pg_type),
            (Kind::Row(columns), Some(field)) => {
                columns.iter().find(|(name, _)| name == field).map(|it| it.1)
            }
            _ => None,
        }
    }

    pub(super) async fn assign(
        &mut self,
        executor: &mut dyn Executor,
        target: &Target,
        value: &'r Expression,
    ) -> Result<(), SqlError> {
        let value = match self.type_of(target) {
            Some(pg_type) => Typed::new(pg_type, self.evaluate_as(executor, value, pg_type).await?),
            None => self.evaluate(executor, value).await?,
        };
        self.set(executor, target, value)
    }

    /// `array[subscript] := value`, which extends the array with NULLs if it has to.
    pub(super) async fn assign_element(
        &mut self,
        executor: &mut dyn Executor,
        variable: usize,
        [subscript, value]: &'r [Expression; 2],
    ) -> Result<(), SqlError> {
        let own = &self.program.variables[variable];
        let Kind::Of(array) = own.kind else {
            return Err(SqlError::internal("a row has no elements"));
        };
        let index = self
            .integer(executor, subscript, "array subscript in assignment must not be null")
            .await?;
        let (plain, declared) = (array.base().plain(), own.element.unwrap_or(array.base().plain()));
        let value = Typed::new(declared, self.evaluate_as(executor, value, declared).await?);
        let value = self.rounded(own, self.convert(executor, &value, plain)?, plain)?;
        self.admit(&value)?;
        if let Value::One(whole) = &self.values[variable] {
            self.values[variable] =
                Value::Elements(1, Typed::new(array, whole.clone()).elements()?);
        }
        let (is_reexecution, size) = (self.first.is_some(), value.size());
        let Value::Elements(first, values) = &mut self.values[variable] else { return Ok(()) };
        if values.is_empty() {
            *first = index;
        }
        let before = usize::try_from(i64::from(*first) - i64::from(index)).unwrap_or(0);
        let offset = usize::try_from(i64::from(index) - i64::from(*first)).unwrap_or(0);
        let length = (values.len() + before).max(offset + 1);
        if is_reexecution {
            Budget::admit_elements(length, &value)?;
        } else if length > MAX_ELEMENTS
            || length * size > executor.context().settings().max_query_memory()
        {
            return Err(SqlError::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                "array size exceeds the maximum allowed",
            ));
        }
        let none = null(plain)?;
        (0..before).for_each(|_| values.push_front(none.clone()));
        values.resize(length, none);
        (*first, values[offset]) = ((*first).min(index), value);
        if own.domain.is_some() {
            let whole = self.read(&Use { variable, part: Part::Values })?;
            self.check_domain(executor, own.domain, &whole.value)?;
        }
        Ok(())
    }

    /// A value with the precision that a variable has for its seconds.
    fn rounded(
        &self,
        of: &Variable,
        value: ScalarValue,
        pg_type: PgType,
    ) -> Result<ScalarValue, SqlError> {
        match of.precision.filter(|_| !self.replays_release()) {
            Some(digits) => with_precision(&value, pg_type, digits),
            None => Ok(value),
        }
    }

    /// Checks a value against the domain with this id, if there is one.
    pub(super) fn check_domain(
        &self,
        executor: &dyn Executor,
        domain: Option<u64>,
        value: &ScalarValue,
    ) -> Result<(), SqlError> {
        match domain.filter(|_| !self.replays_release()) {
            Some(id) => domains::check(&executor.context().scope(), relation_oid(id), value),
            None => Ok(()),
        }
    }

    /// Makes a variable NULL, as a declaration without a value does.
    pub(super) fn reset(
        &mut self,
        executor: &dyn Executor,
        variable: usize,
    ) -> Result<(), SqlError> {
        let own = &self.program.variables[variable];
        let initial = Value::initial(&own.kind)?;
        if let Value::One(null) = &initial {
            self.check_domain(executor, own.domain, null)?;
        }
        self.values[variable] = initial;
        Ok(())
    }

    /// The given part of an array variable, if an expression is nothing but such a variable.
    pub(super) fn part_of_array(
        &self,
        of: &Expression,
        part: Part,
    ) -> Result<Option<Typed>, SqlError> {
        match (&of.of, of.uses.as_slice()) {
            (Calculation::Variable, &[Use { variable, part: Part::All }])
                if matches!(self.values[variable], Value::Elements(..)) =>
            {
                self.read(&Use { variable, part }).map(Some)
            }
            _ => Ok(None),
        }
    }

    fn admit(&self, value: &ScalarValue) -> Result<(), SqlError> {
        self.first.map_or(Ok(()), |_| Budget::admit_value(value))
    }

    /// Gives a value to a variable or to a field.
    pub(super) fn set(
        &mut self,
        executor: &dyn Executor,
        target: &Target,
        given: Typed,
    ) -> Result<(), SqlError> {
        self.admit(&given.value)?;
        let own = &self.program.variables[target.variable];
        if own.not_null && target.field.is_none() && given.value.is_null() {
            let message = format!(
                "null value cannot be assigned to variable \"{}\" declared NOT NULL",
                own.name
            );
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }
        self.values[target.variable] = match (&own.kind, &target.field) {
            (Kind::Of(pg_type), _) => {
                let value = if given.pg_type == *pg_type && !pg_type.is_oid() {
                    given.value
                } else {
                    self.convert(executor, &given, *pg_type)?
                };
                let value = self.rounded(own, value, *pg_type)?;
                self.check_domain(executor, own.domain, &value)?;
                match own.element {
                    Some(element) => {
                        self.with_element_type(executor, Typed::new(*pg_type, value), element)?
                    }
                    None => Value::One(value),
                }
            }
            (_, Some(name)) => {
                let mut fields = match &self.values[target.variable] {
                    Value::Row(fields) => fields.clone(),
                    _ => own.null_fields()?,
                };
                let (_, field) = fields
                    .iter_mut()
                    .find(|(own, _)| own == name)
                    .ok_or_else(|| own.no_field(name))?;
                field.value = self.convert(executor, &given, field.pg_type)?;
                Value::Row(fields)
            }
            (_, None) => match self.require_current_rules().and_then(|()| given.fields())? {
                Some(fields) => {
                    return self.set_row(executor, std::slice::from_ref(target), fields);
                }
                None => Value::NoRow,
            },
        };
        Ok(())
    }

    /// An array whose elements are rounded or checked for the length that its variable declares.
    fn with_element_type(
        &self,
        executor: &dyn Executor,
        array: Typed,
        element: PgType,
    ) -> Result<Value, SqlError> {
        let Some(values) = array.elements().ok().filter(|it| !it.is_empty()) else {
            return Ok(Value::One(array.value));
        };
        let plain = array.pg_type.base().plain();
        let fitted = values.into_iter().map(|value| {
            let value = self.convert(executor, &Typed::new(plain, value), element)?;
            self.convert(executor, &Typed::new(element, value), plain)
        });
        Ok(Value::Elements(1, fitted.collect::<Result<_, _>>()?))
    }

    /// Assigns a row to a row variable, or its columns to several targets. Missing columns are NULL.
    pub(super) fn set_row(
        &mut self,
        executor: &dyn Executor,
        targets: &[Target],
        fields: Fields,
    ) -> Result<(), SqlError> {
        let whole = match targets {
            [Target { variable, field: None }] => {
                Some((*variable, &self.program.variables[*variable].kind))
            }
            _ => None,
        };
        if let Some((variable, Kind::Record)) = whole {
            fields.iter().try_for_each(|(_, it)| self.admit(&it.value))?;
            self.values[variable] = Value::Row(fields);
            return Ok(());
        }
        let none = Typed::new(PgType::Unknown, ScalarValue::Null);
        let values = fields.into_iter().map(|(_, value)| value).chain(std::iter::repeat(none));
        if let Some((variable, Kind::Row(columns))) = whole {
            let converted = columns.iter().zip(values).map(|((name, pg_type), value)| {
                self.admit(&value.value)?;
                Ok((name.clone(), Typed::new(*pg_type, self.convert(executor, &value, *pg_type)?)))
            });
            self.values[variable] = Value::Row(converted.collect::<Result<_, SqlError>>()?);
            return Ok(());
        }
        targets.iter().zip(values).try_for_each(|(target, value)| self.set(executor, target, value))
    }
}
