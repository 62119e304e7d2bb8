//! Locks the rows of a query one by one, as PostgreSQL's `LockRows` node does. UPDATE, DELETE and the FOR
//! clauses work like this below SERIALIZABLE, and SKIP LOCKED at every level.
//!
//! The query reads a snapshot without locks, and yields *candidates*: its rows, with the keys of the
//! stored rows that they come from. Those are locked in order, until the limit is reached. If one has
//! changed since the snapshot, a *recheck* computes the candidate again from the newest version, and
//! drops it if it no longer matches. Its rows stay locked.
//!
//! At SERIALIZABLE every candidate is rechecked under locks, so only the choice of rows is not
//! serializable.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use datafusion::common::ScalarValue;
use datafusion::execution::memory_pool::MemoryConsumer;
use futures::future::{BoxFuture, try_join_all};
use futures::{StreamExt, TryStreamExt};
use meridian_sql_catalog::codec;
use meridian_sql_types::row::RowCodec;
use meridian_sql_types::{SqlError, SqlState};
use meridian_truetime::mutants;
use meridian_txn::{Columns, LockMode, LockedRow, TxnError, Wait};

use super::in_transaction::InTransaction;
use super::planned::Planned;
use super::row_versions::{self, KEYS_PER_REQUEST};
use crate::bind::{RowLocks, Shape};
use crate::error_mapping::{QueryError, row_is_locked};
use crate::exec::rows::{RowSet, Rows};
use crate::exec::scan::{Modes, Reads, Under};
use crate::expr::Row;
use crate::plan::row_marks::{IfLocked, Mark};
use crate::plan::supplied::{RECHECKED, Supplies};

/// How many rows SKIP LOCKED tries to lock at once, each with a request of its own.
const CONCURRENT_TRIES: usize = 16;
/// The approximate size limit of the candidates that are locked together.
const CHUNK_BYTES: usize = 1 << 20;

/// A key for each marked table. It is `None` where an outer join has found no row.
type Keys = Vec<Option<Vec<u8>>>;

struct Candidate {
    keys: Keys,
    /// `None` if a recheck has to compute it.
    row: Option<Row>,
    /// The stored rows that are known, by the number of their mark.
    versions: BTreeMap<usize, meridian_txn::Row>,
}

/// One execution of a query that locks its rows.
pub(crate) struct LockRows<'r> {
    run: InTransaction<'r>,
    plans: &'r RowLocks,
    under: Under,
    supplies: Supplies,
    codecs: Vec<RowCodec>,
    /// `None` before the first chunk.
    candidates: Option<Rows>,
    /// How many candidates are locked together.
    chunk_rows: usize,
    /// Whether the transaction relies on the definitions of the marked tables until it commits.
    keeps_definitions: bool,
    /// How many more rows OFFSET leaves out, and how many more are locked, including those.
    skipped: usize,
    wanted: usize,
    /// A recheck returns all rows that come from its stored rows, such as one for each row of a joined
    /// VALUES list. The candidates with these keys take them in order.
    rechecked: BTreeMap<Keys, VecDeque<Row>>,
}

impl<'r> LockRows<'r> {
    pub(crate) fn new(
        run: InTransaction<'r>,
        plans: &'r RowLocks,
        supplies: &Supplies,
        chunk_rows: usize,
    ) -> Self {
        Self {
            run,
            plans,
            under: run.execution.under(run.txn, Modes::default(), run.execution.wait),
            supplies: supplies.clone(),
            codecs: Vec::new(),
            candidates: None,
            chunk_rows: chunk_rows.min(KEYS_PER_REQUEST),
            keeps_definitions: true,
            skipped: 0,
            wanted: usize::MAX,
            rechecked: BTreeMap::new(),
        }
    }

