//! Checks that a table and its index agree with each other and with the history.

use std::collections::{BTreeMap, BTreeSet};

use super::{Rows, Step};
use crate::histories::{Operation, Status};

/// What is wrong, in words.
pub(super) fn judge(history: &[Operation<Step>], rows: u64) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut last = None;
    for (line, operation) in (1..).zip(history) {
        let Step::Look(table, index) = &operation.value else { continue };
        if operation.status != Status::Ok {
            continue;
        }
        last = Some(table);
        if table.len() as u64 != rows || table != index {
            let only = |one: &Rows, other| one.difference(other).copied().collect::<Vec<_>>();
            wrong.push(format!(
                "line {line} has {} of {rows} rows; only the table has {:?}, only the index {:?}",
                table.len(),
                only(table, index),
                only(index, table)
            ));
        }
    }
    wrong.extend(last.into_iter().flat_map(|table| unexplained(history, table)));
    wrong
}

/// Follows each row from its last value back to its first: every change that was acknowledged is on
/// the way, for each began with what another had left.
fn unexplained(history: &[Operation<Step>], table: &Rows) -> Vec<String> {
    let mut changes = BTreeMap::new();
    let mut lost = BTreeSet::new();
    for Operation { status, value, .. } in history {
        if let Step::Change { key, old: Some(old), new } = value
            && *status != Status::Failed
        {
            changes.insert((*key, *new), *old);
            lost.extend((*status == Status::Ok).then_some((*key, *new)));
        }
    }
    let mut wrong = Vec::new();
    for (key, end) in table {
        let mut value = *end;
        while let Some(old) = changes.remove(&(*key, value)) {
            lost.remove(&(*key, value));
            value = old;
        }
        if value != *key {
            wrong.push(format!("row {key} had the value {value}, which no transaction wrote"));
        }
    }
    let lost = lost.iter().map(|(key, new)| format!("row {key} got {new}, which was lost"));
    wrong.into_iter().chain(lost).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::Chance;
    use crate::fake::Story;
    use crate::fake::operation;

    const ROWS: u64 = 3;

    fn happened(chance: &mut Chance) -> Vec<Operation<Step>> {
        let mut story = Story::new(1 + chance.below(9));
        let mut values: BTreeMap<_, _> = (0..ROWS).map(|key| (key, key)).collect();
        for new in ROWS..ROWS + chance.below(40) {
            let (key, (status, happens)) = (chance.below(ROWS), chance.outcome());
            let old = Some(values[&key]);
            if happens {
                values.insert(key, new);
            }
            story.tell(chance, status, Step::Change { key, old, new });
            let rows: Rows = values.clone().into_iter().collect();
            story.tell(chance, Status::Ok, Step::Look(rows.clone(), rows));
        }
        let mut history = story.end();
        let rows: Rows = values.into_iter().collect();
        history.push(operation(0, 99, 99, Status::Ok, Step::Look(rows.clone(), rows)));
        history
    }

    #[test]
    fn what_happened_is_accepted() {
        for seed in 0..4_000 {
            let history = happened(&mut Chance(seed));
            assert_eq!(judge(&history, ROWS), [""; 0], "seed {seed}: {history:?}");
        }
    }

    #[test]
    fn halves_and_losses_are_found() {
        let change = |status, old, new| {
            operation(0, 0, 1, status, Step::Change { key: 0, old: Some(old), new })
        };
        let look = |table: u64, index: u64| {
            let [table, index] = [table, index].map(|value| Rows::from([(0, value)]));
            operation(1, 2, 3, Status::Ok, Step::Look(table, index))
        };
        let (ok, failed, unknown) = (Status::Ok, Status::Failed, Status::Unknown);
        for (expected, history) in [
            ("", vec![change(ok, 0, 5), change(unknown, 5, 6), look(5, 5)]),
            ("", vec![change(ok, 0, 5), change(unknown, 5, 6), look(6, 6)]),
            ("row 0 got 5, which was lost", vec![change(ok, 0, 5), look(0, 0)]),
            (
                "row 0 had the value 5, which no transaction wrote",
                vec![change(failed, 0, 5), look(5, 5)],
            ),
            // Both began with the first value.
            ("row 0 got 5, which was lost", vec![change(ok, 0, 5), change(ok, 0, 6), look(6, 6)]),
            (
                "line 2 has 1 of 1 rows; only the table has [(0, 5)], only the index [(0, 0)]",
                vec![change(ok, 0, 5), look(5, 0)],
            ),
        ] {
            assert_eq!(judge(&history, 1).join("; "), expected);
        }
        let nothing = operation(1, 2, 3, ok, Step::Look(Rows::new(), Rows::new()));
        assert_eq!(judge(&[nothing], 1).len(), 1);
    }
}
