//! Exhaustive search for a serial order of one round, which has at most six operations.

use serde::Serialize;

use super::scenarios::Scenario;
use crate::checkers::Level;
use crate::histories::{Operation, Status};

/// What a client did in a round. A number is an index into the scenario's actions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(in crate::workloads) enum Event {
    /// The client ran an action. The operation's status says whether it committed.
    Ran(usize),
    /// The action failed with the error that one of the serial orders gives.
    Rejected(usize),
    /// The probe returned this number.
    Probed(u64),
}

/// Describes the round if no serial order that `level` permits explains its results.
pub(super) fn check(
    scenario: &Scenario,
    history: &[Operation<Event>],
    level: Level,
) -> Option<String> {
    let may_have_effect = |operation: &&Operation<Event>| {
        operation.status != Status::Failed
            || matches!(operation.value, Event::Ran(index) if scenario.actions[index].is_online)
    };
    let candidates: Vec<_> = history.iter().filter(may_have_effect).collect();
    if can_order(scenario, &candidates, [false; 2], level) {
        return None;
    }
    let lines: String = history.iter().map(|operation| describe(scenario, operation)).collect();
    Some(format!("no serial order explains {}:{lines}", scenario.name))
}

/// Whether the remaining operations can follow the committed actions in some order. Those that were
/// not acknowledged may be left out.
fn can_order(
    scenario: &Scenario,
    remaining: &[&Operation<Event>],
    committed: [bool; 2],
    level: Level,
) -> bool {
    let can_be_next = |position| {
        let mut rest = remaining.to_vec();
        let next = rest.remove(position);
        !rest.iter().any(|other| must_precede(other, next, level))
            && apply(scenario, next.value, committed)
                .is_some_and(|committed| can_order(scenario, &rest, committed, level))
    };
    remaining.iter().all(|operation| operation.status != Status::Ok)
        || (0..remaining.len()).any(can_be_next)
}

/// A rejected transaction must see earlier commits. It has no commit of its own, so it does not
/// constrain what later transactions see.
fn must_precede(first: &Operation<Event>, second: &Operation<Event>, level: Level) -> bool {
    let is_promised = match level {
        Level::Serializable => false,
        Level::StrongSession => first.process == second.process,
        Level::StrictSerializable => true,
    };
    let has_committed = first.status == Status::Ok && !matches!(first.value, Event::Rejected(_));
    is_promised && has_committed && first.completed < second.invoked
}

/// Which actions have committed after the event, or `None` if the event is impossible.
fn apply(scenario: &Scenario, event: Event, mut committed: [bool; 2]) -> Option<[bool; 2]> {
    let is_rejected =
        |index: usize| scenario.actions[index].rejection.applies(committed[1 - index]);
    match event {
        Event::Ran(index) if is_rejected(index) => None,
        Event::Ran(index) => {
            committed[index] = true;
            Some(committed)
        }
        Event::Rejected(index) => is_rejected(index).then_some(committed),
        Event::Probed(value) => (value == u64::from(committed[0])).then_some(committed),
    }
}

fn describe(scenario: &Scenario, operation: &Operation<Event>) -> String {
    let Operation { process, invoked, completed, status, value } = *operation;
    let (sql, result) = match value {
        Event::Probed(value) => (scenario.probe, value.to_string()),
        Event::Rejected(index) => (scenario.actions[index].sql, "rejected".to_owned()),
        Event::Ran(index) => (scenario.actions[index].sql, format!("{status:?}").to_lowercase()),
    };
    format!("\n  process {process}, {invoked:.3?} to {completed:.3?}: {sql}: {result}")
}

#[cfg(test)]
mod tests {
    use super::super::scenarios::{CONSTRAINTS, DEPENDENCIES};
    use super::Event::{Probed, Ran, Rejected};
    use super::Level::{Serializable, StrictSerializable, StrongSession};
    use super::*;
    use crate::fake::sequential;

    fn accepts(name: &str, history: &[Operation<Event>], level: Level) -> bool {
        let mut scenarios = CONSTRAINTS.iter().chain(DEPENDENCIES);
        let scenario = scenarios.find(|scenario| scenario.name.contains(name)).expect(name);
        check(scenario, history, level).is_none()
    }

    fn acknowledged(events: &[Event]) -> Vec<Operation<Event>> {
        sequential(events.iter().map(|event| (Status::Ok, *event)))
    }

    #[test]
    fn exactly_one_of_two_conflicting_actions_commits() {
        for name in ["CHECK", "UNIQUE", "foreign key", "SCHEMA", "TYPE", "SEQUENCE", "DROP TABLE"] {
            for right in [[Ran(0), Rejected(1), Probed(1)], [Ran(1), Rejected(0), Probed(0)]] {
                assert!(accepts(name, &acknowledged(&right), StrictSerializable), "{name}");
            }
            for wrong in [[Ran(0), Ran(1)], [Rejected(0), Rejected(1)], [Ran(0), Probed(2)]] {
                assert!(!accepts(name, &acknowledged(&wrong), Serializable), "{name}");
            }
        }
    }

    #[test]
    fn a_dropped_check_applies_only_to_inserts_that_may_be_ordered_first() {
        let name = "DROP CONSTRAINT";
        let mut history = acknowledged(&[Ran(1), Rejected(0)]);
        assert!(!accepts(name, &history, StrictSerializable));
        assert!(accepts(name, &history, StrongSession));
        history[1].process = history[0].process;
        assert!(!accepts(name, &history, StrongSession));
        history[1].invoked = history[0].invoked;
        assert!(accepts(name, &history, StrictSerializable));
    }

    #[test]
    fn an_action_must_not_undo_an_independent_one() {
        for name in ["REVOKE", "CASCADE"] {
            let history = |value| acknowledged(&[Ran(0), Ran(1), Probed(value)]);
            assert!(accepts(name, &history(1), StrictSerializable));
            assert!(!accepts(name, &history(0), StrictSerializable));
        }
    }

    #[test]
    fn an_unknown_outcome_is_a_commit_at_any_later_time_or_none() {
        let may_follow = |[first, second]: [Event; 2]| {
            let events = [(Status::Unknown, Ran(0)), (Status::Ok, first), (Status::Ok, second)];
            accepts("CHECK", &sequential(events), StrictSerializable)
        };
        assert!(may_follow([Ran(1), Probed(0)]));
        assert!(may_follow([Probed(0), Probed(1)]));
        assert!(!may_follow([Probed(1), Probed(0)]));
        assert!(!may_follow([Ran(1), Probed(1)]));
    }

    #[test]
    fn a_failed_action_has_no_effect_unless_it_is_an_online_index_build() {
        let history = sequential([(Status::Failed, Ran(1)), (Status::Ok, Rejected(0))]);
        assert!(!accepts("CHECK", &history, Serializable));
        assert!(accepts("UNIQUE", &history, StrictSerializable));
    }
}
