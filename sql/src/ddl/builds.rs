//! Indexes that are being filled, and who does it.
//!
//! An index that is made beside others' writes ([`super::index`]) takes many transactions to fill, and whoever does
//! that may die in between. So the catalog has a row for each index that isn't ready: until when somebody has
//! claimed it. Who fills it claims it again now and then. Where a claim has run out, the node that leads the system
//! tablet takes the index up: it fills it from the beginning, for an entry that is added twice is the same, and has
//! it ready, or takes it away if it is unique and can't be.
//!
//! Claims only keep two from doing the same work. Nothing is wrong if they do.
//!
//! # Caveats
//!
//! * If a statement ends because of an error, and the index can't be taken away at once either, it will be finished
//!   all the same.

use std::sync::Weak;
use std::time::Duration;

use meridian_storage::KeyRange;
use meridian_truetime::{EnvironmentExt, Timestamp};
use meridian_txn::{Mode, Node, ReadAt, ScanRequest};

use super::fill::fill;
use super::{Task, run_alone};
use crate::catalog::{build_key, build_row, build_rows, claimed_build};
use crate::engine::Engine;
use crate::error::{SqlError, SqlState};
use crate::plan::errors::txn_error;
use crate::session::{Session, SessionParameters};
use crate::tablets::{SYSTEM_TABLET, Transaction};

/// For how long a claim holds.
const CLAIM: Duration = Duration::from_secs(30);
/// After so long it is made again.
pub(super) const RENEWAL: Duration = Duration::from_secs(10);
/// Between two looks for claims that have run out.
const INTERVAL: Duration = Duration::from_secs(10);

/// Claims an index, from the commit on.
pub(super) fn claim(session: &Session, txn: &dyn Transaction, index: u64) -> Result<(), SqlError> {
    let tablets = &session.engine().tablets;
    let until = tablets.now().latest.plus(CLAIM + tablets.clock_margin() * 2);
    let (key, row) = build_row(index, until)?;
    txn.put(key, row);
    Ok(())
}

/// An index needs no claim any more: it is ready, or gone.
pub(super) fn release(txn: &dyn Transaction, index: u64) -> Result<(), SqlError> {
    txn.delete(build_key(index)?);
    Ok(())
}

/// Fills an index that is in the catalog, and has it ready; or takes it away, if `gives_up` says so of the error.
pub(super) async fn build(
    session: &mut Session,
    index: u64,
    gives_up: impl Fn(&SqlError) -> bool,
) -> Result<(), SqlError> {
    match fill(session, index).await {
        Ok(()) => run_alone(session, &mut Task::Finish(index)).await.map(drop),
        Err(error) => {
            if gives_up(&error) {
                run_alone(session, &mut Task::GiveUp(index)).await?;
            }
            Err(error)
        }
    }
}

/// Takes up what others have left, for as long as the node lives.
pub(crate) async fn look_after(engine: Weak<Engine>, node: Weak<Node>) {
    loop {
        let (Some(engine), Some(node)) = (engine.upgrade(), node.upgrade()) else { return };
        let pause = node.env().sleep(INTERVAL);
        if node.leader_hint(SYSTEM_TABLET) == Some(node.id())
            && let Err(error) = take_up(&engine).await
        {
            tracing::debug!(%error, "an index could not be taken up");
        }
        drop((engine, node));
        pause.await;
    }
}

async fn take_up(engine: &std::sync::Arc<Engine>) -> Result<(), SqlError> {
    let (range, now): (KeyRange, _) = (build_rows(), engine.tablets.now());
    let at = ReadAt::Strong { min: Timestamp::MIN, began: now.latest };
    let request = ScanRequest { range, at, limit: u64::MAX, reverse: false };
    let found = engine.tablets.scan(SYSTEM_TABLET, request).await.map_err(|e| txn_error(&e))?;
    for row in found.rows {
        let (index, until) = claimed_build(&row.key, &row.value)?;
        if until >= now.earliest {
            continue;
        }
        let mut session = engine.session(SessionParameters::default())?;
        if !take(&mut session, index).await? {
            continue;
        }
        tracing::info!(index, "takes up an index that somebody has left");
        session.refresh(Timestamp::MIN).await?;
        let over = [SqlState::UNIQUE_VIOLATION, SqlState::UNDEFINED_OBJECT];
        let built = build(&mut session, index, |error| over.contains(&error.sqlstate)).await;
        if let Err(error) = built {
            tracing::info!(index, %error, "an index that somebody has left can't be finished");
        }
    }
    Ok(())
}

/// Claims an index whose claim has run out; false if somebody else was first.
async fn take(session: &mut Session, index: u64) -> Result<bool, SqlError> {
    let txn = session.begin_alone(None);
    let there = txn.get(vec![build_key(index)?], Mode::Update, session.lock_wait()).await;
    let there = there.map_err(|error| txn_error(&error))?.into_iter().flatten().next();
    let until = there.map(|row| claimed_build(&row.key, &row.value)).transpose()?;
    if until.is_none_or(|(_, until)| until >= session.engine().tablets.now().earliest) {
        txn.roll_back();
        return Ok(false);
    }
    claim(session, &*txn, index)?;
    session.commit_txn(&txn).await.map_err(|error| txn_error(&error))?;
    Ok(true)
}
