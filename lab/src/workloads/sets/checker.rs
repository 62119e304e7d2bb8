//! Checks each read against the states that an element can have had at that time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Predicate, Step};
use crate::histories::{Operation, Status};

/// Since when a process has known something; under `None`, since when anybody has.
#[derive(Debug, Default)]
struct Known(BTreeMap<Option<u64>, Duration>);

impl Known {
    fn learn(&mut self, who: Option<u64>, when: Duration) {
        let since = self.0.entry(who).or_insert(when);
        *since = when.min(*since);
    }

    /// Whether it was known before that.
    fn before(&self, who: Option<u64>, when: Duration) -> bool {
        self.0.get(&who).is_some_and(|since| *since < when)
    }
}

/// The life of an element.
#[derive(Debug)]
struct Element<'h> {
    insert: &'h Operation<Step>,
    /// When somebody first asked for it to be deleted, who may have succeeded.
    deletion: Option<Duration>,
    there: Known,
    gone: Known,
}

impl Element<'_> {
    /// Whether a reader may find it, and whether one may not. With `real_time`, what one process
    /// has learned binds all others.
    fn may_be(&self, read: &Operation<Step>, real_time: bool) -> (bool, bool) {
        let who = (!real_time).then_some(read.process);
        let inserted = self.insert.status != Status::Failed;
        let found = inserted
            && self.insert.invoked <= read.completed
            && !self.gone.before(who, read.invoked);
        let deleted = self.deletion.is_some_and(|asked| asked <= read.completed);
        let missing = deleted || !self.there.before(who, read.invoked);
        (found, missing)
    }
}

type Elements<'h> = BTreeMap<u64, Element<'h>>;

/// What can't be, in words. Without `real_time`, a reader may be late, but not later than it was
/// before.
pub(super) fn judge(history: &[Operation<Step>], real_time: bool) -> Vec<String> {
    let elements = lives(history);
    let mut deleted = BTreeSet::new();
    let mut wrong = Vec::new();
    for (line, told) in (1..).zip(history).filter(|(_, told)| told.status == Status::Ok) {
        let may_be = |element: &Element<'_>| element.may_be(told, real_time);
        let found = match &told.value {
            Step::Insert(_) => Vec::new(),
            Step::Delete(key, there) => {
                let (found, missing) = elements.get(key).map_or((false, true), may_be);
                let again = *there && !deleted.insert(*key);
                let right = !again && if *there { found } else { missing };
                let text = if *there { "can't have deleted" } else { "must have found" };
                if right { Vec::new() } else { vec![format!("{text} {key}")] }
            }
            Step::Read(predicate, found) => {
                let unknown = found.iter().filter(|key| !elements.contains_key(key));
                let unknown = unknown.map(|key| format!("has {key} from nowhere"));
                let some = elements.iter().filter(|(key, _)| predicate.holds(**key));
                let states = some.filter_map(|(key, element)| {
                    match (found.contains(key), may_be(element)) {
                        (true, (false, _)) => Some(format!("has {key}, which cannot exist yet")),
                        (false, (_, false)) => Some(format!("lacks {key}, which must exist")),
                        _ => None,
                    }
                });
                unknown.chain(states).chain(torn(&elements, *predicate, found, told)).collect()
            }
            Step::Count(predicate, count) => {
                let some = elements.iter().filter(|(key, _)| predicate.holds(**key));
                let states: Vec<_> = some.map(|(_, element)| may_be(element)).collect();
                let least = states.iter().filter(|(_, missing)| !missing).count() as u64;
                let most = states.iter().filter(|(found, _)| *found).count() as u64;
                let right = (least..=most).contains(count);
                if right { Vec::new() } else { vec![format!("has {count}, not {least} to {most}")] }
            }
        };
        wrong.extend(found.iter().map(|text| format!("line {line} {text}")));
    }
    wrong
}

/// Elements that were found without one that was inserted with them and not deleted.
fn torn(
    elements: &Elements<'_>,
    predicate: Predicate,
    found: &BTreeSet<u64>,
    read: &Operation<Step>,
) -> Vec<String> {
    let torn = found.iter().filter_map(|one| {
        let Step::Insert(together) = &elements.get(one)?.insert.value else { return None };
        let missing = together.iter().find(|other| {
            let deleted = elements[other].deletion.is_some_and(|asked| asked <= read.completed);
            predicate.holds(**other) && !found.contains(other) && !deleted
        });
        Some(format!("has {one}, but not {}, which was inserted with it", missing?))
    });
    torn.collect()
}

