//! Golden scripts and random histories for the distribution of closed timestamps.

use std::collections::VecDeque;
use std::error::Error;

use goldenscript::{Command, Context, Runner};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

const LEADER: NodeId = NodeId::new(1);

fn ts(nanos: u64) -> Timestamp {
    Timestamp::from_nanos(nanos)
}

fn tablet(text: &str) -> Result<TabletId, Box<dyn Error>> {
    let number = text.strip_prefix('t').ok_or("tablets look like t2")?;
    Ok(TabletId::new(number.parse()?))
}

struct Script {
    sender: Sender,
    receiver: Receiver,
    wire: VecDeque<Closing>,
    /// The applied index of each of the follower's replicas.
    applied: BTreeMap<TabletId, u64>,
}

fn show(closing: &Closing) -> String {
    let mut words =
        vec![format!("s{} #{} at {}", closing.session, closing.number, closing.at.as_nanos())];
    words.extend(closing.removed.iter().map(|tablet| format!("-t{}", tablet.get())));
    words.extend(closing.added.iter().map(|(tablet, index)| format!("+t{}={index}", tablet.get())));
    words.extend(closing.own.iter().map(|(tablet, closed)| {
        format!("t{}={}@{}", tablet.get(), closed.index, closed.at.as_nanos())
    }));
    words.join(" ") + "\n"
}

impl Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut args = command.consume_args();
        let output = match command.name.as_str() {
            // Syntax: `close AT t2=7 t3=9@80`. Tablet 2 is closed up to AT at index 7, and tablet 3
            // up to 80 at index 9.
            "close" => {
                let at = ts(args.next_pos().ok_or("a timestamp")?.parse()?);
                let (mut set, mut own) = (BTreeMap::new(), BTreeMap::new());
                while let Some((name, value)) = args.next_key() {
                    let tablet = tablet(name)?;
                    match value.split_once('@') {
                        None => drop(set.insert(tablet, value.parse()?)),
                        Some((index, at)) => {
                            let closed = Closed { at: ts(at.parse()?), index: index.parse()? };
                            own.insert(tablet, closed);
                        }
                    }
                }
                match self.sender.next(at, set, own) {
                    Some(closing) => {
                        let shown = show(&closing);
                        self.wire.push_back(closing);
                        shown
                    }
                    None => "nothing to say\n".to_owned(),
                }
            }
            "deliver" => {
                let closing = self.wire.pop_front().ok_or("nothing is under way")?;
                let session = closing.session;
                let applied = &self.applied;
                let taken = self.receiver.receive(LEADER, closing, |tablet| {
                    applied.get(&tablet).copied().unwrap_or_default()
                });
                if !taken {
                    self.sender.failed(session);
                }
                if taken { "taken\n" } else { "refused\n" }.to_owned()
            }
            "lose" => {
                let closing = self.wire.pop_front().ok_or("nothing is under way")?;
                self.sender.failed(closing.session);
                String::new()
            }
            // The message arrives, but its acknowledgement is lost.
            "deliver_and_forget" => {
                let closing = self.wire.pop_front().ok_or("nothing is under way")?;
                let session = closing.session;
                let applied = &self.applied;
                self.receiver.receive(LEADER, closing, |tablet| {
                    applied.get(&tablet).copied().unwrap_or_default()
                });
                self.sender.failed(session);
                String::new()
            }
            "swap" => {
                self.wire.swap(0, 1);
                String::new()
            }
            "leader_restarts" => {
                self.sender = Sender::new(self.sender.session + 100);
                String::new()
            }
            "follower_restarts" => {
                self.receiver = Receiver::default();
                String::new()
            }
            "apply" => {
                while let Some((name, index)) = args.next_key() {
                    self.applied.insert(tablet(name)?, index.parse()?);
                }
                String::new()
            }
            "safe" => {
                let tablet = tablet(args.next_pos().ok_or("a tablet")?)?;
                let applied = self.applied.get(&tablet).copied().unwrap_or_default();
                match self.receiver.safe(tablet, applied) {
                    Some(at) => format!("{}\n", at.as_nanos()),
                    None => "none\n".to_owned(),
                }
            }
            name => return Err(format!("there is no command {name}").into()),
        };
        args.reject_next()?;
        Ok(output)
    }
}

#[test]
fn scripts() {
    crate::spanner::run_scripts("safe_time", || Script {
        sender: Sender::new(1),
        receiver: Receiver::default(),
        wire: VecDeque::new(),
        applied: BTreeMap::new(),
    });
}

