//! A clock that checks every reading against the monotonic clock.
//!
//! Each reading bounds the *origin*: the true time at which the monotonic clock showed zero. If the
//! clock stays within its ε, these bounds overlap. A reading that contradicts the earlier ones is a
//! *jump*. It is never returned; the clock continues from its last good reading instead (*holdover*),
//! until the readings fit again or its owner [accepts](GuardedClock::accept) them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::{Moment, Timestamp, TrueTime, TtInterval, World, mutants};

/// The monotonic clock is assumed to drift by at most one part in this many, or 200 ppm.
const DRIFT: u32 = 5_000;

/// Added to each reading before it is compared, for the resolution of the clocks.
const RESOLUTION: Duration = Duration::from_micros(10);

/// Bounds on the origin, as known at some moment.
#[derive(Clone, Copy, Debug)]
struct Origin {
    earliest: Timestamp,
    latest: Timestamp,
    known_at: Moment,
}

impl Origin {
    /// From a reading that was taken between two moments.
    fn of(reading: TtInterval, before: Moment, after: Moment) -> Self {
        Self {
            earliest: reading.earliest.minus(after.since(Moment::START) + RESOLUTION),
            latest: reading.latest.plus(RESOLUTION).minus(before.since(Moment::START)),
            known_at: after,
        }
    }

    /// The bounds that still hold at a later moment.
    fn aged(self, now: Moment) -> Self {
        let drift = now.since(self.known_at) / DRIFT;
        Self {
            earliest: self.earliest.minus(drift),
            latest: self.latest.plus(drift),
            known_at: now,
        }
    }

    fn intersect(self, other: Self) -> Option<Self> {
        let (earliest, latest) = (self.earliest.max(other.earliest), self.latest.min(other.latest));
        (earliest <= latest).then_some(Self { earliest, latest, ..other })
    }
}

#[derive(Clone, Copy, Debug)]
struct State {
    /// What all good readings have in common, so that many small steps add up to a jump.
    common: Origin,
    /// The last good reading alone.
    last: Origin,
    jumped_at: Option<Moment>,
}

/// A clock that does not follow the jumps of its source.
#[derive(Debug)]
pub struct GuardedClock {
    source: Arc<dyn TrueTime>,
    /// Supplies the monotonic clock of a simulated source.
    world: Option<World>,
    state: Mutex<Option<State>>,
}

impl GuardedClock {
    /// Guards a clock that follows the operating system's.
    #[must_use]
    pub fn of_system(source: Arc<dyn TrueTime>) -> Self {
        Self { source, world: None, state: Mutex::default() }
    }

    /// Guards a simulated clock of this world.
    #[must_use]
    pub fn simulated(source: Arc<dyn TrueTime>, world: World) -> Self {
        Self { source, world: Some(world), state: Mutex::default() }
    }

    /// The unguarded clock.
    #[must_use]
    pub fn source(&self) -> &Arc<dyn TrueTime> {
        &self.source
    }

    /// For how long the source has contradicted the monotonic clock, if it does now.
    #[must_use]
    pub fn holdover(&self) -> Option<Duration> {
        let _ = self.now();
        let since = (*self.state())?.jumped_at?;
        Some(self.monotonic().since(since))
    }

    /// Follows the source from its present reading. Nothing that uses the clock may be running.
    pub fn accept(&self) {
        self.state().take();
        let _ = self.now();
    }

    /// Drops the uncertainty that holdover has added, which matters only relative to other nodes.
    pub fn forget_drift(&self) {
        let now = self.monotonic();
        if let Some(state) = self.state().as_mut().filter(|state| state.jumped_at.is_some()) {
            (state.common.known_at, state.last.known_at) = (now, now);
        }
    }

    fn state(&self) -> MutexGuard<'_, Option<State>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn monotonic(&self) -> Moment {
        self.world.as_ref().map_or_else(time_since_boot, World::moment)
    }
}

impl TrueTime for GuardedClock {
    fn now(&self) -> TtInterval {
        let (before, reading, after) = (self.monotonic(), self.source.now(), self.monotonic());
        let origin = Origin::of(reading, before, after);
        let mut state = self.state();
        let state = state.get_or_insert(State { common: origin, last: origin, jumped_at: None });
        if let Some(common) = state.common.aged(after).intersect(origin) {
            *state = State { common, last: origin, jumped_at: None };
            return reading;
        }
        if mutants::is("clock-jumps-followed") {
            return reading;
        }
        state.jumped_at.get_or_insert(after);
        let (held, elapsed) = (state.last.aged(after), after.since(Moment::START));
        TtInterval { earliest: held.earliest.plus(elapsed), latest: held.latest.plus(elapsed) }
    }
}

/// Unlike `Instant`, this counts the time for which the machine was suspended.
fn time_since_boot() -> Moment {
    #[cfg(target_os = "linux")]
    const CLOCK: libc::clockid_t = libc::CLOCK_BOOTTIME;
    #[cfg(not(target_os = "linux"))]
    const CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC;

    Moment::START.plus(crate::os_clock::read_clock(CLOCK))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClockSettings, CostModel, EnvironmentExt, SimulatedClock};

    /// Sets a clock with ε = 4 ms to each offset in turn. Returns which ones counted as jumps.
    fn jumps(offsets_ms: &[i64]) -> Vec<bool> {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let right = ClockSettings::constant(Duration::from_millis(4));
            let source = Arc::new(SimulatedClock::new(world.clone(), right).unwrap());
            let clock = GuardedClock::simulated(Arc::clone(&source) as _, world.clone());
            let mut jumps = Vec::new();
            for offset in offsets_ms {
                let offset_nanos = offset * 1_000_000;
                source.set(ClockSettings { offset_nanos, faulty: true, ..right }).unwrap();
                world.node(1).sleep(Duration::from_millis(100)).await;
                jumps.push(clock.holdover().is_some());
                let (shown, truth) = (clock.now().middle(), world.true_time());
                assert!(shown.since(truth).max(truth.since(shown)) < Duration::from_millis(9));
            }
            jumps
        })
    }

    #[test]
    fn steps_within_the_uncertainty_are_followed() {
        assert_eq!(jumps(&[-4, 4, -4, 0]), [false; 4]);
    }

    #[test]
    fn jumps_in_both_directions_are_held_over_until_they_end() {
        assert_eq!(jumps(&[0, 3_600_000, -3_600_000, 9, 1]), [false, true, true, true, false]);
    }

    #[test]
    fn small_steps_add_up() {
        assert_eq!(jumps(&[0, 3, 6, 9, 12]), [false, false, false, true, true]);
    }
}
