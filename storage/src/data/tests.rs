//! The model of the data store and the helpers that its tests share.

mod flushes;
mod properties;
mod reads;
mod sizes;

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_truetime::{CostModel, Env, EnvironmentExt, World};
use proptest::prelude::*;
use redb::ReadableTableMetadata;

use super::*;
use crate::disk::{DiskFaults, SimulatedDisk};
use crate::store::{Storage, StorageOptions};
use crate::writer::completion;

fn open(env: &Env, disk: &SimulatedDisk) -> DataStore {
    let disk = Arc::new(disk.clone());
    Storage::open(Env::clone(env), disk, StorageOptions::default()).expect("it opens").data
}

fn in_virtual_time<T: Future>(scenario: impl FnOnce(Env, SimulatedDisk) -> T) -> T::Output {
    World::run_virtual(1, CostModel::default(), |world| {
        scenario(world.node(1), SimulatedDisk::new())
    })
}

fn at(nanos: u64) -> Timestamp {
    Timestamp::from_nanos(nanos)
}

async fn flush(store: &DataStore) -> Result<(), StorageError> {
    let (done, completion) = completion();
    store.flush(done);
    completion.await
}

/// Versions by key and then by timestamp.
type Model = BTreeMap<Vec<u8>, BTreeMap<Timestamp, Option<Vec<u8>>>>;

#[derive(Clone, Debug)]
enum Step {
    Put(Vec<u8>, Timestamp, Option<Vec<u8>>),
    Clear(KeyRange),
    Collect(KeyRange, Timestamp),
}

/// Few keys, some a prefix of others, so that steps meet.
fn key() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop::sample::select(vec![0_u8, 1, 0xff]), 0..3)
}

/// About three of these make a period of the history.
const TICK: u64 = 3_000_000_000;

fn time() -> impl Strategy<Value = Timestamp> {
    prop_oneof![
        30 => (0..30_u64).prop_map(|tick| at(tick * TICK)),
        1 => Just(Timestamp::MIN),
        1 => Just(Timestamp::MAX),
    ]
}

fn range() -> impl Strategy<Value = KeyRange> {
    prop_oneof![
        Just(KeyRange::all()),
        (key(), prop::option::of(key())).prop_map(|(start, end)| KeyRange { start, end }),
        key().prop_map(KeyRange::prefix),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let value = prop_oneof![
        12 => prop::collection::vec(any::<u8>(), 0..4),
        // Too large to move to the history.
        1 => any::<u8>().prop_map(|byte| vec![byte; 5_000]),
    ];
    let value = prop::option::weighted(0.8, value);
    prop_oneof![
        40 => (key(), time(), value).prop_map(|(key, ts, value)| Step::Put(key, ts, value)),
        1 => range().prop_map(Step::Clear),
        3 => (range(), time()).prop_map(|(range, horizon)| Step::Collect(range, horizon)),
    ]
}

fn add(batch: &mut WriteBatch, step: &Step) {
    match step.clone() {
        Step::Put(key, ts, value) => batch.put(key, ts, value),
        Step::Clear(range) => batch.clear_range(range),
        Step::Collect(range, horizon) => batch.collect_garbage(range, horizon),
    }
}

fn apply(model: &mut Model, step: &Step) {
    match step {
        Step::Put(key, ts, value) => {
            model.entry(key.clone()).or_default().insert(*ts, value.clone());
        }
        Step::Clear(range) => model.retain(|key, _| !range.contains(key)),
        Step::Collect(range, horizon) => {
            for (_, versions) in model.iter_mut().filter(|(key, _)| range.contains(key)) {
                let newest = versions.range(..=*horizon).next_back();
                let Some((kept, value)) = newest.map(|(ts, value)| (*ts, value.clone())) else {
                    continue;
                };
                versions.retain(|ts, _| *ts > *horizon || *ts == kept && value.is_some());
            }
            model.retain(|_, versions| !versions.is_empty());
        }
    }
}

fn visible(model: &Model, range: &KeyRange, at: Timestamp) -> Vec<Row> {
    let keys = model.iter().filter(|(key, _)| range.contains(key));
    keys.filter_map(|(key, versions)| {
        let (ts, value) = versions.range(..=at).next_back()?;
        Some(Row { key: key.clone(), ts: *ts, value: value.clone()? })
    })
    .collect()
}

fn all_versions(model: &Model, range: &KeyRange) -> Vec<(Vec<u8>, Timestamp, Option<Vec<u8>>)> {
    let keys = model.iter().filter(|(key, _)| range.contains(key));
    keys.flat_map(|(key, versions)| {
        versions.iter().rev().map(|(ts, value)| (key.clone(), *ts, value.clone()))
    })
    .collect()
}

fn check(snapshot: &DataSnapshot, model: &Model, key: &[u8], range: &KeyRange, at: Timestamp) {
    let versions = model.get(key);
    let expected = versions.and_then(|versions| versions.range(..=at).next_back());
    let expected = expected.map(|(ts, value)| Version { ts: *ts, value: value.clone() });
    assert_eq!(snapshot.get(key, at).expect("readable"), expected);
    let newest = versions.and_then(|versions| versions.keys().next_back().copied());
    assert_eq!(snapshot.newest(key).expect("readable"), newest);

    let scan = |direction| {
        let rows = snapshot.scan(range, at, direction).expect("readable");
        rows.collect::<Result<Vec<_>, _>>().expect("readable")
    };
    let mut rows = visible(model, range, at);
    assert_eq!(scan(Direction::Forward), rows);
    rows.reverse();
    assert_eq!(scan(Direction::Backward), rows);

    let expected = all_versions(model, range);
    let found: Result<Vec<_>, _> = snapshot.versions(range).expect("readable").collect();
    assert_eq!(found.expect("readable"), expected);
    let soon = Timestamp::from_nanos(at.as_nanos().saturating_add(3 * TICK));
    for before in [Timestamp::MIN, at, soon, Timestamp::MAX] {
        let changed = expected.iter().any(|(_, ts, _)| *ts > at && *ts < before);
        assert_eq!(snapshot.changed_between(range, at, before).expect("readable"), changed);
    }
}
