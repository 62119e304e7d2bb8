//! Golden scripts for the state machines of the coordinator and the participant.

use std::error::Error;
use std::time::Duration;

use goldenscript::{ArgumentConsumer, Command, Context, Runner};
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::{Moment, Timestamp};

use super::coordinator::{Coordinator, Effect};
use super::messages::{Decided, Interval, Writes};
use super::participant::{InDoubt, Participant, PrepareStatus, Query};
use crate::api::{CommitProtocol, TxnError, TxnId};

pub(crate) type Output = Result<String, Box<dyn Error>>;

/// The state machines of one tablet's leader. Scripts give all times in whole seconds.
#[derive(Default)]
struct Script {
    coordinator: Coordinator,
    participant: Participant,
    now: u64,
}

fn txn(word: Option<&str>) -> Result<TxnId, Box<dyn Error>> {
    let number = word.and_then(|word| word.strip_prefix('t')).ok_or("transactions look like t1")?;
    Ok(TxnId { gateway: NodeId::new(1), number: number.parse()? })
}

fn at(seconds: u64) -> Timestamp {
    Timestamp::MIN.plus(Duration::from_secs(seconds))
}

fn seconds(at: Timestamp) -> u64 {
    at.since(Timestamp::MIN).as_secs()
}

fn named(args: &mut ArgumentConsumer<'_>, name: &str) -> Result<u64, Box<dyn Error>> {
    let value = args.take_key(name).ok_or_else(|| format!("{name}= is missing"))?;
    Ok(value.parse()?)
}

fn tablets(args: &mut ArgumentConsumer<'_>) -> Result<Vec<TabletId>, Box<dyn Error>> {
    let words = std::iter::from_fn(|| args.next_pos().map(str::to_owned));
    words.map(|word| Ok(TabletId::new(word.parse()?))).collect()
}

impl Script {
    fn moment(&self) -> Moment {
        Moment::START.plus(Duration::from_secs(self.now))
    }

    fn effect(effect: &Effect) -> String {
        match effect {
            Effect::Commit(txn, Interval { min, until, .. }) if *until == Timestamp::MAX => {
                format!("t{} may commit from {} on\n", txn.number, seconds(*min))
            }
            Effect::Commit(txn, Interval { min, until, .. }) => {
                let (min, until) = (seconds(*min), seconds(*until));
                format!("t{} may commit from {min} on, before {until}\n", txn.number)
            }
            Effect::Abort(txn, error) => format!("t{} is aborted: {error}\n", txn.number),
            Effect::Notify(Decided { txn, participants, .. }) => {
                let all: Vec<_> =
                    participants.iter().map(|tablet| tablet.get().to_string()).collect();
                format!("notify tablets {} about t{}\n", all.join(" and "), txn.number)
            }
            Effect::Forget(txn) => format!("forget t{}\n", txn.number),
        }
    }

