//! Random histories: those that happened in an order are right, and what no order explains is
//! wrong.

use std::collections::BTreeMap;

use super::{History, Level, judge};
use crate::fake::{Chance, Story};
use crate::histories::lists::{Element, Key, Step};
use crate::histories::{Operation, Status};

type Lists = BTreeMap<Key, Vec<Element>>;

/// How transactions are made up.
pub struct Shape {
    pub transactions: u64,
    pub keys: u64,
    /// How long a transaction takes at most; one begins its work each second.
    pub longest: u64,
    /// How many reads in a hundred find an older list.
    pub stale_percent: u64,
}

/// Transactions that happened one after the other, each at some moment between its beginning and
/// its end; but some of their reads may be stale.
pub fn happened(chance: &mut Chance, shape: &Shape) -> History {
    let mut lists = Lists::new();
    let mut story = Story::new(shape.longest);
    let mut element = 0;
    for _ in 0..shape.transactions {
        let (status, happens) = chance.outcome();
        let mut after = lists.clone();
        let mut steps = Vec::new();
        for _ in 0..=chance.below(3) {
            let key = chance.below(shape.keys);
            let list = after.entry(key).or_default();
            if chance.below(2) == 0 {
                element += 1;
                list.push(element);
                steps.push(Step::Append(key, element));
            } else {
                let stale = chance.below(100) < shape.stale_percent;
                let length = if stale { chance.below(list.len() as u64 + 1) } else { u64::MAX };
                let list = list.iter().take(usize::try_from(length).unwrap_or(usize::MAX));
                steps.push(Step::Read(key, Some(list.copied().collect())));
            }
        }
        if happens {
            lists = after;
        }
        story.tell(chance, status, steps);
    }
    story.end()
}

#[test]
fn what_happened_in_an_order_is_accepted() {
    for seed in 0..3_000 {
        let chance = &mut Chance(seed);
        let shape = Shape {
            transactions: 1 + chance.below(100),
            keys: 1 + chance.below(5),
            longest: 1 + chance.below(20),
            stale_percent: 0,
        };
        let history = happened(chance, &shape);
        let anomalies = judge(&history, Level::StrictSerializable);
        assert!(anomalies.is_empty(), "seed {seed}: {}", anomalies[0]);
    }
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn long_histories_are_judged_in_a_moment() {
    let shape = Shape { transactions: 10_000, keys: 10, longest: 30, stale_percent: 0 };
    let history = happened(&mut Chance(1), &shape);
    assert_eq!(judge(&history, Level::StrictSerializable), []);
    let stale = Shape { stale_percent: 1, ..shape };
    let history = happened(&mut Chance(1), &stale);
    assert_ne!(judge(&history, Level::StrictSerializable), []);
}

/// Whether some order of those that have happened, and perhaps of those that may have, explains all
/// that was read: by trying all. `after` says what there is after a transaction, if it fits.
pub fn has_an_order<S, T>(
    history: &[Operation<T>],
    level: Level,
    start: &S,
    after: fn(&S, &T) -> Option<S>,
) -> bool {
    let maybe = |status| history.iter().filter(move |operation| operation.status == status);
    let certain: Vec<_> = maybe(Status::Ok).collect();
    let unknown: Vec<_> = maybe(Status::Unknown).collect();
    (0..1_u32 << unknown.len()).any(|chosen| {
        let chosen = unknown.iter().enumerate().filter(|(at, _)| chosen >> at & 1 == 1);
        let mut left = certain.clone();
        left.extend(chosen.map(|(_, operation)| *operation));
        goes_on(start, &left, level, after)
    })
}

fn goes_on<S, T>(
    state: &S,
    left: &[&Operation<T>],
    level: Level,
    after: fn(&S, &T) -> Option<S>,
) -> bool {
    left.is_empty()
        || (0..left.len()).any(|next| {
            let next_one = left[next];
            let too_early = left.iter().any(|other| {
                let over = other.status == Status::Ok && other.completed < next_one.invoked;
                let tied = level == Level::StrictSerializable
                    || level == Level::StrongSession && other.process == next_one.process;
                over && tied
            });
            if too_early {
                return false;
            }
            let Some(state) = after(state, &next_one.value) else { return false };
            let mut left = left.to_vec();
            left.swap_remove(next);
            goes_on(&state, &left, level, after)
        })
}

/// The lists after these steps, if they read what is there.
fn after(lists: &Lists, steps: &Vec<Step>) -> Option<Lists> {
    let mut lists = lists.clone();
    for step in steps {
        match step {
            Step::Append(key, element) => lists.entry(*key).or_default().push(*element),
            Step::Read(key, found) => {
                let list = lists.get(key).map_or(&[][..], Vec::as_slice);
                if found.as_deref().is_some_and(|found| found != list) {
                    return None;
                }
            }
        }
    }
    Some(lists)
}

#[test]
fn there_is_an_anomaly_exactly_where_there_is_no_order() {
    let (mut right, mut wrong) = (0, 0);
    for seed in 0..6_000 {
        let chance = &mut Chance(seed);
        let shape = Shape {
            transactions: 2 + chance.below(5),
            keys: 1 + chance.below(3),
            longest: 1 + chance.below(8),
            stale_percent: 30,
        };
        let history = happened(chance, &shape);
        for level in [Level::Serializable, Level::StrongSession, Level::StrictSerializable] {
            let anomalies = judge(&history, level);
            let fine = has_an_order(&history, level, &Lists::new(), after);
            assert_eq!(fine, anomalies.is_empty(), "{seed}, {level:?}: {history:?} {anomalies:?}");
            *(if fine { &mut right } else { &mut wrong }) += 1;
        }
    }
    assert!(right > 1_000 && wrong > 1_000, "{right} are right, {wrong} are wrong");
}
