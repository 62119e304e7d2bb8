//! Index backfill: writes the entries of the rows that exist when an index is created.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::TryStreamExt;
use meridian_sql_catalog::TableInfo;
use meridian_sql_catalog::codec::{self, whole_table};
use meridian_sql_catalog::index_entries::not_unique;
use meridian_sql_types::{SqlError, SqlState};
use meridian_storage::KeyRange;
use meridian_txn::{Age, Mode, ReadAt};

use super::backfill_recovery::{RENEWAL, claim};
use crate::context::StatementContext;
use crate::error_mapping::{QueryError, Staleness};
use crate::exec::scan::{Modes, Reads, Under};
use crate::plan::stored;
use crate::tablets::Transaction;
use crate::tablets::backoff::Backoff;
use crate::write::limit_memory;

/// How many rows get their entries in one transaction.
const AT_ONCE: usize = 4_000;

/// Adds entries for the rows of a range in a transaction. `beside_others` says that other
/// transactions write to the index too.
pub(super) async fn add_entries(
    context: &StatementContext,
    txn: &Arc<dyn Transaction>,
    (table, index): (&Arc<TableInfo>, &Arc<TableInfo>),
    range: KeyRange,
    beside_others: bool,
) -> Result<(), QueryError> {
    txn.planned_under(index.id, index.version).map_err(QueryError::from)?;
    let reads = Reads::Under(Under::new(txn, Modes::default(), context.lock_wait()));
    let all = (0..table.columns.len()).collect();
    let mut batches = context.scan_table(table, (range, all, None), reads).await?;
    let (codec, entries) =
        (codec::row_codec(table)?, stored::entries(&context.scope(), table, index)?);
    while let Some(batch) = batches.try_next().await? {
        let keys: Vec<Vec<u8>> = {
            let encoder = codec.encoder(batch.columns())?;
            (0..batch.num_rows()).map(|row| encoder.key(row)).collect()
        };
        let found: Vec<_> = entries.of(batch.columns(), &keys)?.into_iter().flatten().collect();
        if !entries.are_unique() {
            found.into_iter().for_each(|(key, value)| txn.put(key, value));
        } else if beside_others {
            add_unique(context, txn, (table, index), found).await?;
        } else {
            for (key, value) in found {
                let added = txn.insert(key.clone(), value);
                added.map_err(|_| not_unique(table, index, &key))?;
            }
        }
        limit_memory(context, txn.as_ref())?;
    }
    Ok(())
}

/// Splits off the part of a range that has the next rows. It takes no locks: concurrent writers
/// maintain the index themselves.
async fn next_part(
    context: &StatementContext,
    table: &Arc<TableInfo>,
    range: KeyRange,
) -> Result<(KeyRange, Option<KeyRange>), QueryError> {
    let now = context.strong().await?.max(context.high_water().get());
    let reads = Reads::At(ReadAt::Exact(now));
    let wanted = (range.clone(), table.primary_key.clone(), Some(AT_ONCE));
    let mut batches = context.scan_table(table, wanted, reads).await?;
    let (codec, mut count, mut last) = (codec::row_codec(table)?, 0, None);
    while let Some(batch) = batches.try_next().await? {
        count += batch.num_rows();
        last = codec.keys_of(batch.columns())?.pop().or(last);
    }
    Ok(match last.filter(|_| count >= AT_ONCE) {
        None => (range, None),
        Some(last) => {
            let end = [last.as_slice(), &[0]].concat();
            let part = KeyRange { start: range.start, end: Some(end.clone()) };
            (part, Some(KeyRange { start: end, end: range.end }))
        }
    })
}

/// Adds entries while other transactions write to the index. An identical entry may exist already.
async fn add_unique(
    context: &StatementContext,
    txn: &Arc<dyn Transaction>,
    (table, index): (&TableInfo, &TableInfo),
    entries: Vec<(Vec<u8>, Vec<u8>)>,
) -> Result<(), QueryError> {
    let mut new = BTreeMap::new();
    for (key, value) in entries {
        if new.insert(key.clone(), value).is_some() {
            return Err(not_unique(table, index, &key).into());
        }
    }
    let there = txn.get(new.keys().cloned().collect(), Mode::Update, context.lock_wait()).await;
    for ((key, value), there) in new.into_iter().zip(there.map_err(QueryError::from)?) {
        match there {
            None => txn.put(key, value),
            Some(there) if there.value == value => {}
            Some(_) => return Err(not_unique(table, index, &key).into()),
        }
    }
    Ok(())
}

/// Adds the entries of all rows while others go on writing: some at a time, each in its own transaction.
pub(super) async fn backfill(context: &mut StatementContext, index: u64) -> Result<(), SqlError> {
    let env = Arc::clone(context.tablets().env());
    let (mut rest, mut age, mut claimed) = (None, None, env.moment());
    let mut again = Backoff::new(context.tablets().as_ref());
    loop {
        let claims = env.moment().since(claimed) > RENEWAL;
        if claims {
            claimed = env.moment();
        }
        match fill_some(context, index, (rest.clone(), claims), &mut age).await {
            Ok(None) => return Ok(()),
            Ok(next) => {
                (rest, age) = (next, None);
                again = Backoff::new(context.tablets().as_ref());
            }
            Err(error) => {
                let at = match error.staleness {
                    Staleness::Certain(at) => Some(at),
                    Staleness::No => None,
                };
                // Added twice, an entry is the same.
                let passes = [
                    SqlState::SERIALIZATION_FAILURE,
                    SqlState::SNAPSHOT_TOO_OLD,
                    SqlState::TRANSACTION_RESOLUTION_UNKNOWN,
                    SqlState::STATEMENT_COMPLETION_UNKNOWN,
                ];
                if at.is_none() && !passes.contains(&error.sql.sqlstate) || !again.pause().await {
                    return Err(error.sql);
                }
                if let Some(at) = at {
                    context.catalog_cache().refresh(at).await?;
                }
            }
        }
    }
}

async fn fill_some(
    context: &mut StatementContext,
    index: u64,
    (rest, claims): (Option<KeyRange>, bool),
    age: &mut Option<Age>,
) -> Result<Option<KeyRange>, QueryError> {
    context.reset_catalog();
    let snapshot = context.catalog();
    let index = snapshot.relation_by_id(index);
    let table = index.and_then(|index| snapshot.table_by_id(index.index?.table));
    let (Some(index), Some(table)) = (index, table) else {
        let message = "the index was dropped during its backfill";
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message).into());
    };
    let range = rest.unwrap_or_else(|| whole_table(table));
    let (part, rest) = next_part(context, table, range).await?;
    let txn = context.begin_alone(*age);
    *age = Some(txn.age());
    txn.reserve(&part).await?;
    match add_entries(context, &txn, (table, index), part, true).await {
        Ok(()) => {
            if claims {
                claim(context, &*txn, index.id)?;
            }
            context.commit_txn(&txn).await??;
            Ok(rest)
        }
        Err(error) => {
            txn.roll_back();
            Err(error)
        }
    }
}
