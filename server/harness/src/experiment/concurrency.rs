//! Applies an experiment's protocol, isolation level and lock policy to a simulated cluster and its sessions.

use meridian_lab::benchmarks::{Terminal, Terminals};
use meridian_lab::experiments::{self, ClientSettings, IsolationLevel, IsolationMode, Preset};
use meridian_lab::{Client, ClientError, Database};
use meridian_truetime_macros::async_impl;
use meridian_txn::{ConcurrencyOptions, Isolation, LockPolicy, Protocol};

use crate::clients::in_process::RegionalTerminals;

fn protocol(preset: Preset) -> Protocol {
    Protocol::named(preset.name()).expect("the engine has every preset of the lab")
}

pub(super) fn options(clients: &ClientSettings) -> ConcurrencyOptions {
    let mut options = ConcurrencyOptions::default();
    options.protocol = clients.protocol.map(protocol);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lab_and_the_engine_have_the_same_presets() {
        assert_eq!(Preset::ALL.len(), Protocol::ALL.len());
        for &preset in Preset::ALL {
            let engine = protocol(preset);
            let names = engine
                .mechanisms()
                .map(|it| [it.timestamps.name(), it.concurrency.name(), it.commit.name()]);
            assert_eq!(preset.mechanisms(), names);
            let mut clients = ClientSettings::default();
            clients.protocol = Some(preset);
            assert_eq!(clients.data().protocol.is_some(), engine.fixed_timestamps().is_some());
        }
    }
}
