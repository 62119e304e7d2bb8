//! Applies an experiment's isolation level and lock policy to a simulated cluster and its sessions.

use meridian_lab::benchmarks::{Terminal, Terminals};
use meridian_lab::experiments::{self, ClientSettings, IsolationLevel, IsolationMode};
use meridian_lab::{Client, ClientError, Database};
use meridian_truetime_macros::async_impl;
use meridian_txn::{ConcurrencyOptions, Isolation, LockPolicy};

use crate::clients::in_process::RegionalTerminals;

pub(super) fn options(clients: &ClientSettings) -> ConcurrencyOptions {
    let mut options = ConcurrencyOptions::default();
    if clients.isolation == IsolationMode::Postgres {
        options.isolation = Isolation::Postgres;
    }
    if clients.lock_policy == experiments::LockPolicy::WoundWait {
        options.lock_policy = LockPolicy::WoundWait;
    }
    options
}

/// Sessions with this level, or else with the cluster's default.
pub(super) struct AtLevel {
    pub terminals: RegionalTerminals,
    pub level: Option<IsolationLevel>,
}

impl AtLevel {
    async fn set<C: Client + ?Sized>(&self, mut session: Box<C>) -> Result<Box<C>, ClientError> {
        if let Some(level) = self.level {
            session.execute(&level.statement()).await?;
        }
        Ok(session)
    }
}

#[async_impl]
impl Database for AtLevel {
    async fn connect(&self) -> Result<Box<dyn Client>, ClientError> {
        self.set(self.terminals.connect().await?).await
    }
}

#[async_impl]
impl Terminals for AtLevel {
    async fn open(&self, region: usize) -> Result<Box<dyn Terminal>, ClientError> {
        self.set(self.terminals.open(region).await?).await
    }
}
