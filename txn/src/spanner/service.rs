//! Serves the [requests](Request) to a tablet's leader.

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_storage::TabletId;
use meridian_truetime::{EnvironmentExt, Work};
use tokio::sync::oneshot;

use super::command::{Command, Outcome};
use super::commit::{Commit, Prepare};
use super::requests::{CatalogRequest, Request};
use super::tablet::Decision;
use crate::api::{Committed, TxnError};
use crate::gateway::Node;
use crate::gateway::rpc::{Rpc, answer};
use crate::tablets::map::SYSTEM_TABLET;
use crate::waits::{self, Tracker};

impl Rpc for Request {
    const SERVICE: &'static str = "spanner";

    fn serve(self, node: &Node) -> BoxFuture<'_, Bytes> {
        Box::pin(node.serve(self))
    }
}

impl Node {
    /// Carries out a request, from another node or from this one's own gateway.
    async fn serve(&self, request: Request) -> Bytes {
        match request {
            Request::Write(write, latest) => answer(match self.tablet(write.tablet) {
                Ok(tablet) => {
                    self.env().work(Work::Write(write.mutations.len() as u64)).await;
                    self.answered(tablet.write(write, latest).await)
                }
                Err(error) => Err(error),
            }),
            Request::Ensure { descriptor, lead } => {
                answer(self.open_tablet(&descriptor, lead).await)
            }
            Request::Confirm { tablet } => answer(match self.tablet(tablet) {
                Ok(tablet) => tablet.confirm().await,
                Err(error) => Err(error),
            }),
            Request::Split { tablet, key, child, sticky } => {
                answer(self.serve_command(tablet, Command::Split { key, child, sticky }).await)
            }
            Request::Place { tablet, placement, preferred_leader, target } => {
                let place = Command::Place { placement, preferred_leader, target };
                answer(self.serve_command(tablet, place).await)
            }
            Request::Move { tablet, generation, preferred_leader, target } => {
                let change = Command::Move { generation, preferred_leader, target };
                answer(self.serve_command(tablet, change).await)
            }
            Request::Relocate { tablet, generation, preferred_leader, target } => {
                let change = Command::Relocate { generation, preferred_leader, target };
                answer(self.serve_command(tablet, change).await)
            }
            Request::Prefer { tablet, leader } => {
                answer(self.serve_command(tablet, Command::Prefer { leader }).await)
            }
            Request::Transfer { tablet, to } => answer(match self.tablet(tablet) {
                Ok(tablet) => tablet.transfer(to).await,
                Err(error) => Err(error),
            }),
            Request::Freeze { tablet, into, unchanged } => {
                answer(self.serve_command(tablet, Command::Freeze { into, unchanged }).await)
            }
            Request::Stage { tablet, content, part, versions } => {
                let stage = Command::Stage { content, part, versions };
                answer(self.serve_command(tablet, stage).await)
            }
            Request::Absorb { tablet, absorb } => answer(match self.tablet(tablet) {
                Ok(tablet) => tablet.absorb(absorb).await,
                Err(error) => Err(error),
            }),
            Request::Describe { tablet } => answer(match self.tablet(tablet) {
                Ok(tablet) => tablet.describe().await,
                Err(error) => Err(error),
            }),
            Request::Wants { tablet, on } => answer(match self.tablet(tablet) {
                Ok(tablet) => tablet.wants(on).await,
                Err(error) => Err(error),
            }),
            Request::Measure { tablet } => answer(match self.tablet(tablet) {
                Ok(tablet) => tablet.measured().await,
                Err(error) => Err(error),
            }),
            Request::Prepare(prepare) => answer(self.serve_prepare(prepare).await),
            Request::Commit(commit) => answer(self.answered(self.serve_commit(commit).await)),
            Request::Catalog(request) => Box::pin(self.serve_catalog(request)).await,
            other => self.serve_transaction(other).await,
        }
    }

    async fn serve_catalog(&self, request: CatalogRequest) -> Bytes {
        match (request, self.tablet(SYSTEM_TABLET)) {
            (CatalogRequest::Ping { holder, revokes }, _) => {
                answer(self.spanner().catalog.answer(self, holder, revokes).await)
            }
            (CatalogRequest::Extend { txn, above }, _) => {
                answer(self.spanner().catalog.extend(txn, above).await)
            }
            (_, Err(error)) => answer(Err::<(), _>(error)),
            (CatalogRequest::Renew { holder, waits }, Ok(tablet)) => {
                answer(tablet.renew_catalog_lease(holder, waits).await)
            }
            (CatalogRequest::AwaitSilent { from }, Ok(tablet)) => {
                answer(tablet.await_silent_holders(self, from).await)
            }
            (CatalogRequest::Lock { lock, writes, wounds }, Ok(tablet)) => {
                answer(tablet.lock_catalog_version(self, lock, writes, wounds).await)
            }
        }
    }

