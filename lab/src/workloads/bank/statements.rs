//! The ways to move money, and to add it up.

use super::{Bank, LOOKS_BACK, Step, Transfer};
use crate::client::{Client, ClientError, Environment};
use crate::workloads::recorder::{Failure, below, block, commit, look_back};

impl Bank {
    pub(super) fn table(&self, account: u64) -> String {
        format!("accounts{}", account % self.tables)
    }

    /// A transfer inside a table, in one statement.
    pub(super) fn at_once(&self, transfer: Transfer) -> String {
        let Transfer { source, target, amount, .. } = transfer;
        let table = self.table(source);
        let change = format!("CASE WHEN id = {source} THEN -{amount} ELSE {amount} END");
        format!("UPDATE {table} SET balance = balance + {change} WHERE id IN ({source}, {target})")
    }

    /// A transfer in a block. It may read the balances and write what they come to, with locks or
    /// without; then it moves no more than there is. Or it just writes.
    pub(super) async fn transfer(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
        transfer: &mut Transfer,
    ) -> Result<(), Failure> {
        let Transfer { id, source, target, .. } = *transfer;
        let lock = match below(environment, 3) {
            0 => {
                let amount = transfer.amount;
                let change = |account, sign| {
                    let table = self.table(account);
                    format!(
                        "UPDATE {table} SET balance = balance {sign} {amount} WHERE id = {account}"
                    )
                };
                let entry =
                    format!("INSERT INTO ledger VALUES ({id}, {source}, {target}, {amount})");
                let statements = [change(source, '-'), change(target, '+'), entry];
                return block(client, "BEGIN", &statements).await.map(drop);
            }
            1 => " FOR UPDATE",
            _ => "",
        };
        let work = async {
            client.execute("BEGIN").await?;
            let from = self.balance(client, source, lock).await?;
            let to = self.balance(client, target, lock).await?;
            let amount = transfer.amount.min(from.max(0));
            transfer.amount = amount;
            for (account, balance) in [(source, from - amount), (target, to + amount)] {
                let table = self.table(account);
                let sql = format!("UPDATE {table} SET balance = {balance} WHERE id = {account}");
                client.execute(&sql).await?;
            }
            let entry = format!("INSERT INTO ledger VALUES ({id}, {source}, {target}, {amount})");
            client.execute(&entry).await
        };
        work.await.map_err(Failure::before_commit)?;
        commit(client).await
    }

    async fn balance(
        &self,
        client: &mut dyn Client,
        account: u64,
        lock: &str,
    ) -> Result<i64, ClientError> {
        let sql = format!("SELECT balance FROM {} WHERE id = {account}{lock}", self.table(account));
        match client.execute(&sql).await?.numbers()?[..] {
            [[balance]] => Ok(balance),
            _ => Err(ClientError::new("XX001", &format!("account {account} isn't there once"))),
        }
    }

    /// Adds all balances up: in one statement or in several, now or in the past.
    pub(super) async fn audit(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> Result<Option<i64>, Failure> {
        let sums =
            (0..self.tables).map(|table| format!("SELECT sum(balance) FROM accounts{table}"));
        let sums: Vec<_> = sums.collect();
        let most = u64::try_from(LOOKS_BACK.as_millis()).unwrap_or_default();
        let back = below(environment, most);
        let (replies, in_the_past) = match below(environment, 5) {
            0 => (client.execute(&sums.join(" UNION ALL ")).await.map(|reply| vec![reply])?, false),
            1 => (block(client, "BEGIN READ ONLY", &sums).await?, false),
            2 => (block(client, "BEGIN", &sums).await?, false),
            way => (look_back(client, &format!("-{back}ms"), &sums, way == 3).await?, true),
        };
        let rows = replies.iter().flat_map(|reply| &reply.rows);
        let sums: Vec<_> = rows.map(|row| row[0].as_deref()).collect();
        // Tables were filled one after the other. By now, an empty one has lost its money.
        if in_the_past && (sums.is_empty() || sums.contains(&None)) {
            return Ok(None);
        }
        let sum: Result<i64, _> = sums.iter().flatten().map(|sum| sum.parse::<i64>()).sum();
        let error = |_| ClientError::new("XX001", &format!("no sums: {sums:?}")).into();
        sum.map(Some).map_err(error)
    }

    pub(super) async fn books(&self, client: &mut dyn Client) -> Result<Step, ClientError> {
        let accounts =
            (0..self.tables).map(|table| format!("SELECT id, balance FROM accounts{table}"));
        let accounts = accounts.collect::<Vec<_>>().join(" UNION ALL ");
        let accounts = client.execute(&accounts).await?.numbers::<i64, 2>()?;
        let entries = client.execute("SELECT id, source, target, amount FROM ledger").await?;
        let entries = entries.numbers()?.into_iter().map(|[id, source, target, amount]| {
            let [id, source, target] = [id, source, target].map(i64::cast_unsigned);
            Transfer { id, source, target, amount }
        });
        let accounts = accounts.into_iter().map(|[id, balance]| (id.cast_unsigned(), balance));
        Ok(Step::Books(accounts.collect(), entries.collect()))
    }
}
