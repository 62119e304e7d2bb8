//! The transactions as procedures: what a terminal enters is sent at once.

use async_trait::async_trait;

use crate::benchmarks::{Ended, Task, Terminal};
use crate::client::ClientError;

/// The statements that create the procedures.
pub(super) fn procedures() -> impl Iterator<Item = String> {
    let all = include_str!("procedures.sql").split_inclusive("END $$;");
    all.map(|one| one.trim().to_owned()).filter(|one| !one.is_empty())
}

/// What there is a procedure for.
pub(super) trait Procedure: Task {
    /// The statement that calls it, with its values.
    fn call(&self) -> Call;
}

/// A transaction that is one statement.
#[derive(Debug)]
pub(super) struct Call {
    pub sql: &'static str,
    pub values: Vec<String>,
}

#[async_trait]
impl Task for Call {
    async fn attempt(&self, terminal: &mut dyn Terminal) -> Result<Ended, ClientError> {
        match terminal.run(self.sql, &self.values).await {
            Ok(_) => Ok(Ended::Committed),
            // An item that there isn't.
            Err(error) if error.sqlstate == "P0001" => Ok(Ended::RolledBack),
            Err(error) => Err(error),
        }
    }
}
