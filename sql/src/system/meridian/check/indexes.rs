//! Compares an index with its table at one timestamp, a page at a time.
//!
//! The first pass computes the entry of each row and looks it up. The second pass counts the
//! entries. Only if there are more than the first pass found, a third looks up the row of each.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_sql_catalog::TableInfo;
use meridian_sql_catalog::codec::{self, whole_table};
use meridian_sql_catalog::index_entries::{Entries, Pair};
use meridian_sql_types::row::RowCodec;
use meridian_sql_types::{SessionFormat, SqlError, SqlState};
use meridian_storage::KeyRange;
use meridian_truetime::Timestamp;
use meridian_txn::{ReadAt, Row, ScanRequest, TxnError};

use super::{Finding, qualified};
use crate::error_mapping::txn_error;
use crate::tablets::Tablets;
use crate::tablets::backoff::Backoff;

/// The number of rows or entries that are read with one request.
const PAGE: u64 = 2_048;
/// The number of rows that are looked up with one request. Rows may be much larger than entries.
const ROW_LOOKUPS: usize = 256;

/// Compares an index with its table.
///
/// # Errors
/// `72000` if the timestamp has been collected. Other errors are part of the finding.
pub(super) async fn check(
    tablets: &dyn Tablets,
    table: &TableInfo,
    entries: Entries,
    at: Timestamp,
) -> Result<Finding, SqlError> {
    let index = &Arc::clone(&entries.index);
    let comparison = Comparison {
        reader: Reader { tablets, at },
        table,
        rows: codec::row_codec(table)?,
        keys: codec::row_codec(index)?,
        entries,
    };
    let (status, rows, detail) = match comparison.run().await {
        Ok((count, missing, surplus)) => {
            let is_ready = index.index.is_some_and(|index| index.ready);
            let status = match (is_ready, missing.count, surplus.count) {
                (true, 0, 0) => "ok",
                (false, _, 0) => "building",
                _ => "differs",
            };
            let parts = [missing.describe("missing", "for row"), surplus.describe("surplus", "at")];
            let parts: Vec<String> = parts.into_iter().flatten().collect();
            (status, Some(count), (!parts.is_empty()).then(|| parts.join("; ")))
        }
        Err(error) if error.sqlstate == SqlState::SNAPSHOT_TOO_OLD => return Err(error),
        Err(error) if error.sqlstate == SqlState::CANNOT_CONNECT_NOW => {
            ("unreachable", None, Some(error.to_string()))
        }
        Err(error) => ("error", None, Some(error.to_string())),
    };
    Ok(Finding { relation: qualified(index), replica: None, status, rows, detail })
}

/// Wrong entries of one kind.
#[derive(Default)]
struct Faults {
    count: u64,
    first: Option<String>,
}

impl Faults {
    fn add(&mut self, codec: &RowCodec, key: &[u8]) {
        self.count += 1;
        self.first.get_or_insert_with(|| {
            let shown = codec.describe_key(key, &SessionFormat::default());
            shown.unwrap_or_else(|_| "an invalid key".to_owned())
        });
    }

    fn describe(&self, kind: &str, place: &str) -> Option<String> {
        let first = self.first.as_ref()?;
        Some(match self.count {
            1 => format!("1 {kind} entry, {place} {first}"),
            count => format!("{count} {kind} entries, the first {place} {first}"),
        })
    }
}

struct Comparison<'a> {
    reader: Reader<'a>,
    table: &'a TableInfo,
    /// The codecs of the table and of the index.
    rows: RowCodec,
    keys: RowCodec,
    entries: Entries,
}

