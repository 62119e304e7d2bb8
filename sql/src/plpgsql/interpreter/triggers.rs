//! Runs a trigger function: its special variables, and the row that it returns.

use datafusion::common::ScalarValue;
use meridian_sql_catalog::TableInfo;
use meridian_sql_types::{BaseType, PgType, SqlError, SqlState};

use super::variables::{Fields, Typed, Value, null};
use super::{Results, Run};
use crate::expr::result_shape::{Columns, ResultShape, row_type};
use crate::expr::{Row, TriggerCall};
use crate::plpgsql::Executor;
use crate::plpgsql::program::{FOUND, Kind, Variable};

/// The variables that follow [`FOUND`] in a trigger function. Without a table, its rows have no columns.
pub(in crate::plpgsql) fn trigger_variables(
    table: Option<&TableInfo>,
) -> impl Iterator<Item = Variable> {
    let rows =
        ["old", "new"].map(|name| Variable::new(name, Kind::Row(table.map_or_default(row_type))));
    let others = [
        ("tg_name", PgType::Name),
        ("tg_when", PgType::Text),
        ("tg_level", PgType::Text),
        ("tg_op", PgType::Text),
        ("tg_relid", PgType::Oid),
        ("tg_relname", PgType::Name),
        ("tg_table_name", PgType::Name),
        ("tg_table_schema", PgType::Name),
        ("tg_nargs", PgType::Int4),
        ("tg_argv", PgType::Array(BaseType::Text)),
    ];
    rows.into_iter().chain(others.map(|(name, pg_type)| Variable::new(name, Kind::Of(pg_type))))
}

/// The values of [`trigger_variables`].
fn values(call: TriggerCall, columns: &Columns) -> Result<Vec<Value>, SqlError> {
    let TriggerCall { trigger, table, event, rows } = call;
    let mut all = Vec::new();
    for row in rows {
        all.push(row.map_or(Value::NoRow, |row| Value::Row(fields(columns, row))));
    }
    let others = [
        ScalarValue::from(trigger.name.as_str()),
        trigger.timing().into(),
        trigger.level().into(),
        event.name().into(),
        table.oid().into(),
        table.name.as_str().into(),
        table.name.as_str().into(),
        table.schema.as_str().into(),
        i32::try_from(trigger.arguments.len()).unwrap_or(i32::MAX).into(),
    ];
    all.extend(others.map(Value::One));
    all.push(match trigger.arguments.as_slice() {
        [] => Value::One(null(PgType::Array(BaseType::Text))?),
        texts => Value::Elements(0, texts.iter().map(|it| it.as_str().into()).collect()),
    });
    Ok(all)
}

fn fields(columns: &Columns, row: Row) -> Fields {
    columns
        .iter()
        .zip(row)
        .map(|((name, pg_type), value)| (name.clone(), Typed::new(*pg_type, value)))
        .collect()
}

impl Run<'_> {
    /// Returns the row as a struct with the types of the table's columns, or NULL.
    pub(in crate::plpgsql) async fn trigger(
        mut self,
        executor: &mut dyn Executor,
        call: TriggerCall,
    ) -> Result<ScalarValue, SqlError> {
        let (columns, is_for_rows, is_before) =
            (row_type(&call.table), call.trigger.is_for_rows, call.trigger.is_before);
        for (variable, value) in self.values[FOUND + 1..].iter_mut().zip(values(call, &columns)?) {
            *variable = value;
        }
        self.results = Some(Results::new(ResultShape {
            is_set: false,
            is_row: true,
            columns: columns.clone(),
        }));
        if !self.body(executor).await? {
            let code = SqlState::FUNCTION_EXECUTED_NO_RETURN_STATEMENT;
            return Err(SqlError::new(
                code,
                "control reached end of trigger procedure without RETURN",
            ));
        }
        match self.results.and_then(Results::into_row) {
            Some(row) if is_for_rows && is_before => {
                Ok(Typed::of_row(&fields(&columns, row))?.value)
            }
            _ => Ok(ScalarValue::Null),
        }
    }
}
