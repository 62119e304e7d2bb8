//! The workload `pairs`, which counts causal reversals.
//!
//! One client inserts a row near one node. After the answer, another client inserts a row near
//! another node. The rows are in different tablets and the sessions share nothing, so only the
//! nodes' clocks order the two. Let θ1 and θ2 be the clock offsets, A the time from the first
//! timestamp to its answer, and g the gap from there to the second timestamp:
//!
//! ```text
//!            s1 assigned          answered       s2 assigned
//!   true time ──┼─────────A───────────┼──────g───────┼────▶
//!
//!   s1 = t1 + θ1,  s2 = t1 + A + g + θ2:   s1 > s2  exactly when  θ1 - θ2 > A + g
//! ```
//!
//! (Under `commit_wait` both also have ε added, which changes nothing.) A read at a timestamp
//! between the two then sees the second row but not the first. Serializability allows this *causal
//! reverse*, and external consistency forbids it. Commit wait makes A at least 2ε, and correct
//! clocks are never further apart. Without commit wait, A is the replication time, so long links
//! hide the anomaly and short ones show it.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use meridian_lab::benchmarks::rows::{Rows, TABLET};
use meridian_lab::benchmarks::{Crowd, Done, Latencies, Measured, Terminals};
use meridian_lab::experiments::Operation;
use meridian_lab::experiments::outcome::Outcome;
use meridian_lab::{Client, ClientError, commit};
use meridian_truetime::{EnvironmentExt, Timestamp};

use super::testbed::{Testbed, TestbedError, failed};

/// From one pair to the next.
const PAUSE: Duration = Duration::from_millis(300);

/// Two tablets, led in the first two regions.
pub(super) fn tables() -> Rows {
    Rows {
        operation: Operation::Insert,
        participants: 2,
        spread: true,
        hot: Some(1),
        crowd: Crowd::default(),
        inserted: AtomicU64::default(),
    }
}

/// As many pairs as fit into the time.
pub(super) async fn perform(testbed: &Testbed<'_>) -> Result<Outcome, TestbedError> {
    let regions = testbed.topology.regions().to_vec();
    testbed.env.sleep(testbed.settings.warm_up.0).await;
    let (terminals, failed) = (testbed.terminals(), failed("a pair"));
    let mut reader = terminals.open(0).await.map_err(&failed)?;
    let (mut latencies, mut pairs, mut reversed, mut seen) = (Vec::new(), 0_u64, 0_u64, 0_u64);
    // The first statement at a node may have to fetch the catalog and find the leader.
    for (region, row) in [0, TABLET].into_iter().enumerate() {
        let mut client = terminals.open(region).await.map_err(&failed)?;
        let sql = format!("UPDATE rows SET v = 1 WHERE k = {row}");
        client.execute(&sql).await.map_err(&failed)?;
    }
    let began = testbed.env.moment();
    while testbed.env.moment().since(began) < testbed.settings.duration.0 {
        testbed.env.sleep(PAUSE + testbed.settings.workload.think.unwrap_or_default().0).await;
        pairs += 1;
        let rows = [pairs, pairs + TABLET];
        let asked = testbed.env.moment();
        // A new session carries no timestamp from one tablet to the other.
        let mut first = terminals.open(0).await.map_err(&failed)?;
        let mut second = terminals.open(1).await.map_err(&failed)?;
        let pair =
            Pair::insert([&mut *first, &mut *second], "rows", rows).await.map_err(&failed)?;
        let took = testbed.env.moment().since(asked).as_micros();
        latencies.push(Latencies(vec![(u64::try_from(took).unwrap_or(u64::MAX), 1)]));
        if pair.is_reversed() {
            reversed += 1;
            let sees = pair.shows_second_only(&mut *reader).await.map_err(&failed)?;
            seen += u64::from(sees);
        }
    }
    #[expect(clippy::cast_precision_loss, reason = "there are few")]
    let share = |count: u64| count as f64 / pairs.max(1) as f64;
    let latencies = Latencies::together(&latencies);
    let done = Done { latencies, ..Done::default() };
    let costs = [("reversed", share(reversed)), ("seen", share(seen))];
    Ok(Outcome {
        regions,
        kinds: vec!["pair".to_owned()],
        measured: Measured {
            window: testbed.settings.duration.0,
            done: vec![done],
            ..Measured::default()
        },
        violations: None,
        floors: BTreeMap::new(),
        costs: costs.map(|(name, share)| (name.to_owned(), share)).into(),
        digest: testbed.digest(),
        notes: Vec::new(),
    })
}

/// Two rows, of which the second was inserted after the first was acknowledged.
#[derive(Clone, Copy, Debug)]
pub struct Pair<'t> {
    table: &'t str,
    keys: [u64; 2],
    /// The commit timestamps of the first and the second row.
    pub timestamps: [Timestamp; 2],
}

impl<'t> Pair<'t> {
    /// Inserts a row through each client, into a table of two numbers whose key is `k`.
    ///
    /// # Errors
    /// When a statement fails.
    pub async fn insert(
        clients: [&mut dyn Client; 2],
        table: &'t str,
        keys: [u64; 2],
    ) -> Result<Self, ClientError> {
        let mut timestamps = [Timestamp::MIN; 2];
        for ((client, key), timestamp) in clients.into_iter().zip(keys).zip(&mut timestamps) {
            client.execute(&format!("INSERT INTO {table} VALUES ({key}, 0)")).await?;
            let text = commit::last_commit(client).await?;
            let missing = || ClientError::new("XX001", "a commit without a timestamp");
            *timestamp = text.and_then(|text| text.parse().ok()).ok_or_else(missing)?;
        }
        Ok(Self { table, keys, timestamps })
    }

    /// Whether the second row has the earlier timestamp.
    #[must_use]
    pub fn is_reversed(&self) -> bool {
        self.timestamps[0] > self.timestamps[1]
    }

    /// Whether a read at the second row's timestamp finds that row without the first.
    ///
    /// # Errors
    /// When the read fails.
    pub async fn shows_second_only(&self, reader: &mut dyn Client) -> Result<bool, ClientError> {
        let Self { table, keys: [first, second], timestamps } = *self;
        // The first microsecond that has the second one.
        let at = Timestamp::from_nanos(timestamps[1].as_nanos().div_ceil(1_000) * 1_000);
        let sql = format!(
            "SELECT k FROM {table} WHERE k IN ({first}, {second}) AS OF SYSTEM TIME '{at}'"
        );
        Ok(reader.execute(&sql).await?.numbers::<u64, 1>()? == [[second]])
    }
}
