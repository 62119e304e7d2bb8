//! The keys of each database's catalog.
//!
//! The default database has its catalog in the system tables. A created database has the same rows
//! under a prefix with its id. Ids of tables are unique in the cluster, so their rows, the positions
//! of sequences and the claims of backfills need no prefix.

use meridian_storage::{KeyBuilder, KeyRange};

use super::bootstrap::{DATABASES, NAMES, SHARED_PROPERTIES, STATISTICS, TABLES};
use crate::codec;
use crate::model::access::DEFAULT_DATABASE;

fn table(id: u64) -> Vec<u8> {
    KeyBuilder::new().table(id).finish()
}

/// What the keys of a database's catalog begin with.
#[must_use]
pub fn prefix(database: u64) -> Vec<u8> {
    match database {
        DEFAULT_DATABASE => Vec::new(),
        id => [table(DATABASES).as_slice(), &id.to_be_bytes()].concat(),
    }
}

/// Where a row with this key is stored for a database.
#[must_use]
pub fn stored_key(database: u64, key: Vec<u8>) -> Vec<u8> {
    let is_own = |id| (NAMES..=STATISTICS).contains(&id) && id != SHARED_PROPERTIES;
    if codec::root_of(&key).is_some_and(is_own) { [prefix(database), key].concat() } else { key }
}

/// The ranges of the rows that a database's [`CatalogSnapshot`](crate::CatalogSnapshot) is decoded from.
#[must_use]
pub fn ranges(database: u64) -> Vec<KeyRange> {
    let within = |id| [prefix(database), table(id)].concat();
    let own = KeyRange { start: within(TABLES), end: KeyRange::prefix(within(STATISTICS)).end };
    let shared = (database != DEFAULT_DATABASE).then(|| KeyRange::prefix(table(SHARED_PROPERTIES)));
    [own].into_iter().chain(shared).collect()
}