    /// All rows of a query with a FOR clause, within the session's memory limit. Under READ COMMITTED,
    /// later statements may use newer definitions, so its locks delay no schema change.
    pub(super) async fn collect(mut self, shape: &Shape) -> Result<RowSet, QueryError> {
        self.keeps_definitions = self.run.execution.snapshot.is_none_or(|it| it.is_repeatable);
        let memory =
            MemoryConsumer::new("Locked rows").register(&self.run.execution.runtime().memory_pool);
        let mut all = RowSet::new(&shape.schema);
        while let Some(chunk) = self.next_chunk().await? {
            chunk.into_iter().try_for_each(|row| all.push(row))?;
            memory.try_resize(all.bytes())?;
        }
        Ok(all)
    }

    /// Locks some more candidates, and returns the rows that remain of them, which may be none.
    pub(crate) fn next_chunk(&mut self) -> BoxFuture<'_, Result<Option<Vec<Row>>, QueryError>> {
        Box::pin(self.lock_chunk())
    }

    async fn lock_chunk(&mut self) -> Result<Option<Vec<Row>>, QueryError> {
        let mut chunk = self.next_candidates().await?;
        if chunk.is_empty() {
            return Ok(None);
        }
        for (number, mark) in self.plans.marks.iter().enumerate() {
            if mark.lock.is_some() {
                chunk = self.lock(chunk, number, |_| true).await?;
            }
        }
        for number in 0..self.plans.marks.len() {
            let lacks_row = |it: &Candidate| it.row.is_none() && !it.versions.contains_key(&number);
            chunk = self.lock(chunk, number, lacks_row).await?;
        }
        let mut rows = self.results(chunk).await?;
        self.wanted -= rows.len();
        self.skipped -= rows.drain(..self.skipped.min(rows.len())).count();
        Ok(Some(rows))
    }

    async fn next_candidates(&mut self) -> Result<Vec<Candidate>, QueryError> {
        let mut chunk = Vec::new();
        if self.candidates.is_none() {
            chunk.extend(Box::pin(self.start()).await?);
        }
        let is_final = self.run.execution.snapshot.is_some() && !self.plans.has_only_keys;
        let mut bytes = 0;
        while chunk.len() < self.chunk_rows.min(self.wanted)
            && bytes < CHUNK_BYTES
            && let Some(rows) = &mut self.candidates
            && let Some(mut row) = rows.try_next().await?
        {
            bytes += row.iter().map(ScalarValue::size).sum::<usize>();
            let keys = self.take_keys(&mut row)?;
            chunk.push(Candidate { keys, row: is_final.then_some(row), versions: BTreeMap::new() });
        }
        Ok(chunk)
    }

    /// Starts to read the candidates. A query that names a primary key needs no read: its candidate is
    /// returned, and takes one round trip.
    async fn start(&mut self) -> Result<Option<Candidate>, QueryError> {
        let (InTransaction { execution, evaluator, txn }, plans) = (self.run, self.plans);
        for Mark { table, .. } in &plans.marks {
            if self.keeps_definitions {
                txn.planned_under(table.id, table.version)?;
            }
            self.codecs.push(codec::row_codec(table)?);
        }
        if let Some(bounds) = &plans.bounds {
            let (_, values) = self.run.start(bounds, &self.supplies, || self.under.clone()).await?;
            let values = values.into_rows().try_next().await?.unwrap_or_default();
            execution.watch.iter().for_each(|watch| watch.forget_plan());
            self.skipped = row_count(
                values.first(),
                "OFFSET",
                SqlState::INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE,
            )?
            .unwrap_or(0);
            let limit =
                row_count(values.last(), "LIMIT", SqlState::INVALID_ROW_COUNT_IN_LIMIT_CLAUSE)?;
            self.wanted = limit
                .map_or(usize::MAX, |it| if it == 0 { 0 } else { it.saturating_add(self.skipped) });
        }
        let at = match execution.snapshot {
            Some(snapshot) => snapshot.at,
            None => execution.present().await?.max(txn.seen()),
        };
        txn.commit_after(execution.snapshot.map_or_default(|it| it.at));
        let fast = plans
            .candidates
            .rows
            .as_ref()
            .filter(|_| evaluator.scope.fast_path && plans.marks.len() == 1);
        if let Some(key) =
            fast.and_then(|it| it.only_key(&evaluator.inputs)).filter(|_| self.wanted > 0)
        {
            self.candidates = Some(futures::stream::empty().boxed());
            return Ok(Some(Candidate {
                keys: vec![Some(key)],
                row: None,
                versions: BTreeMap::new(),
            }));
        }
        let planned = Planned::new(&plans.candidates, evaluator, &self.supplies).await?;
        let scans = || execution.scans(Reads::Beside(at, self.under.clone()));
        self.candidates =
            Some(planned.start(execution, evaluator, scans)?.into_rows().fuse().boxed());
        Ok(None)
    }

    /// Removes the key columns from the end of a row.
    fn take_keys(&self, row: &mut Row) -> Result<Keys, SqlError> {
        let mut keys = vec![None; self.codecs.len()];
        for (number, mark) in self.plans.marks.iter().enumerate().rev() {
            let values = row.split_off(row.len() - mark.table.primary_key.len());
            if !values.iter().all(ScalarValue::is_null) {
                keys[number] = Some(self.codecs[number].key_of(&values)?);
            }
        }
        Ok(keys)
    }

    /// Locks the selected candidates' rows of one marked table, and drops the candidates whose rows are
    /// gone or skipped.
    fn lock(
        &self,
        chunk: Vec<Candidate>,
        number: usize,
        select: impl Fn(&Candidate) -> bool,
    ) -> impl Future<Output = Result<Vec<Candidate>, QueryError>> {
        let (run, under, mark) = (self.run, &self.under, &self.plans.marks[number]);
        let keeps_definition = self.keeps_definitions;
        async move {
            let key = |it: &Candidate| it.keys[number].clone().filter(|_| select(it));
            let keys: Vec<_> = chunk.iter().filter_map(key).collect();
            if keys.is_empty() {
                return Ok(chunk);
            }
            let needs_values = chunk.iter().any(|it| it.row.is_none());
            let locked = lock_keys(run, under, (mark, keeps_definition), &keys, needs_values);
            let mut found = locked.await?.into_iter();
            let mut kept = Vec::with_capacity(chunk.len());
            for mut candidate in chunk {
                let locked = key(&candidate).and_then(|_| found.next());
                if matches!(locked, Some(LockedRow::Changed(_) | LockedRow::Deleted))
                    && run.execution.snapshot.is_some_and(|it| it.is_repeatable)
                {
                    row_versions::refuse_change(run.txn.as_ref())?;
                }
                match locked {
                    Some(LockedRow::Unchanged(row)) if needs_values => {
                        _ = candidate.versions.insert(number, row);
                    }
                    None | Some(LockedRow::Unchanged(_)) => {}
                    Some(LockedRow::Changed(row)) => {
                        candidate.versions.insert(number, row);
                        candidate.row.take_if(|_| !mutants::is("no-recheck"));
                    }
                    Some(_) => continue,
                }
                kept.push(candidate);
            }
            Ok(kept)
        }
    }

    /// The rows of locked candidates, in their order.
    async fn results(&mut self, chunk: Vec<Candidate>) -> Result<Vec<Row>, QueryError> {
        let mut due: BTreeMap<_, _> =
            chunk.iter().filter(|it| it.row.is_none()).map(|it| (&it.keys, it)).collect();
        due.retain(|keys, _| !self.rechecked.contains_key(*keys));
        let due: Vec<_> = due.into_values().collect();
        // The rows of a single table are rechecked together. Those of a join could find new partners.
        let is_join = self.plans.marks.len() > 1;
        for group in due.chunks(if is_join { 1 } else { usize::MAX }) {
            let mut found = self.recheck(group).await?;
            for candidate in group {
                let rows = if is_join {
                    std::mem::take(&mut found).into_values().flatten().collect()
                } else {
                    let keys = vec![candidate.versions.get(&0).map(|row| row.key.clone())];
                    found.remove(&keys).unwrap_or_default()
                };
                self.rechecked.insert(candidate.keys.clone(), rows.into());
            }
        }
        let result =
            |it: Candidate| it.row.or_else(|| self.rechecked.get_mut(&it.keys)?.pop_front());
        Ok(chunk.into_iter().filter_map(result).collect())
    }

    /// Runs the query over the stored rows of some candidates.
    async fn recheck(
        &mut self,
        candidates: &[&Candidate],
    ) -> Result<BTreeMap<Keys, Vec<Row>>, QueryError> {
        let mut found: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (number, mark) in self.plans.marks.iter().enumerate() {
            let mut rows = RowSet::new(&codec::schema(&mark.table));
            for stored in candidates.iter().filter_map(|it| it.versions.get(&number)) {
                rows.push(self.codecs[number].decode_scalars(&stored.key, &stored.value)?)?;
            }
            self.supplies.insert(RECHECKED + number, rows);
        }
        let started = self.run.start(&self.plans.recheck, &self.supplies, || self.under.clone());
        let mut rows = Box::pin(started).await?.1.into_rows();
        while let Some(mut row) = rows.try_next().await? {
            found.entry(self.take_keys(&mut row)?).or_default().push(row);
        }
        Ok(found)
    }
}