    fn coordinate(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Output {
        let txn = txn(args.next_pos())?;
        let now = self.moment();
        let effect = match name {
            "request" => {
                let until = at(named(args, "until")?);
                if !self.coordinator.begin(txn, tablets(args)?, until, now) {
                    return Ok("it was asked for before\n".to_owned());
                }
                self.coordinator.evaluate(txn)
            }
            "locked" => self.coordinator.on_locked(txn),
            "wound" => self.coordinator.wound(txn),
            "refusal" => {
                let by = TabletId::new(named(args, "by")?);
                self.coordinator.on_vote(txn, by, (Err(TxnError::Conflict), None), now)
            }
            "vote" => {
                let by = TabletId::new(named(args, "by")?);
                let (min, until) = (at(named(args, "min")?), at(named(args, "until")?));
                let vote = Interval { min, until, lock_wait: Duration::ZERO, voter: None };
                self.coordinator.on_vote(txn, by, (Ok(vote), None), now)
            }
            "status" => {
                let pending = self.coordinator.is_pending(txn);
                return Ok(if pending { "pending\n" } else { "as the log says\n" }.to_owned());
            }
            "logged" => {
                self.coordinator.end(txn);
                let commit = args.take_key("at").map(str::parse).transpose()?.map(at);
                let (anchor, protocol) = (Vec::new(), CommitProtocol::default());
                let (expires, is_notifying) =
                    (at(named(args, "until")?), args.take_key("notifying").is_some());
                let participants = tablets(args)?;
                let decided = Decided { txn, anchor, commit, participants, protocol, expires };
                self.coordinator.remember(decided, is_notifying);
                None
            }
            _ => {
                self.coordinator.on_notified(txn, name == "notified");
                None
            }
        };
        Ok(effect.iter().map(Self::effect).collect())
    }

    fn participate(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Output {
        let txn = txn(args.next_pos())?;
        match name {
            "prepare" => match self.participant.begin_prepare(txn) {
                PrepareStatus::InProgress => Ok("its vote is under way\n".to_owned()),
                PrepareStatus::Voted(vote) => {
                    Ok(format!("it has voted: from {} on\n", seconds(vote.min)))
                }
                PrepareStatus::New => {
                    let keys: Vec<_> = std::iter::from_fn(|| args.next_pos()).collect();
                    let writes = match keys[..] {
                        ["everything"] => Writes::Everything,
                        _ => Writes::Keys(keys.iter().map(|key| key.as_bytes().to_vec()).collect()),
                    };
                    let (min, until) = (at(named(args, "min")?), Timestamp::MAX);
                    let vote = Interval { min, until, lock_wait: Duration::ZERO, voter: None };
                    let (coordinator, anchor) = (TabletId::new(9), b"anchor".to_vec());
                    let since = self.moment();
                    let needs_entry = !writes.is_empty();
                    let in_doubt =
                        InDoubt { vote, writes, needs_entry, coordinator, anchor, since };
                    self.participant.mark_in_doubt(txn, in_doubt);
                    Ok(String::new())
                }
            },
            "prepared" => {
                self.participant.end_prepare(txn);
                Ok(String::new())
            }
            _ => {
                let wrote = self.participant.needs_entry(txn);
                self.participant.mark_resolved(txn);
                Ok(match wrote {
                    None => "it is not in doubt here\n",
                    Some(true) => "",
                    Some(false) => "it has only read: nothing is logged\n",
                }
                .to_owned())
            }
        }
    }
}

impl Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Output {
        let mut args = command.consume_args();
        let output = match command.name.as_str() {
            "prepare" | "prepared" | "resolve" => self.participate(&command.name, &mut args)?,
            "read" => {
                let range = KeyRange::point(args.next_pos().ok_or("a key")?);
                let waits = self.participant.blockers(&range, at(named(&mut args, "at")?));
                let waits: Vec<_> = waits.iter().map(|txn| format!("t{}", txn.number)).collect();
                match waits[..] {
                    [] => "served\n".to_owned(),
                    _ => format!("waits for {}\n", waits.join(" and ")),
                }
            }
            "close" => match self.participant.safe_time() {
                None => "whatever has passed\n".to_owned(),
                Some(certain) => format!("below {}\n", seconds(certain.next())),
            },
            // `later SECONDS [TXN...]` advances the time and ticks both state machines. The listed
            // transactions count as blocking older ones.
            "later" => {
                self.now += args.next_pos().ok_or("how many seconds?")?.parse::<u64>()?;
                let wounded = std::iter::from_fn(|| args.next_pos()).map(|word| txn(Some(word)));
                let wounded = wounded.collect::<Result<_, _>>()?;
                let questions = self.participant.tick(self.moment(), &wounded).into_iter();
                let asks = questions.map(|question| match question {
                    Query::Wound(txn, at) => {
                        format!("ask tablet {} to abort t{}\n", at.get(), txn.number)
                    }
                    Query::Status(txn, _) => format!("ask for the status of t{}\n", txn.number),
                });
                let effects = self.coordinator.tick(self.moment(), at(self.now));
                asks.chain(effects.iter().map(Self::effect)).collect()
            }
            name => self.coordinate(name, &mut args)?,
        };
        args.reject_next()?;
        Ok(output)
    }
}

#[test]
fn scripts() {
    crate::spanner::run_scripts("commit/two_phase", Script::default);
}

#[test]
fn the_coordinators_own_refusal_aborts_an_overdue_commit() {
    let (mut coordinator, txn) = (Coordinator::default(), txn(Some("t1")).expect("a name"));
    let limit = Duration::from_secs(2);
    let late = Moment::START.plus(2 * limit);
    assert!(coordinator.begin(txn, vec![TabletId::new(2)], at(100), Moment::START));
    assert!(coordinator.on_locked(txn).is_none());
    assert_eq!(coordinator.overdue(Moment::START.plus(limit), limit), []);
    assert_eq!(coordinator.overdue(late, limit), [txn]);
    let effect = coordinator.on_vote(txn, TabletId::new(1), (Err(TxnError::Conflict), None), late);
    assert!(matches!(effect, Some(Effect::Abort(..))));
    assert_eq!(coordinator.overdue(late, limit), []);
}

#[test]
fn an_outcome_is_carried_once_and_again_by_entries_that_depend_on_it() {
    let (mut participant, txn) = (Participant::default(), txn(Some("t1")).expect("a name"));
    let in_doubt = InDoubt {
        vote: Interval::empty(at(1)),
        writes: Writes::Keys([b"k".to_vec()].into()),
        needs_entry: true,
        coordinator: TabletId::new(2),
        anchor: Vec::new(),
        since: Moment::START,
    };
    participant.mark_in_doubt(txn, in_doubt);
    participant.release(txn, at(5));
    assert!(participant.blockers(&KeyRange::all(), at(9)).is_empty());
    assert_eq!(participant.safe_time(), Some(at(5).prev()));
    for (entry, key, carried) in [(4, b"j", 0), (6, b"j", 1), (7, b"j", 0), (8, b"k", 1)] {
        let outcomes = participant.piggyback(at(entry), |writes| writes.contains(key)).prepared;
        assert_eq!(outcomes.len(), carried, "at {entry}");
    }
}

#[test]
fn each_link_is_removed_when_it_is_idle_and_again_if_that_was_refused() {
    let second = |seconds: u64| Moment::from_nanos(seconds * 1_000_000_000);
    let (idle, busy) = (TabletId::new(2), TabletId::new(3));
    let mut participant = Participant::default();
    assert!(participant.use_link(idle, second(0)) && participant.use_link(busy, second(5)));
    assert_eq!(participant.unlink(second(9)), []);
    assert_eq!(participant.unlink(second(10)), [idle]);
    assert!(!participant.use_link(idle, second(10)) && participant.use_link(busy, second(14)));
    participant.unlinked(&[idle], Some(second(11)));
    assert_eq!(participant.unlink(second(21)), [idle]);
    participant.unlinked(&[idle], None);
    assert!(participant.use_link(idle, second(22)));
}
