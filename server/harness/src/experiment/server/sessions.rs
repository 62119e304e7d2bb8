//! The sessions of a run on a server, which stay within the run's database.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use meridian_lab::benchmarks::script::{changes_other_databases, places_tablets};
use meridian_lab::benchmarks::{RetryCause, Terminal, Terminals, Waits};
use meridian_lab::experiments::IsolationLevel;
use meridian_lab::{Client, ClientError, Reply};
use meridian_truetime_macros::async_impl;

use super::{Server, value};
use crate::clients::wire::WireDatabase;

pub(super) struct Sessions<'a> {
    server: &'a Server,
    database: WireDatabase,
    /// Without one, sessions are serializable unless the URL's options choose a level.
    level: Option<IsolationLevel>,
    /// The object id of the temporary database, if the run has one.
    temporary: Option<String>,
    /// How many sessions each region has opened.
    opened: Vec<AtomicUsize>,
    /// Set when a statement is skipped because only Meridian has tablets. `None` on Meridian.
    skipped_placement: Option<Arc<AtomicBool>>,
}

impl<'a> Sessions<'a> {
    /// `temporary` is the name and the object id of a database.
    pub fn new(
        server: &'a Server,
        temporary: Option<(&str, String)>,
        level: Option<IsolationLevel>,
    ) -> Self {
        let (name, temporary) = temporary.unzip();
        let opened = server.regions.iter().map(|_| AtomicUsize::default()).collect();
        let skipped_placement = (!server.is_meridian).then(Arc::default);
        Self {
            server,
            database: server.database(name),
            level,
            temporary,
            opened,
            skipped_placement,
        }
    }

    pub fn has_skipped_placement(&self) -> bool {
        self.skipped_placement.as_ref().is_some_and(|it| it.load(Ordering::Relaxed))
    }

    pub async fn at_node(&self, node: usize) -> Result<Box<dyn Terminal>, ClientError> {
        let mut session = self.server.connect(&self.database, node).await?;
        if self.server.is_meridian {
            session.execute("SET meridian.report_waits = on").await?;
        }
        let options = self.server.nodes[node].get_options().unwrap_or_default();
        if self.level.is_some() || !options.contains("transaction_isolation") {
            session
                .execute(&self.level.unwrap_or(IsolationLevel::Serializable).statement())
                .await?;
        }
        // Connection poolers and Meridian take the name of an unknown database for another one.
        if let Some(oid) = &self.temporary
            && value(
                &mut *session,
                "SELECT oid FROM pg_database WHERE datname = current_database()",
            )
            .await?
                != *oid
        {
            return Err(ClientError::new("3D000", "the node does not have the temporary database"));
        }
        Ok(Box::new(Confined { session, skipped_placement: self.skipped_placement.clone() }))
    }
}

#[async_impl]
impl Terminals for Sessions<'_> {
    /// Uses the nodes of a region in turn, and skips those that refuse.
    async fn open(&self, region: usize) -> Result<Box<dyn Terminal>, ClientError> {
        let (nodes, turn) = (
            &self.server.regions[region].nodes,
            self.opened[region].fetch_add(1, Ordering::Relaxed),
        );
        for step in 1..nodes.len() {
            if let Ok(session) = self.at_node(nodes[(turn + step) % nodes.len()]).await {
                return Ok(session);
            }
        }
        self.at_node(nodes[turn % nodes.len()]).await
    }
}

/// Refuses the statements that would reach beyond the session's database.
struct Confined {
    session: Box<dyn Terminal>,
    skipped_placement: Option<Arc<AtomicBool>>,
}

#[async_impl]
impl Client for Confined {
    async fn execute(&mut self, sql: &str) -> Result<Reply, ClientError> {
        if changes_other_databases(sql) {
            return Err(ClientError::new(
                "0A000",
                "the lab does not change databases, roles or server settings; remove this statement, or dump without --create",
            ));
        }
        if let Some(skipped) = self.skipped_placement.as_ref().filter(|_| places_tablets(sql)) {
            skipped.store(true, Ordering::Relaxed);
            return Ok(Reply::default());
        }
        self.session.execute(sql).await
    }
}

#[async_impl]
impl Terminal for Confined {
    async fn run(&mut self, sql: &str, values: &[String]) -> Result<Reply, ClientError> {
        self.session.run(sql, values).await
    }

    async fn copy(&mut self, sql: &str, rows: String) -> Result<u64, ClientError> {
        self.session.copy(sql, rows).await
    }

    fn last_cause(&self) -> Option<RetryCause> {
        self.session.last_cause()
    }

    fn last_waits(&self) -> Option<Waits> {
        self.session.last_waits()
    }
}