    /// What transactions ask of a tablet besides reading and committing.
    async fn serve_transaction(&self, request: Request) -> Bytes {
        match request {
            Request::Keep(piece) => answer(match self.tablet(piece.tablet) {
                Ok(tablet) => {
                    self.env().work(Work::Write(piece.mutations.len() as u64)).await;
                    tablet.keep(piece).await
                }
                Err(error) => Err(error),
            }),
            Request::Vote { tablet, txn, by, ballot } => answer(match self.tablet(tablet) {
                Ok(tablet) => match tablet.admit_vote(txn).await {
                    Ok(_admitted) => tablet.vote(txn, by, ballot).await,
                    Err(error) => Err(error),
                },
                Err(error) => Err(error),
            }),
            Request::Recall { tablet, participant, term } => answer(match self.tablet(tablet) {
                Ok(tablet) => tablet.recall(participant, term).await,
                Err(error) => Err(error),
            }),
            Request::Deliver { tablet, writes } => answer(match self.tablet(tablet) {
                Ok(tablet) => tablet.accept(writes).await,
                Err(error) => Err(error),
            }),
            Request::PauseReadLeases { tablet } => answer(match self.tablet(tablet) {
                Ok(tablet) => tablet.pause_read_leases().await,
                Err(error) => Err(error),
            }),
            Request::Relock { tablet, lock, leased, schema } => {
                answer(self.serve_relock(tablet, lock, leased, &schema).await)
            }
            Request::Lock { tablet, lock, ranges } => {
                let read = self.open_locked(tablet, lock, ranges).await;
                answer(read.map(|read| ((read.at, read.hold, read.lock_wait), ())))
            }
            Request::Press { tablet, txn } => answer(match self.tablet(tablet) {
                Ok(tablet) => tablet.press(txn).await,
                Err(error) => Err(error),
            }),
            Request::Contended { tablet, txn, contention } => answer(match self.tablet(tablet) {
                Ok(tablet) => tablet.contended(txn, contention).await,
                Err(error) => Err(error),
            }),
            Request::Finish { tablet, txn, commit, protocol } => {
                answer(match self.tablet(tablet) {
                    Ok(tablet) => tablet.settle(txn, commit, protocol).await,
                    Err(error) => Err(error),
                })
            }
            Request::Inquire { tablet, txn, anchor } => answer(match self.tablet(tablet) {
                Ok(tablet) => tablet.inquire(txn, anchor).await,
                Err(error) => Err(error),
            }),
            Request::End { tablet, txn, held, floor } => answer(match self.tablet(tablet) {
                Ok(tablet) => tablet.end(txn, held, floor).await,
                Err(error) => Err(error),
            }),
            Request::Cancel { tablet, txn } => answer(match self.tablet(tablet) {
                Ok(tablet) => tablet.cancel(txn).await,
                Err(error) => Err(error),
            }),
            Request::Alive { tablet, txns } => answer(match self.tablet(tablet) {
                Ok(tablet) => tablet.alive(&txns).await,
                Err(error) => Err(error),
            }),
            other => answer(Err::<(), _>(TxnError::Internal(format!("not served: {other:?}")))),
        }
    }

    async fn serve_command(&self, tablet: TabletId, command: Command) -> Outcome {
        self.tablet(tablet)?.command(command).await
    }

    /// Lets a participant vote: the coordinator hears of it, the gateway only that it began.
    async fn serve_prepare(&self, mut prepare: Prepare) -> Result<(), TxnError> {
        let tablet = self.tablet(prepare.part.tablet)?;
        let admitted = tablet.admit(prepare.part.txn.id, prepare.part.txn.age.began).await?;
        prepare.may_be_carried &=
            self.tablet(prepare.coordinator).is_ok_and(|it| it.replica().leads().is_some());
        let node = self.this()?;
        self.env().spawn(async move {
            let tracker = Tracker::new(node.env());
            node.env().work(Work::Write(prepare.part.mutations.len() as u64)).await;
            let (coordinator, by) = (prepare.coordinator, prepare.part.tablet);
            let txn = prepare.part.txn.id;
            let ballot = tracker.track(tablet.prepare(prepare)).await;
            drop(admitted);
            if let Some(mut ballot) = ballot {
                if let Ok(vote) = &mut ballot.0 {
                    vote.voter = Some((node.id(), tracker.served()));
                }
                // If it doesn't arrive, the transaction is aborted after a while.
                let _ = node.send_vote(coordinator, txn, by, ballot).await;
            }
        });
        Ok(())
    }

    /// What a gateway is told of a commit now.
    fn answered(&self, outcome: Result<Committed, TxnError>) -> Result<Committed, TxnError> {
        outcome.map(|committed| Committed { answered: self.clock().now().middle(), ..committed })
    }

    /// Coordinates a transaction, and goes on with it when the gateway is gone.
    async fn serve_commit(&self, commit: Commit) -> Result<Committed, TxnError> {
        let tablet = self.tablet(commit.part.tablet)?;
        let admitted = tablet.admit(commit.part.txn.id, commit.part.txn.age.began).await?;
        let node = self.this()?;
        let (txn, protocol) = (commit.part.txn.id, commit.protocol);
        let mut participants = commit.participants.clone();
        // What was sent ahead is written when the outcome is told.
        participants.extend(commit.part.ahead.as_ref().map(|_| commit.part.tablet));
        let (tell, decided) = oneshot::channel();
        let (done, outcome) = oneshot::channel();
        let coordinator = tablet.clone();
        self.env().spawn(waits::inherit(async move {
            node.env().work(Work::Write(commit.part.mutations.len() as u64)).await;
            let _ = done.send(coordinator.coordinate(&node, commit, tell).await);
            drop(admitted);
        }));
        let node = self.this()?;
        self.env().spawn(async move {
            // Else the outcome isn't known here.
            if let Ok(Decision { commit, carried_for }) = decided.await {
                let told = node.tell_outcome(txn, participants, commit, protocol).await;
                tablet.told(txn, told.all);
                if !carried_for.is_empty() && carried_for.iter().all(|it| told.here.contains(it)) {
                    tablet.delivered(txn);
                }
            }
        });
        let stopped = || TxnError::Unknown { reason: "the coordinator has stopped".into() };
        outcome.await.unwrap_or_else(|_| Err(stopped()))
    }
}
