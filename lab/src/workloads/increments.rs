//! The history and the checker of workloads whose rows count up from zero, one step at a time.
//!
//! No two committed increments may give a row the same value, and its final value must lie between the
//! number of acknowledged increments and the number of those that may have committed.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::checkers::Level;
use crate::client::{Client, ClientError};
use crate::histories::{Operation, Status};

/// What a transaction did and saw. It is checked only if the transaction commits.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Increments {
    /// The incremented rows, with their new values if the client was told.
    pub rows: Vec<(u64, Option<u64>)>,
    /// Results that no level allows.
    pub wrong: Vec<String>,
    /// Results that real-time order does not allow.
    pub stale: Vec<String>,
    /// The value of each row after the run.
    pub totals: Option<BTreeMap<u64, u64>>,
}

impl Increments {
    /// Runs a statement that increments one row and returns its new value.
    pub async fn run(
        &mut self,
        client: &mut dyn Client,
        row: u64,
        sql: &str,
    ) -> Result<Option<u64>, ClientError> {
        let at = self.rows.len();
        self.rows.push((row, None));
        match client.execute(sql).await?.numbers()?.as_slice() {
            [[value]] => self.rows[at].1 = Some(*value),
            rows => self.wrong.push(format!("{sql} changed {} rows", rows.len())),
        }
        Ok(self.rows[at].1)
    }

    /// Reads the final values, with a query for rows and their values.
    pub async fn totals(client: &mut dyn Client, sql: &str) -> Result<Self, ClientError> {
        let rows = client.execute(sql).await?.numbers::<u64, 2>()?;
        let totals: BTreeMap<_, _> = rows.iter().copied().map(Into::into).collect();
        let wrong = (totals.len() < rows.len()).then(|| format!("a row exists twice: {rows:?}"));
        Ok(Self { totals: Some(totals), wrong: wrong.into_iter().collect(), ..Self::default() })
    }
}

pub(super) fn violations(history: &[Operation<Increments>], level: Level) -> Vec<String> {
    let (mut violations, mut values) = (Vec::new(), BTreeSet::new());
    let mut bounds: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
    for (line, Operation { status, value: done, .. }) in (1..).zip(history) {
        let is_ok = *status == Status::Ok;
        for (row, value) in &done.rows {
            let (least, most) = bounds.entry(*row).or_default();
            *least += u64::from(is_ok);
            *most += u64::from(*status != Status::Failed);
            if let Some(value) = value.filter(|value| is_ok && !values.insert((*row, *value))) {
                violations.push(format!("line {line}: row {row} was incremented to {value} twice"));
            }
        }
        let stale = done.stale.iter().filter(|_| level == Level::StrictSerializable);
        let wrong = done.wrong.iter().chain(stale).filter(|_| is_ok);
        violations.extend(wrong.map(|what| format!("line {line}: {what}")));
    }
    for totals in history.iter().filter_map(|operation| operation.value.totals.as_ref()) {
        for row in bounds.keys().chain(totals.keys()).collect::<BTreeSet<_>>() {
            let total = totals.get(row).copied().unwrap_or_default();
            let (least, most) = bounds.get(row).copied().unwrap_or_default();
            if !(least..=most).contains(&total) {
                violations.push(format!("row {row} is {total} after {least} to {most} increments"));
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::sequential;

    #[test]
    fn lost_and_surplus_increments_are_found() {
        let count = |status, second, total| {
            let to = |value| Increments { rows: vec![(7, Some(value))], ..Increments::default() };
            let end = Increments { totals: Some([(7, total)].into()), ..Increments::default() };
            let history =
                sequential([(Status::Ok, to(1)), (status, to(second)), (Status::Ok, end)]);
            violations(&history, Level::Serializable).len()
        };
        assert_eq!([1, 2, 3].map(|total| count(Status::Ok, 2, total)), [1, 0, 1]);
        assert_eq!([1, 2, 3].map(|total| count(Status::Unknown, 2, total)), [0, 0, 1]);
        assert_eq!([1, 2, 3].map(|total| count(Status::Failed, 1, total)), [0, 1, 1]);
        assert_eq!(count(Status::Ok, 1, 2), 1);
    }
}
