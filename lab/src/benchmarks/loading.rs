//! Loads the rows of the built-in benchmarks.

use super::Terminal;
use crate::client::{ClientError, Outcome};

/// How often one COPY is tried.
const ATTEMPTS: u32 = 5;

/// Copies lines of text into a table, in a transaction of its own. Even without other writers that can fail
/// with 40001, for example when a tablet splits or changes its leader, and is then repeated.
pub(super) async fn copy_into(
    terminal: &mut dyn Terminal,
    table: &str,
    rows: String,
) -> Result<(), ClientError> {
    let sql = format!("COPY {table} FROM STDIN");
    for _ in 1..ATTEMPTS {
        match terminal.copy(&sql, rows.clone()).await {
            Err(error) if error.outcome == Outcome::Retry => {}
            copied => return copied.map(drop),
        }
    }
    terminal.copy(&sql, rows).await.map(drop)
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use futures::executor::block_on;

    use super::*;
    use crate::client::{Client, Reply};

    struct Failing {
        sqlstate: &'static str,
        failures: u32,
        attempts: u32,
    }

    #[async_trait]
    impl Client for Failing {
        async fn execute(&mut self, sql: &str) -> Result<Reply, ClientError> {
            panic!("unexpected: {sql}")
        }
    }

    #[async_trait]
    impl Terminal for Failing {
        async fn run(&mut self, sql: &str, _: &[String]) -> Result<Reply, ClientError> {
            self.execute(sql).await
        }

        async fn copy(&mut self, sql: &str, rows: String) -> Result<u64, ClientError> {
            assert_eq!((sql, rows.as_str()), ("COPY t FROM STDIN", "1\n"));
            self.attempts += 1;
            (self.attempts > self.failures).then_some(1).ok_or(ClientError::new(self.sqlstate, ""))
        }
    }

    #[test]
    fn only_a_copy_that_was_certainly_rolled_back_is_repeated() {
        for (sqlstate, failures, expected) in [
            ("40001", 2, (true, 3)),
            ("40001", 9, (false, ATTEMPTS)),
            ("08007", 1, (false, 1)),
            ("23505", 1, (false, 1)),
        ] {
            let mut terminal = Failing { sqlstate, failures, attempts: 0 };
            let copied = block_on(copy_into(&mut terminal, "t", "1\n".to_owned()));
            assert_eq!((copied.is_ok(), terminal.attempts), expected, "{sqlstate}");
        }
    }
}
