//! What benchmarks share: groups of clients, think time, and the placement of tables.

use std::time::Duration;

use super::Seat;
use crate::client::Environment;
use crate::workloads::recorder::below;

/// The values of a statement, as text.
macro_rules! values {
    ($($value:expr),* $(,)?) => { &[$($value.to_string()),*] };
}
pub(crate) use values;

/// Clients that all do the same.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Crowd {
    /// How many there are in each region.
    pub clients: u64,
    /// The places of the regions that they are in.
    pub regions: Vec<usize>,
    /// How long a client does nothing between two transactions, on average.
    pub think: Duration,
}

impl Crowd {
    /// How many there are.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.clients * self.regions.len() as u64
    }

    pub(super) fn seats(&self) -> Vec<Seat> {
        let regions =
            self.regions.iter().flat_map(|region| (0..self.clients).map(move |_| *region));
        (0..).zip(regions).map(|(number, region)| Seat { region, number }).collect()
    }

    /// How long a client thinks this time.
    pub(super) fn pause(&self, environment: &dyn Environment) -> Duration {
        match u64::try_from(self.think.as_micros()).unwrap_or(u64::MAX / 4) {
            0 => Duration::ZERO,
            mean => Duration::from_micros(below(environment, 2 * mean)),
        }
    }
}

/// Splits a table at these keys, as SQL has them, and has these regions lead the parts in turn. Without keys, or without
/// regions, it is led as the table wishes.
pub(super) fn spread(table: &str, keys: &[String], regions: &[String]) -> Vec<String> {
    let split = |key: &String| format!("SELECT meridian.split('{table}', {key})");
    let place = |part: usize| {
        let region = regions[part % regions.len()].replace('\'', "''");
        let from = part.checked_sub(1).map(|at| format!(", from_key => {}", keys[at]));
        let to = keys.get(part).map(|key| format!(", to_key => {key}"));
        let (from, to) = (from.unwrap_or_default(), to.unwrap_or_default());
        format!("SELECT meridian.place('{table}', leader_region => '{region}'{from}{to})")
    };
    let in_turn = !keys.is_empty() && !regions.is_empty();
    let places = (0..=keys.len()).filter(|_| in_turn).map(place);
    keys.iter().map(split).chain(places).collect()
}
