//! The two forms of a transaction profile: statements from the client, or one CALL.
//!
//! Both read and write the same rows, and end with the same [`Screen`].

use async_trait::async_trait;

use crate::benchmarks::{Ended, Task, Terminal};
use crate::client::{ClientError, Reply};

/// The SQLSTATE of `RAISE EXCEPTION`, with which a procedure rejects an unused item number.
const RAISED: &str = "P0001";

/// How a transaction ended, and the output fields of its terminal: `|` separates fields, and each
/// repeating group is a line.
pub(super) type Screen = (Ended, String);

/// A transaction with its input data.
#[async_trait]
pub(super) trait Profile: Send + Sync + 'static {
    /// Whether it runs in a read-only transaction.
    const READ_ONLY: bool = false;

    /// Runs its statements in the open transaction.
    async fn statements(&self, terminal: &mut dyn Terminal) -> Result<Screen, ClientError>;

    /// The CALL of its procedure, and the parameters.
    fn call(&self) -> (&'static str, Vec<String>);
}

/// A profile in one of its forms.
pub(super) struct Transaction<P> {
    pub profile: P,
    pub procedure: bool,
}

impl<P: Profile> Transaction<P> {
    pub async fn run(&self, terminal: &mut dyn Terminal) -> Result<Screen, ClientError> {
        // Calvin re-executes a CALL only if it is a transaction of its own.
        if self.procedure && !P::READ_ONLY {
            return self.call(terminal).await;
        }
        terminal.execute(if P::READ_ONLY { "BEGIN READ ONLY" } else { "BEGIN" }).await?;
        let screen = match self.procedure {
            true => self.call(terminal).await?,
            false => self.profile.statements(terminal).await?,
        };
        terminal.execute(if screen.0 == Ended::Committed { "COMMIT" } else { "ROLLBACK" }).await?;
        Ok(screen)
    }

    async fn call(&self, terminal: &mut dyn Terminal) -> Result<Screen, ClientError> {
        let (sql, values) = self.profile.call();
        match terminal.run(sql, &values).await {
            Ok(reply) => {
                let [screen] = first_row(reply, "the result of a procedure")?;
                Ok((Ended::Committed, screen))
            }
            Err(error) if error.sqlstate == RAISED => Ok((Ended::RolledBack, error.message)),
            Err(error) => Err(error),
        }
    }
}

#[async_trait]
impl<P: Profile> Task for Transaction<P> {
    async fn attempt(&self, terminal: &mut dyn Terminal) -> Result<Ended, ClientError> {
        self.run(terminal).await.map(|(ended, _)| ended)
    }
}

/// The error for an answer that the loaded tables cannot give.
pub(super) fn corrupt(message: &str) -> ClientError {
    ClientError::new("XX001", message)
}

/// The rows of a reply, which has `N` columns. NULL becomes an empty string.
pub(super) fn rows<const N: usize>(reply: Reply) -> Result<Vec<[String; N]>, ClientError> {
    let fields = |row: Vec<Option<String>>| {
        let row: Vec<_> = row.into_iter().map(Option::unwrap_or_default).collect();
        row.try_into().map_err(|row| corrupt(&format!("expected {N} columns, got {row:?}")))
    };
    reply.rows.into_iter().map(fields).collect()
}

/// The first of [`rows`]; `what` names it in the error if there is none.
pub(super) fn first_row<const N: usize>(
    reply: Reply,
    what: &str,
) -> Result<[String; N], ClientError> {
    rows(reply)?.into_iter().next().ok_or_else(|| corrupt(&format!("{what} is missing")))
}

/// A non-negative number in units of its last digit: cents for an amount of money.
pub(super) fn units(number: &str) -> Result<u64, ClientError> {
    let units = number.replace('.', "").parse();
    units.map_err(|_| corrupt(&format!("expected a number, got {number:?}")))
}
