//! Explicit and implicit transactions.
//!
//! # Guarantees
//!
//! As in PostgreSQL (its manual, chapters 13.2 and 55.2.2.1):
//!
//! * Outside of a transaction block, a single statement is a transaction. The server retries it after
//!   a conflict if no result was sent yet. The statements of one message, or of one series up to a
//!   Sync, form one implicit transaction.
//! * A failed statement leaves no trace. Its block then accepts only its end, or ROLLBACK TO.
//!
//! A read-write transaction reads under locks, or [a snapshot](super::isolation) below
//! SERIALIZABLE. It buffers its writes until the commit ([`Transaction`]). A READ ONLY transaction
//! and an autocommit SELECT read one snapshot and block no writer.
//!
//! # Caveats
//!
//! * A transaction that is retried after a conflict takes update locks on all that it reads. Otherwise
//!   transactions that read and then write one row would keep aborting each other.
//! * ROLLBACK TO undoes writes and releases later locks. At SERIALIZABLE it keeps them as read
//!   locks, and does not recover from `40001`. After ROLLBACK, the next transaction keeps the
//!   failed one's priority, so that it wins eventually.
//! * Changes to the cluster (ALTER TABLE ... SET, functions of `meridian`) cannot be undone. They are
//!   refused in a block, and commit an implicit transaction before they run.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use futures::future::BoxFuture;
use meridian_sql_catalog::CatalogChanges;
use meridian_sql_parser::statement::control::{Control, Modes};
use meridian_sql_parser::{Kind, Statement};
use meridian_sql_types::{Notice, SqlError, SqlState};
use meridian_truetime::Timestamp;
use meridian_txn::{Age, ReadAt, Readers, Reading, Wait};

use super::StatementContext;
use super::calls::Frame;
use super::deferred::Deferred;
use super::isolation::{Level, TransactionSnapshot};
use super::savepoints::Point;
use super::settings::Settings;
use super::staleness::ReadStaleness;
use crate::error_mapping::txn_error;
use crate::exec::scan::Reads;
use crate::outcome::{Outcome, TransactionStatus};
use crate::tablets::Transaction;

/// A transaction of several statements.
#[derive(Debug)]
pub(super) struct Block {
    /// It has no BEGIN, and ends with its series of statements.
    implicit: bool,
    pub(super) read_only: bool,
    /// It is another attempt at one that has lost a conflict.
    again: bool,
    pub(super) isolation: Level,
    pub(super) snapshot: OnceLock<TransactionSnapshot>,
    stage: Stage,
    pub(super) work: Work,
    /// What it has changed in the catalog.
    pub(super) catalog: CatalogChanges,
    /// How often it has changed the catalog, including changes that were rolled back.
    pub(super) catalog_edits: u64,
    pub(super) savepoints: Vec<Point>,
    pub(super) deferred: Arc<Mutex<Deferred>>,
    /// `now()`.
    pub(super) began: Timestamp,
    /// What ROLLBACK goes back to.
    pub(super) settings: Settings,
}

/// How far a block has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// No statement has used it.
    Fresh,
    Used,
    /// A statement has failed.
    Failed,
}

/// What a block reads and writes with.
#[derive(Debug)]
pub(super) enum Work {
    /// Nothing so far.
    None,
    Writes(Arc<dyn Transaction>),
    /// How everything is read; what is there then is kept until the end.
    Reads(Reads, #[expect(dead_code, reason = "it protects the snapshot")] Reading),
}

impl Work {
    /// To read everything as of one time.
    fn at(at: Timestamp, reads: impl FnOnce(Timestamp) -> Reads, readers: &Arc<Readers>) -> Self {
        Self::Reads(reads(at), readers.read_at(at))
    }
}

/// How a statement reaches the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Series {
    /// It is all that its message, or series of messages, holds.
    Alone,
    /// Others may belong to it.
    Part,
}

impl StatementContext {
    /// Whether a transaction block is open.
    pub(crate) fn transaction_status(&self) -> TransactionStatus {
        match &self.block {
            Some(Block { stage: Stage::Failed, .. }) => TransactionStatus::Failed,
            Some(Block { implicit: false, .. }) => TransactionStatus::InTransaction,
            _ => TransactionStatus::Idle,
        }
    }

