//! Golden scripts for the timestamp allocator. They show which timestamp each write and each read
//! gets, and which pending writes it waits for.

use std::error::Error;

use goldenscript::{Command, Context, Runner};

use super::*;

fn ts(nanos: u64) -> Timestamp {
    Timestamp::from_nanos(nanos)
}

/// A leader's allocator, with the script's writers and readers.
struct Script {
    allocator: TabletTimestamps,
    writes: BTreeMap<Timestamp, String>,
    /// The timestamp of the earlier leaders' last write.
    inherited: Timestamp,
    /// The name and read timestamp of each reader that waits for a pending write.
    waiting: Vec<(String, Timestamp)>,
}

impl Script {
    /// Starts with an allocator whose earlier writes are all visible, and at or below timestamp
    /// 100.
    fn new() -> Self {
        let mut allocator = TabletTimestamps::new(ts(100), ts(100));
        allocator.release_inherited(ts(100));
        Self { allocator, writes: BTreeMap::new(), inherited: ts(100), waiting: Vec::new() }
    }

    /// The names of the unfinished writes at or below `at`, separated by commas.
    fn pending(&self, at: Timestamp) -> String {
        let pending = self.allocator.pending.range(..=at).filter(|(_, released)| !**released);
        let names: Vec<&str> = pending.map(|(at, _)| self.writes[at].as_str()).collect();
        names.join(", ")
    }

    fn write(&mut self, name: &str, at: Timestamp) -> String {
        self.writes.insert(at, name.to_owned());
        format!("{name} gets {}\n", at.as_nanos())
    }

    fn read(&mut self, name: &str, at: Timestamp) -> String {
        let shown = format!("{name} reads at {}", at.as_nanos());
        if !self.allocator.must_wait(at) {
            return shown + "\n";
        }
        self.waiting.push((name.to_owned(), at));
        format!("{shown}: waits for {}\n", self.pending(at))
    }

    fn release(&mut self, name: &str) -> Option<String> {
        let (at, _) = self.writes.iter().find(|(_, written)| *written == name)?;
        let (at, before) = (*at, self.allocator.visible());
        if at == self.inherited {
            self.allocator.release_inherited(at);
        } else {
            self.allocator.release(at);
        }
        let visible = self.allocator.visible();
        if visible < at {
            return Some(format!("{name} waits for {}\n", self.pending(at)));
        }
        let seen = self.writes.range(before.next()..=visible);
        let mut lines: Vec<String> = seen.map(|(_, name)| format!("{name} is visible\n")).collect();
        let (waiting, ready) = std::mem::take(&mut self.waiting)
            .into_iter()
            .partition(|(_, at)| self.allocator.must_wait(*at));
        self.waiting = waiting;
        lines.extend(ready.into_iter().map(|(reader, _)| format!("{reader} reads\n")));
        Some(lines.concat())
    }
}

impl Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut args = command.consume_args();
        let name = match command.name.as_str() {
            "close" => "",
            _ => args.next_pos().ok_or("a name")?,
        };
        let mut number = |key: &str| -> Result<Option<Timestamp>, Box<dyn Error>> {
            Ok(args.take_key(key).map(str::parse).transpose()?.map(ts))
        };
        let output = match command.name.as_str() {
            // Starts a new leader whose clock shows `earliest`. `name` labels the previous leader's
            // last write, at timestamp `last`. The previous leader may have used timestamps up to
            // `above`.
            "lead" => {
                let last = number("last")?.ok_or("the timestamp of the last write")?;
                let earliest = number("earliest")?.unwrap_or(last);
                self.allocator = TabletTimestamps::new(last, earliest);
                self.allocator.raise_high_water_mark(number("above")?.unwrap_or(last));
                let older = (earliest.next(), "what came before".to_owned());
                self.writes = BTreeMap::from([older, (last, name.to_owned())]);
                self.inherited = last;
                format!("{name} may not have passed\n")
            }
            "write" => {
                let at = self.allocator.assign(number("now")?.ok_or("now")?);
                self.write(name, at)
            }
            // The write is applied, and its commit wait is over.
            "release" => self.release(name).ok_or("nobody has written that")?,
            // With `at`, reads at that timestamp. Otherwise makes a strong read at or above `seen`,
            // the highest timestamp that the session has seen.
            "read" => {
                let at = match number("at")? {
                    Some(at) => {
                        self.allocator.raise_high_water_mark(at);
                        at
                    }
                    None => self.allocator.strong_read(number("seen")?.unwrap_or(Timestamp::MIN)),
                };
                self.read(name, at)
            }
            "close" => {
                let at = self.allocator.close(number("now")?.ok_or("now")?);
                format!("closed up to {}\n", at.as_nanos())
            }
            // Prepares a two-phase commit.
            "vote" => {
                format!("{name} gets {} or more\n", self.allocator.assign_prepare().as_nanos())
            }
            // Applies the outcome of a two-phase commit.
            "commit" => {
                self.allocator.record_commit(number("at")?.ok_or("at")?);
                String::new()
            }
            "absorb" => {
                let at = self.allocator.assign_merge(number("above")?.ok_or("above")?.next());
                self.write(name, at)
            }
            name => return Err(format!("there is no command {name}").into()),
        };
        args.reject_next()?;
        Ok(output)
    }
}

#[test]
fn scripts() {
    crate::spanner::run_scripts("timestamps", Script::new);
}
