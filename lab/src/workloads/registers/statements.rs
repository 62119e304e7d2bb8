//! What is done to registers, in SQL.

use std::collections::BTreeMap;

use super::{INITIAL, Registers, Step};
use crate::client::{Client, ClientError, Environment};
use crate::workloads::recorder::Failure;

impl Registers {
    /// One write, or any number of reads, in one statement.
    pub(super) async fn carry_out(
        &self,
        client: &mut dyn Client,
        steps: &mut [Step],
        lock: &str,
    ) -> Result<(), ClientError> {
        if let [Step::Write(key, value)] = steps {
            let table = self.table(*key);
            let sql = format!("UPDATE registers{table} SET v = {value} WHERE k = {key}");
            return client.execute(&sql).await.map(drop);
        }
        let mut keys: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        for step in &*steps {
            if let Step::Read(key, _) = step {
                keys.entry(self.table(*key)).or_default().push(key.to_string());
            }
        }
        let selects = keys.iter().map(|(table, keys)| {
            format!("SELECT k, v FROM registers{table} WHERE k IN ({}){lock}", keys.join(", "))
        });
        let reply = client.execute(&selects.collect::<Vec<_>>().join(" UNION ALL ")).await?;
        let values: BTreeMap<_, _> = reply.numbers()?.into_iter().map(|[k, v]| (k, v)).collect();
        for step in steps {
            if let Step::Read(key, value) = step {
                *value = values.get(key).copied();
                if value.is_none() {
                    return Err(ClientError::new("XX001", &format!("register {key} isn't there")));
                }
            }
        }
        Ok(())
    }

    /// Replaces what a register had when somebody last heard of it, if it still has that. If not,
    /// nothing was done, and nothing was learned.
    pub(super) async fn compare_and_set(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Vec<Step>, Result<(), Failure>) {
        let write = self.write(environment);
        let Step::Write(key, new) = write else { return (Vec::new(), Ok(())) };
        let old = self.heard().get(&key).copied().unwrap_or(INITIAL);
        let table = self.table(key);
        let sql = format!("UPDATE registers{table} SET v = {new} WHERE k = {key} AND v = {old}");
        let done = client.execute(&sql).await;
        // Whoever finds the new value shows that the old one was there, even if the client was not
        // told.
        let both = vec![Step::Read(key, Some(old)), write];
        match done {
            Ok(reply) if reply.tag == "UPDATE 0" => (Vec::new(), Ok(())),
            done => (both, done.map(drop).map_err(Failure::from)),
        }
    }
}