/// Locks rows of a marked table. One that is skipped counts as absent.
async fn lock_keys(
    run: InTransaction<'_>,
    under: &Under,
    (Mark { table, lock }, keeps_definition): (&Mark, bool),
    keys: &[Vec<u8>],
    needs_values: bool,
) -> Result<Vec<LockedRow>, QueryError> {
    let (row_lock, if_locked) = (lock.map(|it| it.0), lock.map_or(IfLocked::Wait, |it| it.1));
    let wait = if if_locked == IfLocked::Wait { under.wait } else { Wait::For(Duration::ZERO) };
    let under = &Under { wait, ..under.clone() };
    let request = run.execution.snapshot.map(|snapshot| {
        // FOR KEY SHARE also protects the columns that a foreign key could refer to.
        let indexes = run.evaluator.scope.snapshot.indexes_of(table.id);
        let unique = indexes.filter(|it| it.index.is_some_and(|it| it.unique));
        let columns = Columns::of(unique.flat_map(|it| it.key_columns()).map(|it| it.id));
        let mode = row_lock.map_or(LockMode::NONE, |_| LockMode::new(row_lock, columns));
        let mode = if keeps_definition { mode } else { mode.under_any_definition() };
        let mut request = row_versions::request(table, snapshot.at, mode);
        request.returns_unchanged = needs_values;
        request
    });
    let attempt = |keys: Vec<Vec<u8>>| async move {
        let found = if let Some(request) = request {
            row_versions::lock(under, &keys, request).await
        } else {
            let newest = |row: Option<_>| row.map_or(LockedRow::Deleted, LockedRow::Changed);
            let rows = run.txn.get_locked(keys, LockMode::new(row_lock, Columns::ALL), wait).await;
            rows.map(|rows| rows.into_iter().map(newest).collect())
        };
        match (found, if_locked) {
            (Err(TxnError::Locked), IfLocked::Skip) => Ok(vec![LockedRow::Absent]),
            (Err(TxnError::Locked), IfLocked::Fail) => Err(row_is_locked(&table.name).into()),
            (found, _) => found.map_err(QueryError::from),
        }
    };
    if if_locked != IfLocked::Skip {
        return attempt(keys.to_vec()).await;
    }
    let mut found = Vec::with_capacity(keys.len());
    for keys in keys.chunks(CONCURRENT_TRIES) {
        let tries: Vec<_> = keys.iter().map(|key| attempt(vec![key.clone()])).collect();
        found.extend(try_join_all(tries).await?.into_iter().flatten());
    }
    Ok(found)
}

fn row_count(
    value: Option<&ScalarValue>,
    clause: &str,
    negative: SqlState,
) -> Result<Option<usize>, SqlError> {
    let Some(ScalarValue::Int64(Some(count))) = value else { return Ok(None) };
    let count = usize::try_from(*count);
    count.map(Some).map_err(|_| SqlError::new(negative, format!("{clause} must not be negative")))
}
