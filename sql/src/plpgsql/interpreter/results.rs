//! Collects what a function returns.

use std::sync::Arc;

use datafusion::arrow::array::StructArray;
use datafusion::common::ScalarValue;
use datafusion::execution::memory_pool::MemoryReservation;
use meridian_sql_types::assign::check;
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::Run;
use super::rows::reservation;
use super::variables::{Fields, Typed, list, null};
use crate::error_mapping::sql_error;
use crate::expr::column_of;
use crate::expr::result_shape::{ListCall, ResultShape};
use crate::plpgsql::Executor;
use crate::plpgsql::program::{Expression, Query, Sql};

/// The rows that a function has returned, in the types of its shape.
pub(in crate::plpgsql) struct Results {
    pub(super) shape: ResultShape,
    rows: Vec<Vec<ScalarValue>>,
    /// Keeps a set within the memory limits.
    memory: Option<MemoryReservation>,
}

impl Results {
    pub(in crate::plpgsql) fn new(shape: ResultShape) -> Self {
        Self { shape, rows: Vec::new(), memory: None }
    }

    fn null_row(&self) -> Result<Vec<ScalarValue>, SqlError> {
        self.shape.columns.iter().map(|(_, pg_type)| null(*pg_type)).collect()
    }

    fn push(&mut self, executor: &dyn Executor, row: Vec<ScalarValue>) -> Result<(), SqlError> {
        if self.shape.is_set {
            let memory = self.memory.get_or_insert_with(|| reservation(executor.context()));
            memory.try_grow(ScalarValue::size_of_vec(&row)).map_err(|error| sql_error(&error))?;
        }
        self.rows.push(row);
        Ok(())
    }

    /// The only row, if there is one.
    pub(super) fn into_row(mut self) -> Option<Vec<ScalarValue>> {
        self.rows.pop()
    }

    /// The value of a call; see [`ResultShape::field`].
    pub(in crate::plpgsql) fn into_value(
        mut self,
        call: Option<&ListCall>,
    ) -> Result<ScalarValue, SqlError> {
        if call.is_none()
            && (self.rows.is_empty() || self.shape.columns.is_empty() || !self.shape.is_row)
        {
            let none = || ScalarValue::try_new_null(self.shape.field("", None).data_type());
            return self
                .rows
                .pop()
                .and_then(|mut row| row.pop())
                .map_or_else(none, Ok)
                .map_err(|error| sql_error(&error));
        }
        if self.rows.is_empty() && !self.shape.is_set {
            self.rows.push(self.null_row()?);
        }
        let fields = self.shape.fields(call.is_some_and(|it| it.has_ordinality));
        let mut columns = vec![Vec::new(); fields.len()];
        for (ordinal, row) in (1_i64..).zip(self.rows) {
            columns
                .iter_mut()
                .zip(row.into_iter().chain([ordinal.into()]))
                .for_each(|(column, value)| column.push(value));
        }
        let arrays = columns
            .into_iter()
            .zip(&fields)
            .map(|(values, field)| column_of(values, field.data_type()));
        let arrays = arrays.collect::<Result<_, _>>().map_err(|error| sql_error(&error))?;
        let rows = Arc::new(
            StructArray::try_new(fields, arrays, None).map_err(|error| sql_error(&error.into()))?,
        );
        Ok(if call.is_some() { list(rows) } else { ScalarValue::Struct(rows) })
    }
}

/// How the types of a returned row must agree with the declared ones.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Agreement {
    Same,
    /// As in a function in SQL.
    Assignable,
}

impl<'r> Run<'r> {
    fn results(&self) -> Result<&Results, SqlError> {
        self.results.as_ref().ok_or_else(|| SqlError::internal("a procedure returns a value"))
    }

    fn push(&mut self, executor: &dyn Executor, row: Vec<ScalarValue>) -> Result<(), SqlError> {
        for (domain, value) in self.program.result_domains.iter().zip(&row) {
            self.check_domain(executor, *domain, value)?;
        }
        self.results.as_mut().map_or(Ok(()), |results| results.push(executor, row))
    }

    /// RETURN or RETURN NEXT of an expression.
    pub(super) async fn return_next(
        &mut self,
        executor: &mut dyn Executor,
        value: &'r Expression,
    ) -> Result<(), SqlError> {
        let shape = &self.results()?.shape;
        match shape.columns.first().filter(|_| !shape.is_row).map(|(_, pg_type)| *pg_type) {
            Some(pg_type) => {
                let value = self.evaluate_as(executor, value, pg_type).await?;
                self.push(executor, vec![value])
            }
            None => {
                let value = self.evaluate(executor, value).await?;
                self.return_value(executor, value)
            }
        }
    }

