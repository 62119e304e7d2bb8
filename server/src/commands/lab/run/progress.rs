//! Progress on stderr: a bar on a terminal, and one line for each step elsewhere.

use std::io::{self, IsTerminal};
use std::time::Duration;

use meridian_truetime::{Moment, World};

/// The width of the bar in columns. The whole line must not wrap, or it cannot be redrawn.
const WIDTH: usize = 24;

/// Moves to the start of the line and erases it.
const ERASE: &str = "\r\x1b[K";

/// The progress of one stage of a sweep. Dropping it erases the bar.
pub(super) struct Progress {
    unit: &'static str,
    done: usize,
    count: usize,
    has_bar: bool,
    world: World,
    began: Moment,
}

impl Progress {
    /// `unit` names the steps, in the plural.
    pub(super) fn new(unit: &'static str, count: usize) -> Self {
        let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        let has_bar = count > 0 && io::stderr().is_terminal() && !is_dumb;
        if has_bar {
            eprint!("{ERASE}{} 0 of {count} {unit}", bar(0, count));
        }
        let world = World::real(0);
        Self { unit, done: 0, count, has_bar, began: world.moment(), world }
    }

    /// Counts a step. Without a bar it prints "3 of 8" and the text that `detail` makes from an
    /// estimate of the remaining time.
    pub(super) fn advance(&mut self, detail: impl FnOnce(&str) -> String) {
        self.done += 1;
        let (unit, done, count) = (self.unit, self.done, self.count);
        let [finished, open] = [done, count - done].map(|n| u32::try_from(n).unwrap_or(u32::MAX));
        let left = self.world.moment().since(self.began) / finished * open;
        let left = humantime::format_duration(Duration::from_secs(left.as_secs()));
        let left = format!("about {left} left");
        if self.has_bar {
            eprint!("{ERASE}{} {done} of {count} {unit}, {left}", bar(done, count));
        } else {
            eprintln!("{done} of {count}{}", detail(&left));
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.has_bar {
            eprint!("{ERASE}");
        }
    }
}

fn bar(done: usize, count: usize) -> String {
    format!("[{:-<WIDTH$}]", "#".repeat(WIDTH * done / count))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bar_is_full_only_at_the_end() {
        assert_eq!(bar(0, 100), "[------------------------]");
        assert_eq!(bar(99, 100), "[#######################-]");
        assert_eq!(bar(100, 100), "[########################]");
    }
}
