//! Runs the golden scripts in `lease/scripts`: scenarios of elections and leader leases with their
//! expected output, played on the model of one group.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::Path;
use std::time::Duration;

use goldenscript::{Command, Context, Runner};
use meridian_truetime::{Timestamp, TtInterval};

use super::super::PriorLeases;
use super::model::{Message, Model};
use super::{at, now};

const LEASE: Duration = Duration::from_millis(100);

/// The clocks' uncertainty. All times are in milliseconds, and the clocks are accurate.
const EPSILON: u64 = 5;

struct Script {
    model: Model,
    time: u64,
    /// The nodes that are partitioned from all others.
    cut: BTreeSet<usize>,
}

fn node(text: Option<&str>) -> Result<usize, Box<dyn Error>> {
    let number = text.and_then(|text| text.strip_prefix('n')).ok_or("nodes look like n1")?;
    Ok(number.parse::<usize>()?.checked_sub(1).ok_or("the first one is n1")?)
}

fn name(node: usize) -> String {
    format!("n{}", node + 1)
}

fn show(at: Timestamp) -> String {
    let (millis, rest) = (at.as_nanos() / 1_000_000, at.as_nanos() % 1_000_000);
    if rest == 0 { millis.to_string() } else { format!("just above {millis}") }
}

/// Describes the earlier leases that a vote reports.
fn describe(prior: PriorLeases) -> String {
    if prior.until > Timestamp::MIN {
        format!(": another may serve until {}", show(prior.until))
    } else if prior.taken > Timestamp::MIN {
        format!(": another has reserved up to {}", show(prior.taken))
    } else {
        String::new()
    }
}

impl Script {
    fn new(voters: u64) -> Self {
        Self { model: Model::new(voters, LEASE), time: 1_000, cut: BTreeSet::new() }
    }

    fn clock(&self) -> TtInterval {
        now(self.time - EPSILON, self.time + EPSILON)
    }

    /// Delivers messages until none is in flight, and returns the script's output for them.
    fn deliver(&mut self) -> String {
        let mut lines = String::new();
        let mut promised: BTreeMap<Timestamp, Vec<String>> = BTreeMap::new();
        while !self.model.messages.is_empty() {
            let message = self.model.messages.remove(0);
            let (from, to) = message.ends();
            if from != to && (self.cut.contains(&from) || self.cut.contains(&to)) {
                continue;
            }
            let resumed = self.model.resumed;
            self.model.deliver(message.clone(), self.clock());
            let (by, whom) = (name(from), name(to));
            match message {
                Message::Promised { until: Some(until), .. } => {
                    promised.entry(until).or_default().push(by);
                }
                Message::Promised { until: None, .. } => {
                    lines += &format!("{by} promises nothing more in this epoch\n");
                }
                Message::Vote { prior, .. } => {
                    lines += &format!("{by} votes for {whom}{}\n", describe(prior));
                }
                Message::RequestVote { .. }
                    if matches!(self.model.messages.last(), Some(Message::Refused { .. })) =>
                {
                    lines += &format!("{whom} doesn't vote for {by}\n");
                }
                Message::Refused { .. } if self.model.resumed > resumed => {
                    lines += &format!("{whom} serves again\n");
                }
                _ => {}
            }
        }
        for (until, by) in promised {
            lines += &format!("promised until {} by {}\n", show(until), by.join(", "));
        }
        lines
    }

    /// Starts the elected leaders that have waited out earlier leases. Returns the script's output.
    fn begin(&mut self) -> String {
        let clock = self.clock();
        let begun = (0..self.model.members.len()).filter(|one| self.model.begin(*one, clock));
        let begun: Vec<usize> = begun.collect();
        let lines =
            begun.into_iter().map(|one| match self.model.members[one].tenure.highest_reserved() {
                Timestamp::MIN => format!("{} begins\n", name(one)),
                taken => format!("{} begins above {}\n", name(one), show(taken)),
            });
        lines.collect()
    }

    /// The reason why node `one` may not assign a timestamp as the leader.
    fn why_not(&self, one: usize) -> String {
        match self.model.lease(one) {
            _ if !self.model.members[one].tenure.is_serving => "it is not serving".to_owned(),
            Some(end) => format!("its lease ends at {}", show(end)),
            None => "it has no lease".to_owned(),
        }
    }
}

impl Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut args = command.consume_args();
        let output = match command.name.as_str() {
            "voters" => {
                *self = Self::new(args.next_pos().ok_or("how many")?.parse()?);
                String::new()
            }
            "time" => {
                self.time = args.next_pos().ok_or("which")?.parse()?;
                self.begin()
            }
            "cut" => {
                self.cut.insert(node(args.next_pos())?);
                String::new()
            }
            "heal" => {
                self.cut.clear();
                String::new()
            }
            // Asks all nodes to promise their support, which extends a leader's lease.
            "heartbeat" => {
                let one = node(args.next_pos())?;
                self.model.heartbeat(one, self.clock());
                let promised = self.deliver();
                match self.model.lease(one) {
                    _ if !self.model.members[one].leads => promised,
                    Some(end) => {
                        format!("{promised}{} has a lease until {}\n", name(one), show(end))
                    }
                    None => format!("{promised}{} has no lease\n", name(one)),
                }
            }
            "campaign" => {
                let one = node(args.next_pos())?;
                self.model.campaign(one);
                let voted = self.deliver() + &self.begin();
                let member = &self.model.members[one];
                if member.elected && !member.leads {
                    let until = show(member.prior.until);
                    format!("{voted}{} waits until {until} has passed\n", name(one))
                } else {
                    voted
                }
            }
            // The node tries to assign a timestamp under its lease: `at`, or by default the current
            // time.
            "reserve" => {
                let one = node(args.next_pos())?;
                let asked = args.take_key("at").map(str::parse).transpose()?.map(at);
                let tenure = self.model.members[one].tenure;
                let at = asked.unwrap_or(self.clock().latest.max(tenure.highest_reserved().next()));
                if self.model.reserve(one, self.clock(), at) {
                    format!("{} reserves {}\n", name(one), show(at))
                } else {
                    format!("{} cannot reserve {}: {}\n", name(one), show(at), self.why_not(one))
                }
            }
            "relinquish" => {
                let one = node(args.next_pos())?;
                let taken = self.model.relinquish(one);
                self.deliver() + &format!("{} has reserved up to {}\n", name(one), show(taken))
            }
            "restart" => {
                let one = node(args.next_pos())?;
                self.model.restart(one, self.clock());
                String::new()
            }
            name => return Err(format!("there is no command {name}").into()),
        };
        args.reject_next()?;
        Ok(output)
    }
}

#[test]
fn scripts() {
    let folder = Path::new("src/raft/lease/scripts");
    let mut scripts = 0;
    for script in std::fs::read_dir(folder).expect("the folder is there") {
        let path = script.expect("can be read").path();
        goldenscript::run(&mut Script::new(3), &path)
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        scripts += 1;
    }
    assert!(scripts > 0);
}