    pub(super) fn return_value(
        &mut self,
        executor: &dyn Executor,
        value: Typed,
    ) -> Result<(), SqlError> {
        let results = self.results()?;
        if !results.shape.is_row {
            return self.push(executor, vec![value.value]);
        }
        match value.fields()? {
            Some(fields) => self.return_row(executor, &fields, Agreement::Same),
            None if results.shape.is_set => self.push(executor, results.null_row()?),
            None => Ok(()),
        }
    }

    /// Returns the present values of the output parameters.
    pub(super) fn return_outputs(&mut self, executor: &dyn Executor) -> Result<(), SqlError> {
        let outputs = self.outputs.iter().map(|it| Ok((String::new(), self.whole(*it)?)));
        self.return_row(executor, &outputs.collect::<Result<_, SqlError>>()?, Agreement::Same)
    }

    /// Checks the columns of a returned row.
    fn check_columns(&self, fields: &Fields, agreement: Agreement) -> Result<(), SqlError> {
        let declared = &self.results()?.shape.columns;
        let differs =
            |((_, given), (_, declared)): &(&(String, Typed), &(String, PgType))| match agreement {
                // A quoted constant has become a text.
                _ if given.pg_type.is_string()
                    && (declared.is_string() || given.value.is_null()) =>
                {
                    false
                }
                Agreement::Same => given.pg_type.oid() != declared.oid(),
                Agreement::Assignable => check(given.pg_type, *declared, "").is_err(),
            };
        let detail = if fields.len() != declared.len() {
            format!(
                "Number of returned columns ({}) does not match expected column count ({}).",
                fields.len(),
                declared.len()
            )
        } else if let Some(((_, given), (_, declared))) = fields.iter().zip(declared).find(differs)
        {
            format!(
                "Returned type {} does not match expected type {}.",
                given.pg_type.display_name(),
                declared.display_name()
            )
        } else {
            return Ok(());
        };
        Err(match agreement {
            Agreement::Same => SqlError::new(
                SqlState::DATATYPE_MISMATCH,
                "structure of query does not match function result type",
            ),
            Agreement::Assignable => SqlError::new(
                SqlState::INVALID_FUNCTION_DEFINITION,
                "return type mismatch in function",
            ),
        }
        .detail(detail))
    }

    fn return_row(
        &mut self,
        executor: &dyn Executor,
        fields: &Fields,
        agreement: Agreement,
    ) -> Result<(), SqlError> {
        let declared = &self.results()?.shape.columns;
        if declared.is_empty() {
            let text = Typed::of_row(fields)?.text(&executor.context().format())?;
            return self.push(executor, vec![ScalarValue::Utf8(text)]);
        }
        self.check_columns(fields, agreement)?;
        let row = fields
            .iter()
            .zip(declared)
            .map(|((_, value), (_, to))| self.convert(executor, value, *to));
        self.push(executor, row.collect::<Result<_, _>>()?)
    }

    pub(super) async fn return_query(
        &mut self,
        executor: &mut dyn Executor,
        query: &'r Query,
    ) -> Result<(), SqlError> {
        let mut rows = self.start(executor, query).await?.of_query()?;
        self.check_columns(&rows.nulls()?, Agreement::Same)?;
        while let Some(row) = rows.next().await? {
            self.return_row(executor, &row, Agreement::Same)?;
        }
        self.set_count(rows.count);
        Ok(())
    }

    /// The last statement of a function in SQL. Unless that returns a set, only the first row counts.
    pub(super) async fn sql_result(
        &mut self,
        executor: &mut dyn Executor,
        sql: &'r Sql,
    ) -> Result<(), SqlError> {
        let mut rows = self.start_sql(executor, sql).await?;
        let ResultShape { is_set, is_row, .. } = self.results()?.shape;
        while let Some(mut row) = rows.next().await? {
            match row.as_slice() {
                [(_, only)] if is_row && only.pg_type == PgType::Record => {
                    row = only.fields()?.unwrap_or_default();
                }
                _ if !is_row => row.truncate(1),
                _ => {}
            }
            if !row.is_empty() {
                self.return_row(executor, &row, Agreement::Assignable)?;
            }
            if !is_set {
                break;
            }
        }
        Ok(())
    }
}