    /// Refuses what a failed transaction refuses.
    pub(crate) fn check_not_failed(&self) -> Result<(), SqlError> {
        match &self.block {
            Some(Block { stage: Stage::Failed, .. }) => Err(SqlError::new(
                SqlState::IN_FAILED_SQL_TRANSACTION,
                "current transaction is aborted, commands ignored until end of transaction block",
            )),
            _ => Ok(()),
        }
    }

    /// Checks that a statement may run in the transaction's present state.
    ///
    /// # Errors
    /// `25P02` if the transaction has failed and the statement does not end or roll it back.
    pub(crate) fn check_may_run(&self, statement: &Statement) -> Result<(), SqlError> {
        let exits = |control: &Control| {
            matches!(
                control,
                Control::Commit { .. } | Control::RollBack { .. } | Control::RollBackTo(_)
            )
        };
        match statement.kind() {
            Kind::Control(control) if exits(control) => Ok(()),
            _ => self.check_not_failed(),
        }
    }

    /// How many savepoints the transaction has.
    pub(crate) fn savepoint_count(&self) -> usize {
        self.block.as_ref().map_or(0, |block| block.savepoints.len())
    }

    /// A message failed. What it belongs to is undone: all of a series of statements, and in a block
    /// everything, unless it has a savepoint to go back to.
    pub(crate) fn fail(&mut self, error: &SqlError) {
        self.frame = Frame::default();
        if let Some(block) = &mut self.block {
            // A routine that was canceled has not ended its subtransactions.
            block.savepoints.retain(|it| it.name.is_some());
        }
        if self.block.as_ref().is_none_or(|block| block.implicit || block.savepoints.is_empty()) {
            self.monitor.fail(error);
        } else if error.sqlstate != SqlState::IN_FAILED_SQL_TRANSACTION {
            self.monitor.note_error(error);
        }
        let Some(block) = &mut self.block else { return };
        if let Work::Writes(txn) = &block.work
            && matches!(
                error.sqlstate,
                SqlState::SERIALIZATION_FAILURE | SqlState::DEADLOCK_DETECTED
            )
        {
            self.retries = Some(txn.age());
        }
        if block.implicit {
            self.roll_back();
        } else {
            block.stage = Stage::Failed;
            let before = block.savepoints.last().map_or(&block.settings, |point| &point.settings);
            let before = before.clone();
            if block.savepoints.is_empty() {
                self.give_up_work();
            }
            self.unlock_since_savepoint();
            self.restore(before);
        }
    }

