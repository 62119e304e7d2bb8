//! What a protocol's mechanisms add to the plan of a seed: skewed clocks, sessions with other protocols,
//! and [targeted faults](super::targeted).

use std::time::Duration;

use meridian_truetime::ClockSettings;
use meridian_txn::{Mechanisms, Protocol, TimestampSource};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::fault::{Fault, Kind};
use super::plan::{Clocks, Plan, one_of, up_to};
use super::targeted::Targeted;

/// Distinguishes the random sequence of these choices.
const STREAM: u64 = 0x7072_6573_6574_7300;
/// The least ε of skewed clocks. They then differ by more than most commits take.
const SKEWED_EPSILON: Duration = Duration::from_millis(50);

impl Plan {
    /// [`Plan::draw`] for any protocol.
    #[must_use]
    pub fn draw_preset(
        seed: u64,
        protocol: Protocol,
        clocks: Clocks,
        kinds: Option<&[Kind]>,
        workloads: &[&'static str],
    ) -> Self {
        let mut plan =
            Self { protocol, ..Self::draw(seed, protocol.into(), clocks, kinds, workloads) };
        let Some(mechanisms) = protocol.mechanisms() else { return plan };
        let rng = &mut StdRng::seed_from_u64(seed ^ STREAM);
        if mechanisms.timestamps.is_cluster_wide()
            && clocks == Clocks::Inside
            && rng.random_ratio(1, 3)
        {
            plan.epsilon = plan.epsilon.max(SKEWED_EPSILON);
            plan.clocks.fill_with(|| one_of(rng, &extreme_clocks(plan.epsilon)));
        }
        if uses_truetime(protocol) && mechanisms != Mechanisms::default() && rng.random_ratio(1, 4)
        {
            let is_strict = rng.random_bool(0.5);
            let fits =
                |it: &Protocol| protocol.can_switch_to(*it) && (uses_truetime(*it) || !is_strict);
            plan.mixed = Protocol::ALL.iter().copied().filter(fits).collect();
        }
        for fault in Targeted::draw(rng, mechanisms, plan.epsilon) {
            if kinds.is_none_or(|kinds| kinds.contains(&fault.kind)) {
                plan.faults.push((up_to(rng, plan.lasts), Fault::Targeted(fault)));
            }
        }
        plan
    }
}

/// The slowest and the fastest clock within an uncertainty.
pub(super) fn extreme_clocks(epsilon: Duration) -> [ClockSettings; 2] {
    let most = i64::try_from(epsilon.as_nanos()).unwrap_or(i64::MAX);
    [-most, most]
        .map(|offset_nanos| ClockSettings { offset_nanos, ..ClockSettings::constant(epsilon) })
}

fn uses_truetime(protocol: Protocol) -> bool {
    protocol.mechanisms().is_some_and(|it| it.timestamps == TimestampSource::TrueTime)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use meridian_lab::checkers::Isolation::ReadCommitted;

    use super::*;
    use crate::simulation::Concurrency;

    fn plans(protocol: Protocol) -> impl Iterator<Item = Plan> {
        (0..40).map(move |seed| Plan::draw_preset(seed, protocol, Clocks::Inside, None, &[]))
    }

    #[test]
    fn released_protocols_keep_their_plans() {
        for plan in
            [Protocol::CommitWait, Protocol::TwoPhase, Protocol::Calvin].into_iter().flat_map(plans)
        {
            let released = Plan::draw(plan.seed, plan.protocol.into(), Clocks::Inside, None, &[]);
            assert_eq!(format!("{plan:?}"), format!("{released:?}"));
        }
    }

    #[test]
    fn a_plan_has_the_weakest_promise_of_its_sessions() {
        let weak = Concurrency { level: Some(ReadCommitted), ..Concurrency::default() };
        let promises = |protocol| {
            let promise =
                |plan: Plan| plan.with_concurrency(weak).promise(ReadCommitted).to_string();
            Vec::from_iter(plans(protocol).map(promise).collect::<BTreeSet<_>>())
        };
        assert_eq!(promises(Protocol::Hlc), ["read-committed:per-key"]);
        assert_eq!(promises(Protocol::Oracle), ["read-committed:real-time"]);
        assert_eq!(
            promises(Protocol::Optimistic),
            ["read-committed:real-time", "read-committed:session", "snapshot:real-time"]
        );
    }
}