/// What clients have learned of each element.
fn lives(history: &[Operation<Step>]) -> Elements<'_> {
    let mut elements = Elements::new();
    for insert in history {
        if let Step::Insert(keys) = &insert.value {
            elements.extend(keys.iter().map(|key| {
                let (there, gone) = (Known::default(), Known::default());
                (*key, Element { insert, deletion: None, there, gone })
            }));
        }
    }
    for operation in history.iter().filter(|operation| operation.status != Status::Failed) {
        if let Step::Delete(key, there) = operation.value
            && (there || operation.status == Status::Unknown)
            && let Some(element) = elements.get_mut(&key)
        {
            let asked = element.deletion.get_or_insert(operation.invoked);
            *asked = operation.invoked.min(*asked);
        }
    }
    let told = || history.iter().filter(|operation| operation.status == Status::Ok);
    for Operation { process, completed, value, .. } in told() {
        let there: Vec<_> = match value {
            Step::Insert(keys) => keys.iter().collect(),
            Step::Delete(key, true) => vec![key],
            Step::Read(_, found) => found.iter().collect(),
            _ => continue,
        };
        for key in there {
            if let Some(element) = elements.get_mut(key) {
                element.there.learn(None, *completed);
                element.there.learn(Some(*process), *completed);
            }
        }
    }
    for operation in told() {
        for (key, element) in &mut elements {
            for who in [None, Some(operation.process)] {
                let gone = match &operation.value {
                    Step::Delete(deleted, true) => deleted == key,
                    // Who doesn't find what was known to be there knows that it is gone.
                    Step::Delete(missed, false) => {
                        missed == key && element.there.before(who, operation.invoked)
                    }
                    Step::Read(predicate, found) => {
                        let missing = predicate.holds(*key) && !found.contains(key);
                        missing && element.there.before(who, operation.invoked)
                    }
                    _ => false,
                };
                if gone {
                    element.gone.learn(who, operation.completed);
                }
            }
        }
    }
    elements
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::Chance;
    use crate::fake::Story;
    use crate::fake::operation;

    /// Elements that come and go, and readers who find them.
    fn happened(chance: &mut Chance) -> Vec<Operation<Step>> {
        let mut story = Story::new(1 + chance.below(9));
        let (mut there, mut next) = (BTreeSet::new(), 0);
        for _ in 0..chance.below(60) {
            let from = chance.below(10);
            let some = [Predicate::Between(from, from + 10), Predicate::Owner(chance.below(3))];
            let predicate = some[usize::try_from(chance.below(2)).expect("0 or 1")];
            let found = there.iter().copied().filter(|key| predicate.holds(*key));
            let (status, happens) = chance.outcome();
            let step = match chance.below(5) {
                0 | 1 => {
                    let keys: Vec<_> = (next..=next + chance.below(3)).collect();
                    next += 3;
                    if happens {
                        there.extend(&keys);
                    }
                    Step::Insert(keys)
                }
                2 => {
                    let key = chance.below(next + 1);
                    let found = happens && there.remove(&key);
                    Step::Delete(key, found && status == Status::Ok)
                }
                3 => Step::Read(predicate, found.collect()),
                _ => Step::Count(predicate, found.count() as u64),
            };
            story.tell(chance, status, step);
        }
        story.end()
    }

    #[test]
    #[ignore = "long: .ci/full runs it"]
    fn what_happened_is_accepted() {
        for seed in 0..4_000 {
            let history = happened(&mut Chance(seed));
            for real_time in [true, false] {
                assert_eq!(judge(&history, real_time), [""; 0], "seed {seed}: {history:?}");
            }
        }
    }

    #[test]
    fn elements_are_not_lost_and_come_from_somewhere_once() {
        let ok = |process, from, step| operation(process, from, from + 1, Status::Ok, step);
        let read = |process, from, found: &[u64]| {
            ok(process, from, Step::Read(Predicate::Between(0, 9), found.iter().copied().collect()))
        };
        let count = |count| ok(1, 8, Step::Count(Predicate::Owner(1), count));
        let insert = || ok(0, 0, Step::Insert(vec![1, 2]));
        let delete = |there| ok(0, 4, Step::Delete(1, there));
        let unknown = || Operation { status: Status::Unknown, ..insert() };
        let failed = || Operation { status: Status::Failed, ..insert() };
        // What is wrong with a history in real time, and for a session alone.
        for (in_time, alone, history) in [
            (0, 0, vec![insert(), read(1, 2, &[1, 2]), delete(true), read(1, 6, &[2])]),
            // Lost, stale, torn, ...
            (2, 2, vec![insert(), read(0, 2, &[])]),
            (2, 0, vec![insert(), read(1, 2, &[])]),
            (1, 1, vec![unknown(), read(1, 2, &[2])]),
            (0, 0, vec![unknown(), read(1, 2, &[]), read(1, 4, &[1, 2])]),
            (2, 2, vec![unknown(), read(1, 2, &[1, 2]), read(1, 4, &[])]),
            (2, 0, vec![unknown(), read(1, 2, &[1, 2]), read(2, 4, &[])]),
            // ... from nowhere, from a failure, and from the future.
            (1, 1, vec![read(1, 2, &[3])]),
            (2, 2, vec![failed(), read(1, 2, &[1, 2])]),
            (2, 2, vec![read(1, 2, &[1, 2]), ok(0, 4, Step::Insert(vec![1, 2]))]),
            // Resurrected, deleted twice, or not deleted though there.
            (1, 1, vec![insert(), delete(true), read(0, 6, &[1, 2])]),
            (1, 0, vec![insert(), delete(true), read(1, 6, &[1, 2])]),
            (1, 1, vec![insert(), delete(true), delete(true)]),
            (1, 1, vec![insert(), delete(false)]),
            (0, 0, vec![insert(), count(1)]),
            (1, 0, vec![insert(), count(0)]),
            (1, 1, vec![insert(), count(2)]),
        ] {
            let found = [true, false].map(|real_time| judge(&history, real_time));
            assert_eq!([in_time, alone], found.clone().map(|wrong| wrong.len()), "{found:?}");
        }
    }
}
