//! The round trips that a file states, before regions are chosen and gaps are filled.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Problem, WITHIN_REGION, names};

/// The most regions in one file.
pub(super) const MAX_REGIONS: usize = 1_000;

/// The regions of a file and the round trips that it gives, by direction.
#[derive(Debug, Default)]
pub(super) struct Table {
    regions: Vec<String>,
    /// For each region, the line to which a message about it points.
    lines: Vec<usize>,
    /// Each round trip, and its line.
    round_trips: BTreeMap<(usize, usize), (Duration, usize)>,
    /// The directions for which two tables of a page disagree.
    conflicts: BTreeMap<(usize, usize), Problem>,
}

impl Table {
    pub(super) fn regions(&self) -> &[String] {
        &self.regions
    }

    /// Adds a region, even if its name differs from another only in letter case.
    pub(super) fn add_region(&mut self, name: &str, line: usize) -> Result<usize, Problem> {
        if name.is_empty() {
            return Err(Problem::new(line, "a region has no name"));
        }
        if name.contains(char::is_control) {
            return Err(Problem::new(line, format!("region {name:?} has a control character")));
        }
        if self.regions.iter().any(|region| region == name) {
            return Err(Problem::new(line, format!("region {name:?} is named twice")));
        }
        if self.regions.len() == MAX_REGIONS {
            return Err(Problem::new(line, format!("there are more than {MAX_REGIONS} regions")));
        }
        self.regions.push(name.to_owned());
        self.lines.push(line);
        Ok(self.regions.len() - 1)
    }

    /// The index of a region, which is added if it is new.
    pub(super) fn region(&mut self, name: &str, line: usize) -> Result<usize, Problem> {
        names::find(&self.regions, name).map_or_else(|| self.add_region(name, line), Ok)
    }

    /// Makes messages about a region point to this line.
    pub(super) fn set_line(&mut self, region: usize, line: usize) {
        self.lines[region] = line;
    }

    /// Records the round trip measured from one region to another.
    pub(super) fn insert(
        &mut self,
        (from, to): (usize, usize),
        round_trip: Duration,
        line: usize,
    ) -> Result<(), Problem> {
        let first = *self.round_trips.entry((from, to)).or_insert((round_trip, line));
        self.check_same((from, to), first, (round_trip, line))
    }

    /// Refuses two different figures for one direction. Each comes with its line.
    pub(super) fn check_same(
        &self,
        (from, to): (usize, usize),
        (first, first_line): (Duration, usize),
        (round_trip, line): (Duration, usize),
    ) -> Result<(), Problem> {
        if first == round_trip {
            return Ok(());
        }
        let (from, to) = (&self.regions[from], &self.regions[to]);
        let message = format!(
            "{from:?} to {to:?} is {round_trip:?} here but {first:?} in line {first_line}; \
             keep one figure for each direction"
        );
        Err(Problem::new(line, message))
    }

    /// Adds another table of the same page. A disagreement is an error only between chosen regions.
    pub(super) fn merge(&mut self, other: Self) -> Result<(), Problem> {
        let regions =
            other.regions.iter().zip(other.lines).map(|(name, line)| self.region(name, line));
        let regions = regions.collect::<Result<Vec<_>, _>>()?;
        for ((from, to), (time, line)) in other.round_trips {
            let pair = (regions[from], regions[to]);
            if let Err(problem) = self.insert(pair, time, line) {
                self.conflicts.insert(pair, problem);
            }
        }
        Ok(())
    }

    /// The complete matrix of the chosen regions.
    pub(super) fn matrix(&self, chosen: &[usize]) -> Result<Vec<Vec<Duration>>, Problem> {
        let no_latency = self.round_trips.values().all(|(time, _)| time.is_zero());
        let within_region = if no_latency { Duration::ZERO } else { WITHIN_REGION };
        let mut matrix = Vec::new();
        for (index, &from) in chosen.iter().enumerate() {
            if chosen[..index].contains(&from) {
                let message = format!("region {:?} is chosen twice", self.regions[from]);
                return Err(Problem::new(self.lines[from], message));
            }
            if let Some(problem) = chosen.iter().find_map(|to| self.conflicts.get(&(from, *to))) {
                return Err(problem.clone());
            }
            let row = chosen.iter().map(|&to| match self.measured(from, to) {
                None | Some(Duration::ZERO) if from == to => Ok(within_region),
                Some(round_trip) => Ok(round_trip),
                None => Err(self.missing(from, to)),
            });
            matrix.push(row.collect::<Result<_, _>>()?);
        }
        Ok(matrix)
    }

    /// The figure for one direction, or else for the opposite one. Triangular matrices are often
    /// padded with zeros, so 0 counts only if the opposite direction has no other figure.
    fn measured(&self, from: usize, to: usize) -> Option<Duration> {
        let stated = |pair| self.round_trips.get(&pair).map(|(time, _)| *time);
        let (there, back) = (stated((from, to)), stated((to, from)));
        there.filter(|time| !time.is_zero()).or(back).or(there)
    }

    fn missing(&self, from: usize, to: usize) -> Problem {
        let message = format!(
            "there is no round trip between {:?} and {:?} in either direction; add one, or choose \
             other regions with --only (the key `only` in a file)",
            self.regions[from], self.regions[to]
        );
        Problem::new(self.lines[from], message)
    }
}
