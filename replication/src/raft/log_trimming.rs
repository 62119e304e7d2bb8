//! Purges logs by their size, because openraft only counts entries.

use std::sync::atomic::Ordering;
use std::time::Duration;

use meridian_truetime::{Env, EnvironmentExt};

use super::pulse::guard;
use super::replica::Replica;

/// A log is purged at once when this many bytes were applied.
const MAX_BYTES: u64 = 64 << 20;

/// It is also purged when it has had more than this many for [`LINGER`], so that an idle one shrinks.
pub(super) const IDLE_BYTES: u64 = 4 << 20;
const LINGER: Duration = Duration::from_secs(30);

/// How long followers have to get the entries, before they need a snapshot.
const CATCH_UP: Duration = Duration::from_secs(5);

/// Starts purging the applied entries of a replica's log, if they are due.
pub(super) fn trim(env: &Env, replica: &Replica) {
    let bytes = replica.pulse.bulk.load(Ordering::Relaxed);
    if bytes <= IDLE_BYTES {
        return;
    }
    let (now, mut since) = (env.moment(), guard(&replica.pulse.bulk_since));
    if bytes <= MAX_BYTES && now.since(*since.get_or_insert(now)) < LINGER {
        return;
    }
    *since = None;
    replica.pulse.bulk.store(0, Ordering::Relaxed);
    let (timer, replica) = (Env::clone(env), replica.clone());
    env.spawn(async move {
        let through = replica.applied();
        // Both fail only if the replica has stopped.
        let _ = replica.raft.trigger().snapshot().await;
        timer.sleep(CATCH_UP).await;
        // openraft purges no further than the snapshot, which is durable.
        let _ = replica.raft.trigger().purge_log(through).await;
    });
}
