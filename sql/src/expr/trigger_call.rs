//! One firing of a trigger, which a write asks its session to run.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use meridian_sql_catalog::{TableInfo, TriggerEvent, TriggerInfo};

use super::Row;

#[derive(Clone, Debug)]
pub(crate) struct TriggerCall {
    pub(crate) trigger: Arc<TriggerInfo>,
    pub(crate) table: Arc<TableInfo>,
    pub(crate) event: TriggerEvent,
    /// OLD and NEW, with the table's visible columns.
    pub(crate) rows: [Option<Row>; 2],
}

impl TriggerCall {
    /// The bytes that it takes while it waits for the end of its statement.
    pub(crate) fn size(&self) -> usize {
        size_of::<Self>()
            + self.rows.iter().flatten().flatten().map(ScalarValue::size).sum::<usize>()
    }
}