impl Comparison<'_> {
    /// The number of entries, the missing ones and the surplus ones.
    async fn run(&self) -> Result<(u64, Faults, Faults), SqlError> {
        let (found, missing) = self.missing().await?;
        let (mut rest, mut count) = (Some(whole_table(&self.entries.index)), 0);
        while let Some(page) = self.reader.page(&self.keys, &mut rest).await? {
            count += page.len() as u64;
        }
        let surplus = if count > found { self.surplus().await? } else { Faults::default() };
        Ok((count, missing, surplus))
    }

    /// The number of rows that have their entry, and those that don't.
    async fn missing(&self) -> Result<(u64, Faults), SqlError> {
        let (mut rest, mut found, mut missing) =
            (Some(whole_table(self.table)), 0, Faults::default());
        while let Some(rows) = self.reader.page(&self.rows, &mut rest).await? {
            let expected = self.entries_of(&rows)?;
            let keys = expected.iter().flatten().map(|(key, _)| key.clone()).collect();
            let stored = self.reader.get(keys).await?;
            let stored: BTreeSet<Pair> = stored.into_iter().map(|it| (it.key, it.value)).collect();
            for (row, entry) in rows.iter().zip(&expected) {
                let Some(entry) = entry else { continue };
                if stored.contains(entry) {
                    found += 1;
                } else {
                    missing.add(&self.rows, &row.key);
                }
            }
        }
        Ok((found, missing))
    }

    /// The entries that belong to no row.
    async fn surplus(&self) -> Result<Faults, SqlError> {
        let (mut rest, mut surplus) = (Some(whole_table(&self.entries.index)), Faults::default());
        while let Some(page) = self.reader.page(&self.keys, &mut rest).await? {
            for stored in page.chunks(ROW_LOOKUPS) {
                let keys = stored.iter().filter_map(|entry| self.row_of(entry)).collect();
                let rows = self.reader.get(keys).await?;
                let expected: BTreeSet<Pair> =
                    self.entries_of(&rows)?.into_iter().flatten().collect();
                for entry in stored {
                    if !expected.contains(&(entry.key.clone(), entry.value.clone())) {
                        surplus.add(&self.keys, &entry.key);
                    }
                }
            }
        }
        Ok(surplus)
    }

    /// The key of the row that an entry points to; none if the entry can't be decoded.
    fn row_of(&self, entry: &Row) -> Option<Vec<u8>> {
        self.entries.row_of((self.table, &self.rows), (&entry.key, &entry.value)).ok()
    }

    fn entries_of(&self, rows: &[Row]) -> Result<Vec<Option<Pair>>, SqlError> {
        let columns: Vec<usize> = (0..self.table.columns.len()).collect();
        let mut decoder = self.rows.decoder(&columns, rows.len());
        for row in rows {
            decoder.push(&row.key, &row.value)?;
        }
        let keys: Vec<Vec<u8>> = rows.iter().map(|row| row.key.clone()).collect();
        self.entries.of(decoder.finish()?.columns(), &keys)
    }
}

/// Reads stored rows at one timestamp, across splits and merges.
struct Reader<'a> {
    tablets: &'a dyn Tablets,
    at: Timestamp,
}

impl Reader<'_> {
    /// The next rows of the codec's relation. Shortens `rest`, and returns none at its end.
    async fn page(
        &self,
        codec: &RowCodec,
        rest: &mut Option<KeyRange>,
    ) -> Result<Option<Vec<Row>>, SqlError> {
        let Some(range) = rest.take() else { return Ok(None) };
        let mut again = Backoff::new(self.tablets);
        let (rows, end) = loop {
            match self.scan(&range).await {
                Ok(page) => break page,
                Err(error) => retry(&mut again, &error).await?,
            }
        };
        *rest = end.filter(|end| range.contains(end)).map(|end| KeyRange::new(end, range.end));
        let mut own = Vec::new();
        for row in rows {
            if codec.owns(&row.key)? {
                own.push(row);
            }
        }
        Ok(Some(own))
    }

    /// The first rows of a range, and the key at which to continue.
    async fn scan(&self, range: &KeyRange) -> Result<(Vec<Row>, Option<Vec<u8>>), TxnError> {
        let Some(tablet) = self.tablets.tablets(range).await?.into_iter().next() else {
            return Ok((Vec::new(), None));
        };
        let (range, at) = (tablet.range.intersect(range), ReadAt::Exact(self.at));
        let request = ScanRequest { range, at, limit: PAGE, reverse: false };
        let page = self.tablets.scan(tablet.id, request).await?;
        let end = match page.rows.last().filter(|_| page.more) {
            Some(last) => KeyRange::point(last.key.clone()).end,
            None => tablet.range.end,
        };
        Ok((page.rows, end))
    }

    /// The rows with these keys that exist.
    async fn get(&self, mut keys: BTreeSet<Vec<u8>>) -> Result<Vec<Row>, SqlError> {
        let (mut rows, mut again) = (Vec::new(), Backoff::new(self.tablets));
        while !keys.is_empty() {
            match self.get_first(&mut keys).await {
                Ok(found) => rows.extend(found.into_iter().flatten()),
                Err(error) => retry(&mut again, &error).await?,
            }
        }
        Ok(rows)
    }

    /// Looks up the keys that are in the same tablet as the first one, and removes them.
    async fn get_first(&self, keys: &mut BTreeSet<Vec<u8>>) -> Result<Vec<Option<Row>>, TxnError> {
        let first = KeyRange::point(keys.first().cloned().unwrap_or_default());
        let tablet = self.tablets.tablets(&first).await?.into_iter().next();
        let tablet = tablet.ok_or_else(|| TxnError::Internal("a key has no tablet".to_owned()))?;
        let own = keys.iter().filter(|key| tablet.range.contains(key)).cloned().collect();
        let (_, rows) = self.tablets.get(tablet.id, own, ReadAt::Exact(self.at)).await?;
        keys.retain(|key| !tablet.range.contains(key));
        Ok(rows)
    }
}

/// Pauses if the error came from a split or a merge; otherwise returns it.
async fn retry(again: &mut Backoff, error: &TxnError) -> Result<(), SqlError> {
    let has_moved = matches!(error, TxnError::Moved { .. } | TxnError::NoSuchTablet { .. });
    if has_moved && again.pause().await { Ok(()) } else { Err(txn_error(error)) }
}
