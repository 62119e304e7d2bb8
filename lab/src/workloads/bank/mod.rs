//! Money that is moved between accounts in several tables and tablets, with an entry in a ledger for
//! each time.
//!
//! Whatever happens, no money is made or lost, not even in the past; and in the end every balance is
//! what the ledger says, every transfer that was acknowledged is in it, and none that has failed. It
//! is Jepsen's bank, which looks for read skew and lost updates, with a ledger that also finds a
//! transfer that was lost as a whole.

mod checker;
mod statements;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use super::recorder::{Failure, Workload, below};
use crate::checkers::{Isolation, Level};
use crate::client::{Client, ClientError, Environment};
use crate::histories;
use crate::histories::Operation;

/// What an account has in the beginning.
const BALANCE: i64 = 100;

/// How far back balances are added up, at most.
pub const LOOKS_BACK: Duration = Duration::from_secs(3);

/// The entries of transfers from an account are numbered from `account * ENTRIES` on.
const ENTRIES: u64 = 1_000_000;

/// Money on its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// Its number in the ledger.
    pub id: u64,
    /// Whose balance falls.
    pub source: u64,
    /// Whose balance rises.
    pub target: u64,
    /// By how much.
    pub amount: i64,
}

/// What a transaction did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    /// Money was moved, and that was entered in the ledger.
    Transfer(Transfer),
    /// Money was moved by a single statement, which can't write to the ledger.
    Silent(Transfer),
    /// All balances were added up. There is no sum if the accounts weren't there yet.
    Audit(Option<i64>),
    /// All accounts with their balances, and the ledger.
    Books(Vec<(u64, i64)>, Vec<Transfer>),
}

/// For the checker of `jepsen.tests.bank`, which needs `:negative-balances? true`. A sum looks like the
/// balance of an only account.
fn edn(history: &[Operation<Step>]) -> String {
    let read = |reads, balances: &[(u64, i64)]| {
        let entries = balances.iter().map(|(account, balance)| format!("{account} {balance}"));
        let entries = entries.collect::<Vec<_>>().join(", ");
        ("read", if reads { format!("{{{entries}}}") } else { "nil".to_owned() })
    };
    histories::edn(history, |step, reads| match step {
        Step::Transfer(transfer) | Step::Silent(transfer) => {
            let Transfer { source, target, amount, .. } = transfer;
            Some(("transfer", format!("{{:from {source}, :to {target}, :amount {amount}}}")))
        }
        Step::Audit(sum) => sum.map(|sum| read(reads, &[(0, sum)])),
        Step::Books(balances, _) => Some(read(reads, balances)),
    })
}

/// The workload, shared by its clients.
#[derive(Debug)]
pub struct Bank {
    tables: u64,
    accounts: u64,
    transfers: AtomicU64,
}

impl Bank {
    /// Accounts, two or more, that take turns with the tables.
    #[must_use]
    pub fn new(tables: u64, accounts: u64) -> Self {
        let accounts = accounts.max(2);
        Self { tables: tables.clamp(1, accounts), accounts, transfers: AtomicU64::default() }
    }

    /// Between any two accounts, of any amount.
    fn plan(&self, environment: &dyn Environment) -> Transfer {
        let number = self.transfers.fetch_add(1, Ordering::Relaxed);
        let source = below(environment, self.accounts);
        let target = (source + 1 + below(environment, self.accounts - 1)) % self.accounts;
        let amount = 1 + below(environment, 60).cast_signed();
        Transfer { id: source * ENTRIES + number % ENTRIES, source, target, amount }
    }
}

#[async_trait]
impl Workload for Bank {
    type Value = Step;

    fn name(&self) -> &'static str {
        "bank"
    }

    fn needs(&self) -> Isolation {
        Isolation::Snapshot
    }

    fn schema(&self) -> Vec<String> {
        let ledger = "CREATE TABLE ledger (id int PRIMARY KEY, source int NOT NULL, \
                      target int NOT NULL, amount bigint NOT NULL)";
        let tables = (0..self.tables).flat_map(|table| {
            let accounts = (0..self.accounts).filter(|account| account % self.tables == table);
            let rows: Vec<_> = accounts.map(|account| format!("({account}, {BALANCE})")).collect();
            let columns = "(id int PRIMARY KEY, balance bigint NOT NULL)";
            [
                format!("CREATE TABLE accounts{table} {columns}"),
                format!("INSERT INTO accounts{table} VALUES {}", rows.join(", ")),
            ]
        });
        tables.chain([ledger.to_owned()]).collect()
    }

    fn splits(&self) -> Vec<(String, u64)> {
        let accounts = (self.tables..self.accounts).map(|account| (self.table(account), account));
        let middle = self.accounts / 2 * ENTRIES;
        accounts.chain([("ledger".to_owned(), middle)]).collect()
    }

    async fn operate(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Step, Result<(), Failure>) {
        if below(environment, 5) < 2 {
            return match self.audit(client, environment).await {
                Ok(total) => (Step::Audit(total), Ok(())),
                Err(failure) => (Step::Audit(None), Err(failure)),
            };
        }
        let mut transfer = self.plan(environment);
        if self.table(transfer.source) == self.table(transfer.target) && below(environment, 2) == 0
        {
            let done = client.execute(&self.at_once(transfer)).await;
            return (Step::Silent(transfer), done.map(drop).map_err(Failure::from));
        }
        let done = self.transfer(client, environment, &mut transfer).await;
        (Step::Transfer(transfer), done)
    }

    async fn look(&self, client: &mut dyn Client) -> Result<Step, ClientError> {
        self.books(client).await
    }

    fn judge(&self, history: &[Operation<Step>], _: Level) -> Vec<String> {
        checker::judge(history, self.accounts)
    }

    fn edn(&self, history: &[Operation<Step>]) -> Option<String> {
        Some(edn(history))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::operation;
    use crate::histories::Status;

    #[test]
    fn jepsens_bank_knows_transfers_and_balances() {
        let transfer = Transfer { id: 7, source: 0, target: 1, amount: 10 };
        let history = [
            operation(0, 0, 1, Status::Unknown, Step::Silent(transfer)),
            operation(1, 2, 3, Status::Ok, Step::Audit(None)),
            operation(1, 4, 5, Status::Ok, Step::Audit(Some(200))),
            operation(1, 6, 7, Status::Ok, Step::Books(vec![(0, 90), (1, 110)], Vec::new())),
        ];
        let expected = "\
{:index 0, :time 0, :type :invoke, :process 0, :f :transfer, :value {:from 0, :to 1, :amount 10}}
{:index 1, :time 1000000000, :type :info, :process 0, :f :transfer, :value {:from 0, :to 1, :amount 10}}
{:index 2, :time 4000000000, :type :invoke, :process 1, :f :read, :value nil}
{:index 3, :time 5000000000, :type :ok, :process 1, :f :read, :value {0 200}}
{:index 4, :time 6000000000, :type :invoke, :process 1, :f :read, :value nil}
{:index 5, :time 7000000000, :type :ok, :process 1, :f :read, :value {0 90, 1 110}}
";
        assert_eq!(edn(&history), expected);
    }
}
