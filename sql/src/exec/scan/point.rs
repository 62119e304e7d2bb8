//! Reads the row with a given primary key, and decodes it without a fragment or a batch.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use meridian_sql_types::row::RowCodec;
use meridian_truetime::{Timestamp, Work};
use meridian_txn::{LockMode, Locking, ReadAt, RowLock, TxnError, Wait, row_of};

use super::context::{Reads, ScanContext, Under};
use super::operator::{Part, Scan, Visits, columns_read, external, read, snapshot_access};
use crate::error_mapping::own_writes_error;
use crate::exec::rows::Output;
use crate::expr::Row;
use crate::tablets::fragment::Access;
use crate::tablets::{ReadError, Tablets};

/// The read timestamp and the stored row. `None` means that a scan must read it.
type Fetched = Option<(Timestamp, Option<meridian_txn::Row>)>;

/// Runs a scan of one key that has no filters.
pub(crate) fn get(
    scan: Scan,
    codec: RowCodec,
    tablets: Arc<dyn Tablets>,
    statement: Arc<ScanContext>,
) -> Output {
    if !is_plain(&scan, tablets.as_ref(), &statement) {
        return Output::Batches(read(scan, tablets, statement, Visits::default()));
    }
    let found = async move {
        match row(&scan, &codec, tablets.as_ref(), &statement).await {
            Ok(Some(row)) => Ok(stream::iter(row.map(Ok)).left_stream()),
            // The scan handles large rows, and follows splits and merges.
            Ok(None)
            | Err(ReadError::Txn(TxnError::Moved { .. } | TxnError::NoSuchTablet { .. })) => {
                let batches = read(scan, tablets, statement, Visits::default());
                Ok(Output::Batches(batches).into_rows().right_stream())
            }
            Err(error) => Err(external(error)),
        }
    };
    Output::Rows(stream::once(found).try_flatten().boxed())
}

/// Whether the read needs none of a scan's special cases: read leases, stale reads, NOWAIT and reserved tables.
/// If a row at another node is large, only a scan can fetch some of its columns without a further round trip.
fn is_plain(scan: &Scan, tablets: &dyn Tablets, statement: &ScanContext) -> bool {
    let [Part { tablet, .. }] = &scan.parts[..] else { return false };
    let is_local = || !tablet.placement.is_global() && tablets.led_elsewhere(tablet.id).is_none();
    scan.limit != Some(0)
        && match statement.reads() {
            Reads::At(_) | Reads::Beside(..) => is_local(),
            Reads::Stale(_) => false,
            Reads::Under(Under { modes, wait, .. }) => {
                (modes.of(&scan.table) >= Some(RowLock::NoKeyUpdate) || is_local())
                    && *wait != Wait::For(Duration::ZERO)
                    && !statement.reserves.contains(scan.table.id)
            }
        }
}

/// The outer `None` means that a scan must read the row.
async fn row(
    scan: &Scan,
    codec: &RowCodec,
    tablets: &dyn Tablets,
    statement: &ScanContext,
) -> Result<Option<Option<Row>>, ReadError> {
    let Some((at, stored)) = fetch(scan, tablets, statement).await? else { return Ok(None) };
    statement.saw(scan.table.id, at);
    let own = match statement.reads() {
        Reads::Under(under) | Reads::Beside(_, under) => {
            under.own.get(&scan.parts[0].ranges[0].start)
        }
        Reads::At(_) | Reads::Stale(_) => Ok(None),
    };
    let own = own.map_err(|error| own_writes_error(&error))?.as_ref().map(row_of);
    let versions = stored.iter().chain(own.iter().flatten()).count();
    tablets.env().work(Work::Read(versions as u64)).await;
    let Some(stored) = own.unwrap_or(stored) else { return Ok(Some(None)) };
    Ok(Some(Some(codec.decode_projection(&stored.key, &stored.value, &scan.projection)?)))
}

/// Reads the stored row as the statement's fragments would.
async fn fetch(
    scan: &Scan,
    tablets: &dyn Tablets,
    statement: &ScanContext,
) -> Result<Fetched, ReadError> {
    let (table, Part { tablet, ranges }) = (&scan.table, &scan.parts[0]);
    let (tablet, planned, key) = (tablet.id, (table.id, table.version), &ranges[0]);
    let (at, txn) = match statement.reads() {
        Reads::Under(Under { txn, modes, wait, .. }) => {
            txn.planned_under(table.id, table.version)?;
            let mode = LockMode::new(modes.of(table), columns_read(scan));
            return txn.row_locked(tablet, planned, key, mode, *wait).await;
        }
        Reads::At(ReadAt::Exact(at)) => (*at, None),
        Reads::At(at) => return tablets.row(tablet, planned, key, Access::At(*at)).await,
        Reads::Beside(at, under) => (*at, under.txn.in_cluster()),
        Reads::Stale(_) => return Ok(None),
    };
    let (request, uncertain) =
        (txn.and_then(|txn| txn.request_snapshot(tablet, at)), statement.uncertain.as_ref());
    let access = snapshot_access(at, ranges, request.as_ref().map(Locking::lock), uncertain);
    match tablets.row(tablet, planned, key, access).await {
        Err(ReadError::Txn(mut error)) => {
            if let Some(uncertain) = uncertain {
                error = uncertain.read_error(error);
            }
            if let Some((txn, _)) = txn.zip(request) {
                error = txn.read_error(error);
            }
            Err(error.into())
        }
        fetched => fetched,
    }
}
