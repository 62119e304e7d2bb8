//! The workloads that the page can start. Their clients keep trying through faults until they are stopped.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use meridian_lab::{Client, ClientError};
use meridian_truetime::EnvironmentExt;
use serde::Deserialize;

use super::context::DemoContext;
use super::pairs;
use super::tables::Setup;

const COUNTERS: &str = "console_demo.counters";
const ACCOUNTS: &str = "console_demo.accounts";
const CLIENTS: usize = 4;
/// The accounts in each of the two tablets.
const ACCOUNTS_PER_TABLET: u64 = 3;
/// A client's pause between transactions is random, so that clients do not run in step.
const THINK_MICROS: Range<u64> = 20_000..40_000;
/// The pause after an error other than a conflict.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Workload {
    /// Each client updates a row of its own, at the first running node.
    Updates,
    /// Clients at several nodes move money between a few accounts in two tablets.
    Transfers,
    /// Counts causal reversals.
    Pairs,
}

impl Workload {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Updates => "updates",
            Self::Transfers => "transfers",
            Self::Pairs => "pairs",
        }
    }

    pub(super) fn run(self, context: Arc<DemoContext>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let context = &*context;
            if self == Self::Pairs {
                return keep_trying(context, || pairs::run(context)).await;
            }
            keep_trying(context, || self.set_up(context)).await;
            context.log(
                self.transaction(context, 0).join("; ") + "; -- repeated, with other keys",
                None,
            );
            context.status().is_running = true;
            let clients =
                (0..CLIENTS).map(|it| keep_trying(context, move || self.client(context, it)));
            join_all(clients).await;
        })
    }

    async fn set_up(self, context: &DemoContext) -> Result<(), ClientError> {
        if self == Self::Updates {
            return Setup::create(context, COUNTERS, CLIENTS as u64).await.map(drop);
        }
        let mut setup = Setup::create(context, ACCOUNTS, 2 * ACCOUNTS_PER_TABLET).await?;
        setup.split(ACCOUNTS, ACCOUNTS_PER_TABLET + 1).await.map(drop)
    }

    fn transaction(self, context: &DemoContext, client: usize) -> Vec<String> {
        if self == Self::Updates {
            return vec![format!("UPDATE {COUNTERS} SET v = v + 1 WHERE k = {}", client + 1)];
        }
        let mut keys = [1, 1 + ACCOUNTS_PER_TABLET]
            .map(|first| first + context.env.random() % ACCOUNTS_PER_TABLET);
        keys.rotate_left(client % 2);
        vec![
            "BEGIN".to_owned(),
            format!("UPDATE {ACCOUNTS} SET v = v - 1 WHERE k = {}", keys[0]),
            format!("UPDATE {ACCOUNTS} SET v = v + 1 WHERE k = {}", keys[1]),
            "COMMIT".to_owned(),
        ]
    }

    /// Runs transactions until one fails for another reason than a conflict. It reconnects when the
    /// protocol or the running nodes change.
    async fn client(self, context: &DemoContext, client: usize) -> Result<(), ClientError> {
        let configuration = || {
            let protocol = context.status().protocol;
            (protocol, context.running_nodes())
        };
        loop {
            let connected_under = configuration();
            let mut session =
                context.session_at_index(if self == Self::Updates { 0 } else { client }).await?;
            while configuration() == connected_under {
                match run_all(&mut session, self.transaction(context, client)).await {
                    Ok(()) => context.status().error = None,
                    Err(error) if error.sqlstate == "40001" => {
                        session.execute("ROLLBACK").await?;
                    }
                    Err(error) => return Err(error),
                }
                let jitter = context.env.random() % (THINK_MICROS.end - THINK_MICROS.start);
                context.env.sleep(Duration::from_micros(THINK_MICROS.start + jitter)).await;
            }
        }
    }
}

async fn run_all(session: &mut dyn Client, statements: Vec<String>) -> Result<(), ClientError> {
    for sql in statements {
        session.execute(&sql).await?;
    }
    Ok(())
}

/// Repeats `attempt` until it succeeds, and shows its errors on the page.
async fn keep_trying<F>(context: &DemoContext, attempt: impl Fn() -> F)
where
    F: Future<Output = Result<(), ClientError>>,
{
    while let Err(error) = attempt().await {
        context.status().error = Some(error.to_string());
        context.env.sleep(RETRY_PAUSE).await;
    }
}
