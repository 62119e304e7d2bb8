//! Scripts that show what a commit over several tablets waits for, at either end.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use goldenscript::{ArgumentConsumer, Command, Context, Runner};
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::{Moment, Timestamp};

use super::coordinator::{Coordinator, Effect};
use super::participant::{Asked, InDoubt, Participant, Question, Writes};
use super::{Decided, Interval};
use crate::api::{CommitProtocol, TxnError, TxnId};

type Output = Result<String, Box<dyn Error>>;

/// One tablet's leader. Timestamps and moments are seconds.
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
            Effect::Choose(txn, Interval { min, until, .. }) if *until == Timestamp::MAX => {
                format!("t{} may commit from {} on\n", txn.number, seconds(*min))
            }
            Effect::Choose(txn, Interval { min, until, .. }) => {
                let (min, until) = (seconds(*min), seconds(*until));
                format!("t{} may commit from {min} on, before {until}\n", txn.number)
            }
            Effect::Refuse(txn, error) => format!("t{} is aborted: {error}\n", txn.number),
            Effect::Tell(Decided { txn, participants, .. }) => {
                let all: Vec<_> =
                    participants.iter().map(|tablet| tablet.get().to_string()).collect();
                format!("tell tablets {} what became of t{}\n", all.join(" and "), txn.number)
            }
            Effect::Forget(txn) => format!("forget t{}\n", txn.number),
        }
    }

    fn coordinate(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Output {
        let txn = txn(args.next_pos())?;
        let now = self.moment();
        let effect = match name {
            "ask" => {
                let until = at(named(args, "until")?);
                if !self.coordinator.ask(txn, tablets(args)?, until, now) {
                    return Ok("it was asked for before\n".to_owned());
                }
                self.coordinator.say(txn)
            }
            "locked" => self.coordinator.locked(txn),
            "press" => self.coordinator.press(txn),
            "refusal" => {
                let by = TabletId::new(named(args, "by")?);
                self.coordinator.vote(txn, by, Err(TxnError::Conflict), now)
            }
            "vote" => {
                let by = TabletId::new(named(args, "by")?);
                let (min, until) = (at(named(args, "min")?), at(named(args, "until")?));
                let vote = Interval { min, until, lock_wait: Duration::ZERO, voter: None };
                self.coordinator.vote(txn, by, Ok(vote), now)
            }
            "inquire" => {
                let pending = self.coordinator.is_pending(txn);
                return Ok(if pending { "pending\n" } else { "as the log says\n" }.to_owned());
            }
            "logged" => {
                self.coordinator.end(txn);
                let commit = args.take_key("at").map(str::parse).transpose()?.map(at);
                let (anchor, protocol) = (Vec::new(), CommitProtocol::default());
                let (expires, telling) =
                    (at(named(args, "until")?), args.take_key("telling").is_some());
                let participants = tablets(args)?;
                let decided = Decided { txn, anchor, commit, participants, protocol, expires };
                self.coordinator.remember(decided, telling);
                None
            }
            _ => {
                self.coordinator.told(txn, name == "told");
                None
            }
        };
        Ok(effect.iter().map(Self::effect).collect())
    }

    fn take_part(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Output {
        let txn = txn(args.next_pos())?;
        match name {
            "prepare" => match self.participant.prepare(txn) {
                Asked::UnderWay => Ok("its vote is under way\n".to_owned()),
                Asked::Voted(vote) => Ok(format!("it has voted: from {} on\n", seconds(vote.min))),
                Asked::New => {
                    let keys: Vec<_> = std::iter::from_fn(|| args.next_pos()).collect();
                    let writes = match keys[..] {
                        ["everything"] => Writes::Everything,
                        _ => Writes::Keys(keys.iter().map(|key| key.as_bytes().to_vec()).collect()),
                    };
                    let (min, until) = (at(named(args, "min")?), Timestamp::MAX);
                    let vote = Interval { min, until, lock_wait: Duration::ZERO, voter: None };
                    let (coordinator, anchor) = (TabletId::new(9), b"anchor".to_vec());
                    let since = self.moment();
                    let logged = !writes.is_empty();
                    let in_doubt = InDoubt { vote, writes, logged, coordinator, anchor, since };
                    self.participant.doubt(txn, in_doubt);
                    Ok(String::new())
                }
            },
            "prepared" => {
                self.participant.prepared(txn);
                Ok(String::new())
            }
            _ => {
                let wrote = self.participant.is_logged(txn);
                self.participant.settled(txn);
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
            "prepare" | "prepared" | "settle" => self.take_part(&command.name, &mut args)?,
            "read" => {
                let range = KeyRange::point(args.next_pos().ok_or("a key")?);
                let waits = self.participant.in_the_way(&range, at(named(&mut args, "at")?));
                let waits: Vec<_> = waits.iter().map(|txn| format!("t{}", txn.number)).collect();
                match waits[..] {
                    [] => "served\n".to_owned(),
                    _ => format!("waits for {}\n", waits.join(" and ")),
                }
            }
            "close" => match self.participant.certain() {
                None => "whatever has passed\n".to_owned(),
                Some(certain) => format!("below {}\n", seconds(certain.next())),
            },
            // Seconds later; older transactions wait for those named.
            "later" => {
                self.now += args.next_pos().ok_or("how many seconds?")?.parse::<u64>()?;
                let pressed = std::iter::from_fn(|| args.next_pos()).map(|word| txn(Some(word)));
                let pressed = pressed.collect::<Result<_, _>>()?;
                let questions = self.participant.tick(self.moment(), &pressed).into_iter();
                let asks = questions.map(|question| match question {
                    Question::Press(txn, at) => {
                        format!("ask tablet {} to abort t{}\n", at.get(), txn.number)
                    }
                    Question::Outcome(txn, _) => format!("ask what became of t{}\n", txn.number),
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
    let folder = Path::new("src/spanner/commit/scripts");
    let mut scripts = 0;
    for script in std::fs::read_dir(folder).expect("the folder is there") {
        let path = script.expect("can be read").path();
        goldenscript::run(&mut Script::default(), &path)
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        scripts += 1;
    }
    assert!(scripts > 0);
}

#[test]
fn an_outcome_is_carried_once_and_again_by_entries_that_depend_on_it() {
    let (mut participant, txn) = (Participant::default(), txn(Some("t1")).expect("a name"));
    let in_doubt = InDoubt {
        vote: Interval::unsaid(at(1)),
        writes: Writes::Keys([b"k".to_vec()].into()),
        logged: true,
        coordinator: TabletId::new(2),
        anchor: Vec::new(),
        since: Moment::START,
    };
    participant.doubt(txn, in_doubt);
    participant.release(txn, at(5));
    assert!(participant.in_the_way(&KeyRange::all(), at(9)).is_empty());
    assert_eq!(participant.certain(), Some(at(5).prev()));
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
