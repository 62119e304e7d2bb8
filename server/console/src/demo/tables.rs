//! Creates the workloads' tables in the schema `console_demo`, or reuses them.

use meridian_lab::{Client, ClientError, Reply};
use meridian_server_harness::clients::in_process::InProcessSession;

use super::context::DemoContext;

/// A session whose statements are logged.
pub(super) struct Setup<'b> {
    context: &'b DemoContext,
    session: InProcessSession,
}

impl<'b> Setup<'b> {
    /// Creates a table with the columns `k` and `v`, and with rows for the keys 1 to `rows`.
    pub async fn create(
        context: &'b DemoContext,
        table: &str,
        rows: u64,
    ) -> Result<Self, ClientError> {
        let mut setup = Self { context, session: context.session_at_index(0).await? };
        setup.run("CREATE SCHEMA IF NOT EXISTS console_demo").await?;
        let columns = "k bigint PRIMARY KEY, v bigint NOT NULL";
        setup.run(&format!("CREATE TABLE IF NOT EXISTS {table} ({columns})")).await?;
        if rows > 0 {
            let values = format!("SELECT k, 0 FROM generate_series(1, {rows}) k");
            setup.run(&format!("INSERT INTO {table} {values} ON CONFLICT DO NOTHING")).await?;
        }
        Ok(setup)
    }

    /// Splits the table before `key`, and gives the two tablets different leaders if there are enough
    /// nodes. Returns the leaders; under Calvin, the first two nodes.
    pub async fn split(&mut self, table: &str, key: u64) -> Result<[u64; 2], ClientError> {
        self.run(&format!("SELECT meridian.split('{table}', {key})")).await?;
        let running = self.context.running_nodes();
        let no_leader = || ClientError::new("57P03", "a tablet has no leader yet");
        if !self.context.cluster.options().protocol.has_leaders() {
            let first = *running.first().ok_or_else(no_leader)?;
            return Ok([first, running.get(1).copied().unwrap_or(first)]);
        }
        let query = format!(
            "SELECT t.tablet, t.leader, r.node FROM meridian.tablets t JOIN meridian.replicas r USING (tablet) \
             WHERE t.table_name = '{table}' AND r.role = 'voter' AND t.leader IS NOT NULL ORDER BY 1, 3"
        );
        let voters = self.session.execute(&query).await?.numbers::<u64, 3>()?;
        let ends = voters.first().zip(voters.last()).filter(|(first, last)| first[0] != last[0]);
        let (&[_, first, _], &[tablet, second, _]) = ends.ok_or_else(no_leader)?;
        let other = voters.iter().find(|[of, _, node]| *of == tablet && *node != first);
        match other {
            Some(&[.., node]) if second == first => {
                self.run(&format!("SELECT meridian.transfer_leader({tablet}, {node})")).await?;
                Ok([first, node])
            }
            _ => Ok([first, second]),
        }
    }

    async fn run(&mut self, sql: &str) -> Result<Reply, ClientError> {
        let result = self.session.execute(sql).await;
        self.context.log(sql, result.as_ref().err());
        result
    }
}
