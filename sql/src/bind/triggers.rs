//! The bound form of a table's enabled triggers.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::{TableInfo, TriggerInfo};
use meridian_sql_parser::statement::trigger::TriggerEvent;
use meridian_sql_types::SqlError;

use super::{Action, BoundWrite};
use crate::plan::Scope;
use crate::plan::scalar::{Scalar, ScalarSyntax};

#[derive(Debug)]
pub(crate) struct BoundTrigger {
    pub(crate) info: Arc<TriggerInfo>,
    /// WHEN, over the old row followed by the new one.
    pub(crate) condition: Option<Arc<Scalar>>,
}

impl BoundTrigger {
    pub(super) fn new(
        scope: &Scope,
        table: &Arc<TableInfo>,
        info: &TriggerInfo,
    ) -> Result<Self, SqlError> {
        let condition = |text: &String| {
            Self::bind_condition(scope, table, scope.snapshot.expression(text)?).map(Arc::new)
        };
        Ok(Self {
            info: Arc::new(info.clone()),
            condition: info.condition.as_ref().map(condition).transpose()?,
        })
    }

    pub(crate) fn bind_condition(
        scope: &Scope,
        table: &Arc<TableInfo>,
        expr: ast::Expr,
    ) -> Result<Scalar, SqlError> {
        let tables = ["old", "new"].map(|alias| (alias.to_owned(), Arc::clone(table))).into();
        Scalar::new(scope, ScalarSyntax { expr, tables, is_stored: true }, &[])
    }

    pub(crate) fn is_fired_by(&self, operation: &Operation) -> bool {
        let columns = &self.info.columns;
        self.info.events.contains(&operation.event)
            && (operation.event != TriggerEvent::Update
                || columns.is_empty()
                || operation.columns.iter().any(|it| columns.contains(it)))
    }
}

/// What a statement or a referential action does to a table.
#[derive(Debug)]
pub(crate) struct Operation {
    pub(crate) event: TriggerEvent,
    /// The ids of the columns that an update assigns.
    pub(crate) columns: Vec<u32>,
}

impl Operation {
    pub(crate) const INSERT: Self = Self { event: TriggerEvent::Insert, columns: Vec::new() };
    pub(crate) const DELETE: Self = Self { event: TriggerEvent::Delete, columns: Vec::new() };

    /// The operations of an action. INSERT with DO UPDATE has two.
    pub(super) fn all(table: &TableInfo, action: &Action) -> Vec<Self> {
        let update = |assignments: &super::Assignments| Self {
            event: TriggerEvent::Update,
            columns: assignments.iter().map(|(position, _)| table.columns[*position].id).collect(),
        };
        match action {
            Action::Insert(insertion) => {
                let on_conflict = insertion.on_conflict.as_ref().and_then(|it| it.update.as_ref());
                [Self::INSERT]
                    .into_iter()
                    .chain(on_conflict.map(|(assignments, _)| update(assignments)))
                    .collect()
            }
            Action::Update { assignments, .. } => vec![update(assignments)],
            // TRUNCATE fires the triggers of all its tables together.
            Action::Delete { is_truncate: true, .. } => Vec::new(),
            Action::Delete { .. } => vec![Self::DELETE],
        }
    }
}

impl BoundWrite {
    /// The triggers of its table that it can fire.
    pub(crate) fn triggers(&self) -> impl Iterator<Item = &TriggerInfo> {
        let fired = self
            .table
            .triggers
            .iter()
            .filter(|it| self.operations.iter().any(|own| it.is_fired_by(own)));
        fired.map(|it| it.info.as_ref())
    }

    /// Its operation with this event, if it fires triggers.
    pub(crate) fn operation(&self, event: TriggerEvent) -> Option<&Operation> {
        self.operations.iter().find(|it| it.event == event)
    }
}
