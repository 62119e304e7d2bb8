//! Chooses the timestamp at which a query reads outside of a read-write transaction.

use std::sync::Arc;

use datafusion::physical_plan::ExecutionPlan;
use meridian_sql_catalog::TableInfo;
use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::Timestamp;
use meridian_txn::{ReadAt, TxnError};

use super::StatementContext;
use super::staleness::ReadStaleness;
use crate::error_mapping::QueryError;
use crate::exec::recursion::RecursionExec;
use crate::exec::scan::operator::{Batches, Part, Scan, Visits, read};
use crate::exec::scan::provider::locate;
use crate::exec::scan::sequences::SequenceScanExec;
use crate::exec::scan::{Reads, Reserves, ScanContext, ScanExec};

impl StatementContext {
    /// How the scans of a query read outside of a read-write transaction.
    pub(crate) async fn reading(&self, survey: Survey) -> Result<Arc<ScanContext>, TxnError> {
        let reads = if let Some(reads) = self.block_reads() {
            reads
        } else {
            self.view.fences.clear();
            self.lone_reads(survey).await?
        };
        self.view.state().reads = Some(reads.clone());
        Ok(self.statement(reads))
    }

    /// What the scans of a statement share that reads like this.
    pub(crate) fn statement(&self, reads: Reads) -> Arc<ScanContext> {
        let readers = Arc::clone(self.resources.tablets.readers());
        let (high_water, fences) = (self.high_water.clone(), self.view.fences.clone());
        Arc::new(ScanContext::new(
            reads,
            high_water,
            readers,
            fences,
            self.reserves(),
            self.uncertain_reads(),
        ))
    }

    pub(super) fn reserves(&self) -> Reserves {
        // A migration often fills a column that it has added.
        let altered =
            self.catalog_changes().new_versions().filter_map(|(id, _, fenced)| fenced.map(|_| id));
        if self.reserves_tables {
            Reserves::All(self.transaction_snapshot().filter(|_| self.reads_under_locks))
        } else {
            Reserves::Only(altered.collect())
        }
    }

    /// Some columns of a table's rows in a range, of the first ones if there is a limit.
    pub(crate) async fn scan_table(
        &self,
        table: &Arc<TableInfo>,
        (range, projection, limit): (KeyRange, Vec<usize>, Option<usize>),
        reads: Reads,
    ) -> Result<Batches, QueryError> {
        let tablets = self.tablets();
        let parts = locate(tablets.as_ref(), vec![range]).await.map_err(QueryError::from)?;
        let (table, filters, reverse) = (Arc::clone(table), Vec::new(), false);
        let scan = Scan { table, parts, projection, filters, partial: None, limit, reverse };
        Ok(read(scan, Arc::clone(tablets), self.statement(reads), Visits::default()))
    }

    /// Whether tablets have leaders, whose locks keep what is read as it is.
    pub(crate) fn has_leaders(&self) -> bool {
        self.settings.protocol().has_leaders()
    }

    /// The timestamp of a strong read of several tablets that begins now.
    pub(crate) async fn strong(&self) -> Result<Timestamp, TxnError> {
        self.resources.tablets.present(self.settings.protocol()).await
    }

    /// How a query alone reads.
    async fn lone_reads(&self, survey: Survey) -> Result<Reads, TxnError> {
        let tablets = &self.resources.tablets;
        let now = tablets.now().earliest;
        Ok(match self.checked_staleness()? {
            ReadStaleness::Strong => Reads::At(survey.read_at(self).await?),
            ReadStaleness::Exact(by) => Reads::Stale(now.minus(by)),
            ReadStaleness::Max(by) => {
                let safe = tablets.safe_time_near(&survey.read).await?.min(now.prev());
                let at = safe.max(self.oldest_within(by));
                self.high_water.raise(at);
                Reads::Stale(at)
            }
        })
    }
}

/// What a plan reads.
#[derive(Default)]
pub(crate) struct Survey {
    /// The tablets, one by one.
    read: Vec<TabletId>,
    /// Others are read too, or some again and again.
    repeats: bool,
    /// It reads the position of a sequence, which must wait for the snapshot.
    has_sequence: bool,
    /// The time from which on its indexes are complete.
    since: Timestamp,
}

impl Survey {
    /// Of a scan of these parts, by their own key.
    pub(crate) fn of_parts(parts: &[Part]) -> Self {
        Self { read: parts.iter().map(|part| part.tablet.id).collect(), ..Self::default() }
    }

    /// A lone scan of one tablet leaves the timestamp to its leader, if it has one, and a plan that scans no tablet
    /// needs none. Otherwise all scans read at a timestamp that is chosen here.
    async fn read_at(&self, context: &StatementContext) -> Result<ReadAt, TxnError> {
        let min =
            context.high_water().get().max(self.since).max(context.base_catalog().committed());
        let protocol = context.settings().protocol();
        if self.read.is_empty() && !self.repeats {
            return Ok(ReadAt::Strong { min, began: protocol.present(context.tablets().now()) });
        }
        let began = context.snapshot_time().await?;
        let is_lone =
            self.read.len() == 1 && protocol.has_leaders() && !self.repeats && !self.has_sequence;
        Ok(if is_lone { ReadAt::Strong { min, began } } else { ReadAt::Exact(began.max(min)) })
    }

    /// Notes whether tablets that are not known yet are read too.
    pub(crate) fn and_others(self, others: bool) -> Self {
        Self { repeats: self.repeats || others, ..self }
    }

    pub(crate) fn of(plan: &dyn ExecutionPlan) -> Self {
        let mut survey = Self::default();
        survey.look_at(plan);
        survey
    }

    fn look_at(&mut self, plan: &dyn ExecutionPlan) {
        if let Some(scan) = plan.downcast_ref::<ScanExec>() {
            let own = &scan.scan().parts;
            let (index, enough) = scan.index().map_or((&[][..], false), |(path, enough)| {
                let since = path.index.index.map_or(Timestamp::MIN, |index| index.since);
                self.since = self.since.max(since);
                (&path.parts, enough)
            });
            let own = own.iter().filter(|_| !enough);
            self.read.extend(own.chain(index).map(|part| part.tablet.id));
            // Which tablets those are, a join will tell.
            self.repeats |= !scan.joined_by().is_empty() || scan.probed_ranges() > Some(1);
        }
        self.repeats |= plan.is::<RecursionExec>();
        self.has_sequence |= plan.is::<SequenceScanExec>();
        for child in plan.children() {
            self.look_at(child.as_ref());
        }
    }
}
