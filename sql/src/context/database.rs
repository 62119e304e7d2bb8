//! Finds the database that a session is connected to.
//!
//! A name that CREATE DATABASE has not made stands for the default database. The name is looked up
//! before the session's first statement, so connecting needs no other node.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::try_join;
use meridian_sql_catalog::store::property::{from_row, row_key};
use meridian_sql_catalog::{DEFAULT_DATABASE, Property, PropertyKey};
use meridian_sql_types::SqlError;
use meridian_truetime::Timestamp;

use super::StatementContext;
use crate::tablets::catalog_cache::{CatalogCache, read_row};

/// These names always stand for the default database.
const RESERVED: [&str; 5] = ["", "meridian", "postgres", "template0", "template1"];

/// The name in [`SessionParameters::database`](super::SessionParameters), and the id if that is known.
/// Another node appends the id after a zero byte, which no client can send.
pub(super) fn split(database: &str) -> (&str, Option<u64>) {
    match database.split_once('\0') {
        Some((name, id)) => (name, id.parse().ok()),
        None => (database, RESERVED.contains(&database).then_some(DEFAULT_DATABASE)),
    }
}

impl StatementContext {
    /// Resolves the names of the session's database and user, unless that was done.
    pub(crate) async fn connect(&self) -> Result<(), SqlError> {
        if self.is_connected.load(Ordering::Relaxed) {
            return Ok(());
        }
        let role = async {
            match self.may_be_registered() {
                true => self.shared_property(PropertyKey::role(&self.user)).await,
                false => Ok(None),
            }
        };
        if let (Some(Property::Role(role)), ()) =
            Box::pin(try_join(role, self.find_database())).await?
        {
            self.role_id.get_or_init(|| role.id);
        }
        self.is_connected.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// A property of the cluster; as this node knows it, if the system tablet does not answer.
    async fn shared_property(&self, key: PropertyKey) -> Result<Option<Property>, SqlError> {
        let lookup = Box::pin(read_row(&**self.tablets(), row_key(&key)?));
        Ok(match self.resources.catalog.unless_outage(lookup).await {
            Some(row) => {
                row.map(|row| from_row(&row.key, &row.value)).transpose()?.map(|(_, own)| own)
            }
            None => self
                .resources
                .catalog
                .all()
                .iter()
                .find_map(|cache| cache.snapshot().properties().get(&key).cloned()),
        })
    }

    async fn find_database(&self) -> Result<(), SqlError> {
        if self.catalog_cache.get().is_some() {
            return Ok(());
        }
        let default = &self.resources.catalog;
        let found = self.shared_property(PropertyKey::database(&self.database)).await?;
        let cache = match found {
            Some(Property::Database(database)) => {
                let cache = default.of(database.id);
                cache.refresh(Timestamp::MIN).await?;
                cache
            }
            _ => Arc::clone(default),
        };
        self.catalog_cache.get_or_init(|| cache);
        self.reset_catalog();
        Ok(())
    }

    /// A context of the server's own in a database.
    pub(crate) fn in_database(
        resources: &Arc<super::Resources>,
        database: u64,
    ) -> Result<Self, SqlError> {
        let database = format!("\0{database}");
        Self::new(
            Arc::clone(resources),
            super::SessionParameters { database, ..Default::default() },
        )
    }

    /// The id of the database that [`Self::resolved_database`] has given.
    pub(crate) fn database_in(resolved: &str) -> u64 {
        split(resolved).1.unwrap_or(DEFAULT_DATABASE)
    }

    /// The session's database, for another node that is to run a statement in it.
    pub(crate) fn resolved_database(&self) -> String {
        format!("{}\0{}", self.database, self.database_id())
    }

    pub(crate) fn database_id(&self) -> u64 {
        self.catalog_cache().database()
    }

    /// Whether this name stands for the default database, and cannot be given to another.
    pub(crate) fn is_default_database(&self, name: &str) -> bool {
        RESERVED.contains(&name) || self.database_id() == DEFAULT_DATABASE && name == self.database
    }

    pub(crate) fn catalog_cache(&self) -> &Arc<CatalogCache> {
        self.catalog_cache.get().unwrap_or(&self.resources.catalog)
    }
}