/// Two leaders write to tablets, take over each other's tablets, and close timestamps. A follower
/// lags, restarts and loses some of the messages. The follower's safe time must never exceed the
/// highest timestamp closed for an index that it has applied, and must reach the latest closed
/// timestamp once messages arrive.
#[test]
fn safe_time_is_sound_under_message_loss_and_converges() {
    const TABLETS: usize = 5;
    let id = |number: usize| TabletId::new(number as u64);
    let number_of = |id: TabletId| usize::try_from(id.get()).expect("small");
    let mut restarts = 0;
    for seed in 0..300 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut senders = [Sender::new(1), Sender::new(1)];
        let mut receiver = Receiver::default();
        let mut wire: Vec<(usize, Closing)> = Vec::new();
        let (mut last, mut applied) = ([1_u64; TABLETS], [0_u64; TABLETS]);
        let mut leaders = [0; TABLETS];
        // Every closed timestamp that was sent for each tablet.
        let mut said: Vec<Vec<Closed>> = vec![Vec::new(); TABLETS];
        let mut clock = 1_000;
        let pick = |rng: &mut StdRng| rng.random_range(0..TABLETS);
        for _ in 0..400 {
            clock += rng.random_range(1..20);
            match rng.random_range(0..12) {
                0 => last[pick(&mut rng)] += 1,
                1 => {
                    let number = pick(&mut rng);
                    applied[number] = (applied[number] + 1).min(last[number]);
                }
                2 => leaders[pick(&mut rng)] = rng.random_range(0..2),
                3..6 => {
                    let from = rng.random_range(0..2);
                    let (mut set, mut own) = (BTreeMap::new(), BTreeMap::new());
                    for number in (0..TABLETS).filter(|number| leaders[*number] == from) {
                        let behind =
                            [None, Some(0), Some(0), Some(0), Some(rng.random_range(1..50))];
                        let Some(behind) = behind[rng.random_range(0..5)] else { continue };
                        let (index, at) = (last[number], ts(clock - behind));
                        said[number].push(Closed { at, index });
                        if behind == 0 {
                            set.insert(id(number), index);
                        } else {
                            own.insert(id(number), Closed { at, index });
                        }
                    }
                    let closing = senders[from].next(ts(clock), set, own);
                    wire.extend(closing.map(|closing| (from, closing)));
                }
                6 if rng.random_bool(0.1) => {
                    receiver = Receiver::default();
                    restarts += 1;
                }
                7 if rng.random_bool(0.1) => {
                    let from = rng.random_range(0..2);
                    senders[from] = Sender::new(senders[from].session + 1_000);
                }
                8 if !wire.is_empty() => {
                    let (from, lost) = wire.swap_remove(rng.random_range(0..wire.len()));
                    senders[from].failed(lost.session);
                }
                // Deliver the messages mostly in order, and some of them twice.
                _ if !wire.is_empty() => {
                    let which =
                        if rng.random_bool(0.9) { 0 } else { rng.random_range(0..wire.len()) };
                    let (from, closing) = wire.remove(which);
                    if rng.random_bool(0.05) {
                        wire.push((from, closing.clone()));
                    }
                    let session = closing.session;
                    let node = NodeId::new(from as u64 + 1);
                    if !receiver.receive(node, closing, |id| applied[number_of(id)]) {
                        senders[from].failed(session);
                    }
                }
                _ => {}
            }
            for (number, said) in said.iter().enumerate() {
                let Some(safe) = receiver.safe(id(number), applied[number]) else { continue };
                let holds = said.iter().any(|c| c.at >= safe && c.index <= applied[number]);
                assert!(holds, "seed {seed}: {safe} of {number}, applied {applied:?}: {said:?}");
            }
        }
        wire.clear();
        for round in 0..3 {
            clock += 100;
            for (from, sender) in senders.iter_mut().enumerate() {
                let mine = (0..TABLETS).filter(|number| leaders[*number] == from);
                let set = mine.map(|number| (id(number), last[number])).collect();
                let Some(closing) = sender.next(ts(clock), set, BTreeMap::new()) else { continue };
                let (session, node) = (closing.session, NodeId::new(from as u64 + 1));
                if !receiver.receive(node, closing, |id| applied[number_of(id)]) {
                    assert_eq!(round, 0, "seed {seed}: the whole set comes next");
                    sender.failed(session);
                }
            }
        }
        for (number, last) in last.iter().enumerate() {
            let safe = receiver.safe(id(number), *last);
            assert_eq!(safe, Some(ts(clock)), "seed {seed}");
        }
    }
    assert!(restarts > 100, "else nothing is shown");
}
