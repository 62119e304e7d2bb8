//! Reads the row with a given primary key. A row that is locked for update is decoded without a batch.

use std::sync::Arc;
use std::time::Duration;

use datafusion::common::{Result, ScalarValue};
use futures::{StreamExt, TryStreamExt, stream};
use meridian_sql_catalog::codec;
use meridian_truetime::Work;
use meridian_txn::{RowLock, TxnError, Wait, row_of};

use super::context::{Reads, ScanContext, Under};
use super::operator::{Scan, Visits, external, read};
use crate::exec::rows::Output;
use crate::expr::Row;
use crate::tablets::{ReadError, Tablets};

/// Runs a scan of one key that has no filters.
pub(crate) fn get(scan: Scan, tablets: Arc<dyn Tablets>, statement: Arc<ScanContext>) -> Output {
    let is_plain_update = matches!(statement.reads(), Reads::Under(under)
        if under.modes.of(&scan.table) >= Some(RowLock::NoKeyUpdate) && under.wait != Wait::For(Duration::ZERO));
    if !is_plain_update || statement.reserves.contains(scan.table.id) || scan.limit == Some(0) {
        return Output::Batches(read(scan, tablets, statement, Visits::default()));
    }
    let found = async move {
        match for_update(&scan, tablets.as_ref(), &statement).await {
            Ok(Some(row)) => Ok(stream::iter(row.map(Ok)).boxed()),
            // The scan handles large rows, and follows splits and merges.
            Ok(None)
            | Err(ReadError::Txn(TxnError::Moved { .. } | TxnError::NoSuchTablet { .. })) => {
                Ok(Output::Batches(read(scan, tablets, statement, Visits::default())).into_rows())
            }
            Err(error) => Err(external(error)),
        }
    };
    Output::Rows(stream::once(found).try_flatten().boxed())
}

/// The outer `None` means that the row has to be read by a scan.
async fn for_update(
    scan: &Scan,
    tablets: &dyn Tablets,
    statement: &ScanContext,
) -> Result<Option<Option<Row>>, ReadError> {
    let (Reads::Under(Under { txn, wait, own, modes }), [part]) =
        (statement.reads(), &scan.parts[..])
    else {
        return Ok(None);
    };
    let (table, key) = (&scan.table, &part.ranges[0]);
    txn.planned_under(table.id, table.version)?;
    let mode = modes.of(table).unwrap_or(RowLock::Update);
    let locked =
        txn.row_for_update(part.tablet.id, (table.id, table.version), key, mode, *wait).await?;
    let Some((at, stored)) = locked else { return Ok(None) };
    statement.saw(table.id, at);
    let own = own.get(&key.start)?.as_ref().map(row_of);
    let versions = stored.iter().chain(own.iter().flatten()).count();
    tablets.env().work(Work::Read(versions as u64)).await;
    let Some(stored) = own.unwrap_or(stored) else { return Ok(Some(None)) };
    let mut row = codec::row_codec(table)?.decode_scalars(&stored.key, &stored.value)?;
    let wanted =
        scan.projection.iter().map(|at| std::mem::replace(&mut row[*at], ScalarValue::Null));
    Ok(Some(Some(wanted.collect())))
}
