//! Outages as the clients of each region see them.
//!
//! A *stall* is a time in which a region wants transactions of some type, and none of them succeeds. Types are
//! followed separately, so that reads which still work do not hide writes which do not. So are the steps between
//! the pauses of a script, because a pause is not a wait for the server.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Window;

/// A stall is an outage if it lasts this long, and [`SLOWDOWN`] times as long as the fastest transaction.
const SHORTEST_OUTAGE: Duration = Duration::from_secs(1);
const SLOWDOWN: u32 = 3;

/// The outages of one region's clients within the measurement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Downtime {
    /// The index of the region.
    pub region: usize,
    /// In order and without overlap, from the start of the warm-up.
    pub outages: Vec<Range<Duration>>,
    /// The longest stall, which may be too short for an outage.
    pub longest_stall: Duration,
}

/// The stalls of one transaction type in one region.
#[derive(Clone, Debug, Default)]
pub(super) struct Stalls {
    open: u64,
    /// The start of the current stall.
    since: Option<Duration>,
    /// When the last transaction ended.
    ended: Duration,
    fastest: Option<Duration>,
    longest: Duration,
    long: Vec<Range<Duration>>,
}

impl Stalls {
    pub fn start(&mut self, at: Duration, window: Window) {
        // A stall continues after a failure only if the next transaction follows soon.
        if self.open == 0 && at > self.ended + SHORTEST_OUTAGE {
            self.close(self.ended, window);
        }
        self.since.get_or_insert(at.max(self.ended));
        self.open += 1;
    }

    pub fn fail(&mut self, at: Duration) {
        (self.open, self.ended) = (self.open - 1, at);
    }

    pub fn succeed(&mut self, began: Duration, at: Duration, window: Window) {
        (self.open, self.ended) = (self.open - 1, at);
        self.fastest = Some(at.saturating_sub(began).min(self.fastest.unwrap_or(Duration::MAX)));
        self.close(at, window);
        self.since = (self.open > 0).then_some(at);
    }

    fn close(&mut self, at: Duration, window: Window) {
        let Some(since) = self.since.take() else { return };
        self.longest =
            self.longest.max(at.min(window.until).saturating_sub(since.max(window.from)));
        self.long.extend((at >= since + SHORTEST_OUTAGE).then_some(since..at));
    }
}

/// The downtime of each region, from the stalls by transaction type, step and region. `origin` is the start of the warm-up.
pub(super) fn by_region(
    all: &BTreeMap<(usize, usize, usize), Stalls>,
    origin: Duration,
    window: Window,
) -> Vec<Downtime> {
    let mut regions = BTreeMap::new();
    for ((.., region), mut stalls) in all.clone() {
        stalls.close(if stalls.open > 0 { window.deadline() } else { stalls.ended }, window);
        // The only transaction may be the one that has met the outage.
        let shortest = (stalls.fastest.unwrap_or_default() * SLOWDOWN).min(window.length() / 2);
        let clipped =
            |time: Duration| time.min(window.until).max(window.from).saturating_sub(origin);
        let outages = stalls
            .long
            .iter()
            .filter(|it| it.end - it.start >= shortest)
            .map(|it| clipped(it.start)..clipped(it.end));
        let own =
            regions.entry(region).or_insert_with(|| Downtime { region, ..Downtime::default() });
        own.outages.extend(outages.filter(|it| !it.is_empty()));
        own.longest_stall = own.longest_stall.max(stalls.longest);
    }
    for Downtime { outages, .. } in regions.values_mut() {
        outages.sort_by_key(|it| it.start);
        outages.dedup_by(|later, earlier| {
            let overlaps = later.start <= earlier.end;
            if overlaps {
                earlier.end = earlier.end.max(later.end);
            }
            overlaps
        });
    }
    regions.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::super::{Ended, Seat, Tally};
    use super::*;

    /// Each transaction has its type, its start and end in tenths of a second, and `s` if it succeeds, `f` if it fails,
    /// or `p` if it only pauses.
    fn outages(transactions: &[(usize, u32, u32, char)]) -> Vec<(u128, u128)> {
        let time = |tenths| Duration::from_millis(100) * tenths;
        let tally = Tally::new(time(0), Window { from: time(10), until: time(300) }, false);
        for &(kind, start, end, result) in transactions {
            let started = tally.start(kind, Seat { region: 0, number: 0 }, time(start));
            match result {
                's' => tally.succeeded(started, time(end), 1, Ended::Committed),
                'p' => {
                    tally.paused(started, time(start));
                    tally.succeeded(
                        tally.resumed(started, time(end)),
                        time(end),
                        1,
                        Ended::Committed,
                    );
                }
                'f' => tally.failed(started, time(end)),
                _ => {}
            }
        }
        tally.downtime()[0]
            .outages
            .iter()
            .map(|it| (it.start.as_millis() / 100, it.end.as_millis() / 100))
            .collect()
    }

    #[test]
    fn think_time_and_a_high_latency_are_no_outage() {
        assert_eq!(outages(&[(0, 10, 11, 'p'), (0, 11, 90, 'p')]), []);
        assert_eq!(outages(&[(0, 10, 11, 's'), (0, 90, 91, 'f'), (0, 200, 201, 's')]), []);
        assert_eq!(outages(&[(0, 10, 30, 's'), (0, 30, 50, 's'), (1, 50, 50, 's')]), []);
    }

    #[test]
    fn an_outage_spans_failures_and_is_not_hidden_by_other_types() {
        assert_eq!(
            outages(&[(0, 20, 21, 'f'), (0, 28, 29, 'f'), (1, 30, 31, 's'), (0, 35, 36, 's')]),
            [(20, 36)]
        );
        assert_eq!(outages(&[(0, 0, 1, 's'), (0, 5, 50, 's'), (1, 40, 0, '-')]), [(10, 300)]);
    }
}