    /// Ends a series of statements, and commits its implicit transaction.
    ///
    /// # Errors
    /// As COMMIT.
    pub(crate) fn finish(&mut self) -> BoxFuture<'_, Result<(), SqlError>> {
        Box::pin(async move {
            match &self.block {
                Some(Block { implicit: true, .. }) => self.commit().await,
                _ => Ok(()),
            }
        })
    }

    /// Takes the transaction whose commit was interrupted, if there is one.
    pub(crate) fn take_committing(&mut self) -> Option<Arc<dyn Transaction>> {
        self.committing.take()
    }

    /// Ends the settings of a block whose commit was interrupted.
    pub(crate) fn end_interrupted_commit(&mut self, canceled: bool) {
        if let Some(before) = self.before.take() {
            self.end_settings(if canceled { Err(before) } else { Ok(()) });
        }
    }

    /// Makes sure that there is a transaction of several statements.
    pub(crate) fn open_series(&mut self) {
        if self.block.is_none() {
            self.block = Some(self.new_block(true, &Modes::default()));
        }
    }

    /// A transaction that reads as of a time, and knows the tables of then.
    pub(super) async fn past_block(
        &self,
        at: Timestamp,
        implicit: bool,
    ) -> Result<Block, SqlError> {
        let work = Work::at(at, Reads::Stale, self.resources.tablets.readers());
        self.pin_catalog(at).await?;
        let modes = Modes { read_only: Some(true), ..Modes::default() };

        Ok(Block { work, ..self.new_block(implicit, &modes) })
    }

    fn new_block(&self, implicit: bool, modes: &Modes) -> Block {
        let default = self.settings.is_on("default_transaction_read_only");
        Block {
            implicit,
            read_only: modes.read_only.unwrap_or(default),
            again: false,
            isolation: self.settings.isolation(modes.isolation),
            snapshot: OnceLock::new(),
            stage: Stage::Fresh,
            work: Work::None,
            catalog: CatalogChanges::default(),
            catalog_edits: 0,

            savepoints: Vec::new(),
            deferred: Arc::default(),
            began: self.resources.tablets.now().middle(),
            settings: self.settings.clone(),
        }
    }

    /// A block with a given transaction.
    pub(super) fn block_of(&self, txn: Arc<dyn Transaction>, began: Timestamp) -> Block {
        let modes = Modes { read_only: Some(false), ..Modes::default() };
        Block { work: Work::Writes(txn), began, ..self.new_block(true, &modes) }
    }

    /// When the transaction of the block began, as `now()` tells.
    pub(crate) fn began(&self) -> Option<Timestamp> {
        self.block.as_ref().map(|block| block.began)
    }

    /// A statement is about to use the transaction of the block, if there is one.
    pub(crate) async fn use_block(&mut self) -> Result<(), SqlError> {
        let Some(block) = &mut self.block else { return Ok(()) };
        block.stage = Stage::Used;
        if !matches!(block.work, Work::None) {
            return Ok(());
        }
        let has_one_snapshot = block.isolation >= Level::RepeatableRead
            || self.settings.read_staleness() != ReadStaleness::Strong;
        // ROLLBACK TO may make it read-write again, and then what it has read must be locked.
        if has_one_snapshot
            && block.read_only
            && block.savepoints.iter().all(|point| point.read_only)
        {
            let work = self.begin_snapshot().await?;
            if let Some(block) = &mut self.block {
                block.work = work;
            }
        } else {
            let (age, has_savepoints) = (self.retries.take(), !block.savepoints.is_empty());
            block.again = age.is_some();
            self.monitor.begin();
            let txn = self.begin_txn(age);
            self.apply_isolation(txn.as_ref()).await;
            if let Some(txn) = txn.in_cluster().filter(|_| has_savepoints) {
                txn.lock_savepoint();
            }
            if let Some(block) = &mut self.block {
                block.work = Work::Writes(txn);
            }
        }
        Ok(())
    }

    /// Chooses the timestamp of a read-only block.
    async fn begin_snapshot(&self) -> Result<Work, SqlError> {
        let (now, readers) = (self.tablets().now().earliest, self.tablets().readers());
        Ok(match self.checked_staleness().map_err(|error| txn_error(&error))? {
            ReadStaleness::Strong => {
                self.begin_uncertainty();
                let strong = self.snapshot_time().await.map_err(|error| txn_error(&error))?;
                let catalog = self.base_catalog();
                let at = strong.max(self.high_water.get()).max(catalog.committed());
                self.view.pin(catalog, at);
                Work::at(at, |at| Reads::At(ReadAt::Exact(at)), readers)
            }
            ReadStaleness::Exact(by) => Work::at(now.minus(by), Reads::Stale, readers),
            ReadStaleness::Max(by) => Work::at(self.oldest_within(by), Reads::Stale, readers),
        })
    }

    /// The read-write transaction that statements belong to.
    pub(crate) fn block_txn(&self) -> Option<&Arc<dyn Transaction>> {
        match &self.block.as_ref()?.work {
            Work::Writes(txn) => Some(txn),
            Work::None | Work::Reads(..) => None,
        }
    }

    /// What the session's transaction has changed in the catalog.
    pub(crate) fn catalog_changes(&self) -> &CatalogChanges {
        static NONE: CatalogChanges = CatalogChanges::new();
        self.block.as_ref().map_or(&NONE, |block| &block.catalog)
    }

    /// Whether the block reads a snapshot of the time at which it began.
    pub(super) fn reads_strong_snapshot(&self) -> bool {
        matches!(self.block, Some(Block { work: Work::Reads(Reads::At(_), _), .. }))
    }

    /// Undoes all writes of the block's transaction. What it has read stays in its read set.
    pub(super) fn discard_writes(&mut self) {
        if let Some(Block { work: Work::Writes(txn), catalog, savepoints, .. }) = &mut self.block {
            txn.discard_writes();
            *catalog = CatalogChanges::default();
            savepoints.iter_mut().for_each(|point| point.at = None);
        }
    }

    /// The session's transaction changes something in the catalog.
    pub(crate) fn change_catalog(&mut self, change: impl FnOnce(&mut CatalogChanges)) {
        if let Some(block) = &mut self.block {
            change(&mut block.catalog);
            block.catalog_edits += 1;
        }
    }

    /// Whether the block's transaction is another attempt at one that has lost a conflict.
    pub(crate) fn tries_again(&self) -> bool {
        self.block.as_ref().is_some_and(|block| block.again)
    }

    /// How the block's transaction reads, if it only reads.
    pub(crate) fn block_reads(&self) -> Option<Reads> {
        match &self.block.as_ref()?.work {
            Work::Reads(reads, _) => Some(reads.clone()),
            Work::None | Work::Writes(_) => None,
        }
    }

    /// Refuses to write in a transaction that only reads.
    pub(crate) fn check_may_write(&self, what: &str) -> Result<(), SqlError> {
        let read_only = match &self.block {
            Some(block) => block.read_only,
            None => self.settings.is_on("default_transaction_read_only"),
        };
        if !read_only {
            return Ok(());
        }
        let message = format!("cannot execute {what} in a read-only transaction");
        Err(SqlError::new(SqlState::READ_ONLY_SQL_TRANSACTION, message))
    }

    /// Refuses what can't be undone, in a block; commits a series before it.
    pub(crate) async fn stand_alone(&mut self, what: &str) -> Result<(), SqlError> {
        self.check_outside(what)?;
        self.finish().await
    }

    /// Refuses what can't be undone, in a block.
    pub(crate) fn check_outside(&self, what: &str) -> Result<(), SqlError> {
        if self.in_routine() {
            let message = format!("{what} cannot be executed from a function");
            return Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        }
        if self.block.as_ref().is_some_and(|block| !block.implicit) {
            let message = format!("{what} cannot run inside a transaction block");
            return Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        }
        Ok(())
    }

    /// `SHOW meridian.last_commit`: when the session's last commit was, and where its time went.
    pub(crate) fn shown_commit(&self) -> String {
        self.last_commit.map_or_default(|commit| commit.json(self.commits))
    }

    /// How long a statement waits for locks.
    pub(crate) fn lock_wait(&self) -> Wait {
        self.settings.lock_timeout().map_or(Wait::Forever, Wait::For)
    }

    /// Begins a transaction for one statement, as old as an earlier attempt.
    pub(crate) fn begin_alone(&self, age: Option<Age>) -> Arc<dyn Transaction> {
        self.view.fences.clear();
        self.begin_txn(age)
    }

    fn begin_txn(&self, age: Option<Age>) -> Arc<dyn Transaction> {
        let txn =
            self.resources.tablets.begin(age, self.settings.protocol(), self.high_water.get());
        txn.set_wait(self.lock_wait());
        if let Some((txn, client)) = txn.in_cluster().zip(self.client()) {
            txn.belongs_to(client);
        }
        txn
    }

    /// Ends the block's transaction without effect; the block stays.
    pub(super) fn give_up_work(&mut self) {
        let Some(block) = &mut self.block else { return };
        if let Work::Writes(txn) = std::mem::replace(&mut block.work, Work::None) {
            txn.roll_back();
            self.high_water.raise(txn.seen());
        }
    }

    pub(crate) fn roll_back(&mut self) {
        self.monitor.roll_back();
        self.cursors.go_back_to(0);
        self.give_up_work();
        self.keep_table_locks(0);
        self.advisory_holds.keep(0);
        if let Some(block) = self.block.take() {
            self.restore(block.settings);
        }
    }

    /// What the open transaction leaves for its commit.
    pub(crate) fn deferred(&self) -> Option<MutexGuard<'_, Deferred>> {
        self.block.as_ref().map(Block::deferred)
    }

    /// A block has ended: what it has set stays, but for SET LOCAL, or is as it was before.
    pub(super) fn end_settings(&mut self, committed: Result<(), Settings>) {
        let settings = committed.err().unwrap_or_else(|| {
            let mut settings = self.settings.clone();
            settings.end_local();
            settings
        });
        self.restore(settings);
    }

    /// Puts settings in place of the present ones; the client hears of those that it is told.
    pub(super) fn restore(&mut self, settings: Settings) {
        if self.settings == settings {
            return;
        }
        let before = self.settings.reported();
        self.settings = settings;
        let changed = self.settings.reported().into_iter().zip(before);
        self.changes.extend(changed.filter(|(now, before)| now != before).map(|(now, _)| now));
        self.epoch += 1;
    }

    /// Runs a statement about the transaction that it stands in.
    pub(crate) async fn control(
        &mut self,
        control: &Control,
        series: Series,
    ) -> Result<Outcome, SqlError> {
        match control {
            Control::Commit { .. } | Control::RollBack { .. } | Control::RollBackTo(_) => {}
            _ => self.check_not_failed()?,
        }
        let tag = match control {
            Control::Begin { tag, modes } => {
                self.begin(modes).await?;
                tag
            }
            Control::Commit { chain } => {
                let failed = self.block.as_ref().is_some_and(|block| block.stage == Stage::Failed);
                self.expect_block("COMMIT", *chain)?;
                let modes = self.modes();
                if failed {
                    self.roll_back();
                } else {
                    self.commit().await?;
                }
                self.chain(*chain, &modes);
                if failed { "ROLLBACK" } else { "COMMIT" }
            }
            Control::RollBack { chain } => {
                self.expect_block("ROLLBACK", *chain)?;
                let modes = self.modes();
                self.roll_back();
                self.chain(*chain, &modes);
                "ROLLBACK"
            }
            Control::Savepoint(name) => {
                self.block_for("SAVEPOINT")?;
                self.add_savepoint(Some(name.clone()));
                "SAVEPOINT"
            }
            Control::Release(name) => {
                let block = self.block_for("RELEASE SAVEPOINT")?;
                block.release(block.find(name)?);
                "RELEASE"
            }
            Control::RollBackTo(name) => {
                let block = self.block_for("ROLLBACK TO SAVEPOINT")?;
                let position = block.find(name)?;
                block.stage = Stage::Used;
                self.roll_back_to(position);
                self.monitor.resume();
                "ROLLBACK"
            }
            Control::Set(modes) => {
                if series == Series::Part {
                    self.open_series();
                }
                self.set_modes(modes)?;
                "SET"
            }
            Control::SetDefaults(modes) => {
                no_time(modes)?;
                if let Some(level) = modes.isolation {
                    self.settings.set("default_transaction_isolation", level)?;
                    self.epoch += 1;
                }
                if let Some(read_only) = modes.read_only {
                    let on = if read_only { "on" } else { "off" };
                    let change = self.settings.set("default_transaction_read_only", on)?;
                    self.changes.extend(change);
                    self.epoch += 1;
                }
                "SET"
            }
        };
        Ok(Outcome::Done { tag: tag.to_owned() })
    }

    /// COMMIT or ROLLBACK in a procedure, which goes on in a new implicit transaction.
    pub(crate) async fn next_transaction(
        &mut self,
        commit: bool,
        chain: bool,
    ) -> Result<(), SqlError> {
        let modes = if chain { self.modes() } else { Modes::default() };
        if commit {
            self.commit().await?;
        } else {
            self.roll_back();
        }
        self.begin_catalog().await?;
        self.block = Some(self.new_block(true, &modes));
        Ok(())
    }

    async fn begin(&mut self, modes: &Modes) -> Result<(), SqlError> {
        let at = match &modes.as_of {
            Some(_) if modes.read_only == Some(false) || self.block.is_some() => {
                return no_time(modes);
            }
            Some(time) => Some(self.point_in_time(time)?),
            None => None,
        };
        if self.block.is_none() {
            self.reset_catalog();
        }
        if let Some(at) = at {
            self.block = Some(self.past_block(at, false).await?);
            return Ok(());
        }
        match &mut self.block {
            // What came before in the same series belongs to the block.
            Some(block) if block.implicit => {
                block.implicit = false;
                if modes.read_only.is_some() || self.settings.has_weak_isolation {
                    return self.set_modes(modes);
                }
            }
            Some(_) => {
                self.notice(warning(
                    SqlState::ACTIVE_SQL_TRANSACTION,
                    "there is already a transaction in progress",
                ));
                return self.set_modes(modes);
            }
            None => self.block = Some(self.new_block(false, modes)),
        }
        Ok(())
    }

    /// COMMIT and ROLLBACK outside of a block do nothing but to say so.
    fn expect_block(&mut self, what: &str, chain: bool) -> Result<(), SqlError> {
        if self.block.as_ref().is_some_and(|block| !block.implicit) {
            return Ok(());
        }
        if chain {
            return Err(only_in_blocks(&format!("{what} AND CHAIN")));
        }
        self.notice(warning(
            SqlState::NO_ACTIVE_SQL_TRANSACTION,
            "there is no transaction in progress",
        ));
        Ok(())
    }

    fn modes(&self) -> Modes {
        let read_only = self.block.as_ref().map(|block| block.read_only);
        Modes { read_only, isolation: Some(self.isolation().name()), ..Modes::default() }
    }

    fn chain(&mut self, chain: bool, modes: &Modes) {
        if chain {
            self.reset_catalog();
            self.block = Some(self.new_block(false, modes));
        }
    }

    fn block_for(&mut self, what: &str) -> Result<&mut Block, SqlError> {
        match &mut self.block {
            Some(block) if !block.implicit => Ok(block),
            _ => Err(only_in_blocks(what)),
        }
    }

    fn set_modes(&mut self, modes: &Modes) -> Result<(), SqlError> {
        no_time(modes)?;
        let Some(block) = self.block.as_mut() else {
            self.notice(warning(
                SqlState::NO_ACTIVE_SQL_TRANSACTION,
                "SET TRANSACTION can only be used in transaction blocks",
            ));
            return Ok(());
        };
        let too_late = |what: &str| {
            let message = format!("{what} must be set before any query");
            Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message))
        };
        if modes.isolation.is_some_and(|level| level != block.isolation.name()) {
            let level = self.settings.isolation(modes.isolation);
            if block.stage != Stage::Fresh {
                return too_late("SET TRANSACTION ISOLATION LEVEL");
            }
            if level != block.isolation && !block.savepoints.is_empty() {
                let message =
                    "SET TRANSACTION ISOLATION LEVEL must not be called in a subtransaction";
                return Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
            }
            block.isolation = level;
        }
        if let Some(read_only) = modes.read_only {
            let has_begun = block.stage != Stage::Fresh || matches!(block.work, Work::Reads(..));
            if !read_only && block.read_only && has_begun {
                return too_late("transaction read-write mode");
            }
            // What was begun as read-write goes on under locks, and writes no more.
            block.read_only = read_only;
        }
        Ok(())
    }

    /// `SET transaction_isolation`, which has no effect outside of a transaction.
    pub(crate) fn set_isolation(&mut self, value: &str) -> Result<(), SqlError> {
        let value = Some(value.to_lowercase()).filter(|it| it != "default");
        if let Some(value) = &value {
            self.settings.clone().set("transaction_isolation", value)?;
        }
        let isolation = Some(self.settings.isolation(value.as_deref()).name());
        if self.in_block() {
            self.set_modes(&Modes { isolation, ..Modes::default() })
        } else {
            Ok(())
        }
    }

    /// `SET transaction_read_only`.
    pub(crate) fn set_read_only(&mut self, read_only: bool) -> Result<(), SqlError> {
        self.set_modes(&Modes { read_only: Some(read_only), ..Modes::default() })
    }

    /// `SHOW transaction_read_only`.
    pub(crate) fn is_read_only(&self) -> bool {
        self.check_may_write("").is_err()
    }
}

impl Block {
    pub(super) fn deferred(&self) -> MutexGuard<'_, Deferred> {
        self.deferred.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn no_time(modes: &Modes) -> Result<(), SqlError> {
    match modes.as_of {
        Some(_) => Err(SqlError::syntax(
            "AS OF SYSTEM TIME is allowed only in the BEGIN of a READ ONLY transaction",
        )),
        None => Ok(()),
    }
}

fn only_in_blocks(what: &str) -> SqlError {
    let message = format!("{what} can only be used in transaction blocks");
    SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, message)
}

fn warning(code: SqlState, message: &str) -> Notice {
    Notice { severity: "WARNING", ..Notice::new(code, message) }
}
