//! Workloads that test guarantees, by name. Each is small enough for a simulation of about ten
//! seconds, in which a few clients run a few hundred operations.

pub mod bank;
mod columns;
pub mod counters;
mod definitions;
pub mod families;
pub mod global;
mod increments;
pub mod index;
pub mod inserts;
pub mod list_append;
mod locks;
pub mod mixed;
mod moves;
mod queue;
mod races;
pub mod recorder;
mod references;
pub mod registers;
mod savepoints;
pub mod sets;
pub mod snapshots;
pub mod tables;
pub mod timestamps;
pub mod trial;
pub mod write_skew;

use std::sync::Arc;

use self::bank::Bank;
use self::columns::Columns;
use self::counters::Counters;
use self::definitions::Definitions;
use self::families::Families;
use self::global::Global;
use self::index::Index;
use self::inserts::Inserts;
use self::list_append::ListAppend;
use self::locks::Locks;
use self::moves::Moves;
use self::queue::Queue;
use self::races::Races;
use self::references::References;
use self::registers::Registers;
use self::savepoints::Savepoints;
use self::sets::Sets;
use self::snapshots::Snapshots;
use self::tables::Tables;
use self::timestamps::Timestamps;
use self::trial::{Trial, trial};
use self::write_skew::WriteSkew;
use crate::checkers::Isolation;

/// Makes a trial, with parameters that follow from a number.
type Make = fn(u64) -> Arc<dyn Trial>;

const ALL: [(&str, Make); 22] = [
    ("bank", |chance| trial(Bank::new(1 + chance % 3, 4 + chance / 3 % 4))),
    ("columns", |seed| trial(Columns::new(1 + seed % 3))),
    ("constraints", |seed| trial(Races::constraints(seed))),
    ("counters", |chance| trial(Counters { counters: 2 + chance % 4 })),
    ("definitions", |seed| trial(Definitions::new(seed))),
    ("dependencies", |seed| trial(Races::dependencies(seed))),
    ("families", |chance| trial(Families::new(2 + chance % 4))),
    ("global", |_| trial(Global::default())),
    ("index", |chance| trial(Index::new(2 + chance % 5, 2 + chance / 5 % 3))),
    ("inserts", |chance| trial(Inserts::new(2 + chance % 4))),
    ("lists", |chance| trial(ListAppend::new(1 + chance % 3, 3 + chance / 3 % 4, 20))),
    ("locks", |seed| trial(Locks::new(3 + seed % 4, seed.is_multiple_of(3)))),
    ("moves", |seed| trial(Moves::new(2 + seed % 3, seed.is_multiple_of(2)))),
    ("queue", |seed| trial(Queue::new(1 + seed % 3))),
    ("references", |seed| trial(References::new(seed))),
    ("registers", |chance| trial(Registers::new(1 + chance % 3, 2 + chance / 3 % 4, 10))),
    ("savepoints", |seed| trial(Savepoints::new(2 + seed % 4))),
    ("sets", |chance| trial(Sets::new(2 + chance % 4))),
    ("snapshots", |chance| trial(Snapshots::new(2 + chance % 4))),
    ("tables", |chance| trial(Tables::new(1 + chance % 2))),
    ("timestamps", |chance| trial(Timestamps::new(2 + chance % 4))),
    ("write-skew", |_| trial(WriteSkew::default())),
];

/// The names of all workloads.
#[must_use]
pub fn all() -> Vec<&'static str> {
    ALL.iter().map(|(name, _)| *name).collect()
}

/// The workloads whose invariants hold at an isolation level.
#[must_use]
pub fn holding_at(isolation: Isolation) -> Vec<&'static str> {
    ALL.iter().filter(|(_, make)| make(0).needs() <= isolation).map(|(name, _)| *name).collect()
}

/// The workloads that run on a real server unless others are requested. The rest need serializable
/// schema changes, which PostgreSQL lacks, and leave roles, schemas and other objects behind.
#[must_use]
pub fn defaults() -> Vec<&'static str> {
    let mut names = all();
    names.retain(|name| !["constraints", "definitions", "dependencies"].contains(name));
    names
}

/// A trial of the workload of that name. How many tables, tablets and rows it has depends on the
/// seed, and on nothing else.
#[must_use]
pub fn named(name: &str, seed: u64) -> Option<Arc<dyn Trial>> {
    ALL.iter().find(|(known, _)| *known == name).map(|(_, make)| make(seed))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_is_what_it_is_called_and_has_tables_of_its_own() {
        let mut tables = BTreeSet::new();
        for name in all() {
            for seed in 0..100 {
                let trial = named(name, seed).expect("a name from the list");
                assert_eq!(trial.name(), name);
                let schema = trial.schema().join("\n");
                for (table, _) in trial.splits() {
                    assert!(schema.contains(&format!("CREATE TABLE {table} ")), "{name}: {table}");
                }
            }
            for sql in named(name, 0).expect("a name from the list").schema() {
                if let Some(table) = sql.strip_prefix("CREATE TABLE ") {
                    let table = table.split(' ').next().expect("a name").to_owned();
                    assert!(tables.insert(table.clone()), "{table} belongs to two");
                }
            }
        }
        assert!(named("nothing", 0).is_none());
    }
}
