//! The workload, its recorder and the checker together, on a database that is right and on one that
//! isn't.

use std::time::Duration;

use futures::executor::block_on;
use futures::future::join_all;

use super::{ListAppend, Step, lost};
use crate::checkers;
use crate::checkers::{Anomaly, Level};
use crate::client::{Database, Environment};
use crate::fake::Lists;
use crate::histories::Operation;
use crate::workloads::recorder;
use crate::workloads::recorder::{Pace, Recorder, Workload};

/// What ten clients have done.
fn run(database: &Lists) -> Vec<Operation<Vec<Step>>> {
    let workload = ListAppend::new(2, 5, 20);
    let recorder = Recorder::default();
    let pace = Pace { until: Duration::from_secs(10), think: Duration::from_millis(2), stay: 10 };
    block_on(async {
        let client = |_| recorder::run(&workload, database, &*database.clock, pace, &recorder);
        join_all((0..10).map(client)).await;
        let mut last = database.connect().await.expect("connected");
        let invoked = database.clock.now();
        let lists = workload.look(&mut *last).await.expect("read");
        let done = (lists, Ok(()));
        recorder.record(recorder.process(), (invoked, database.clock.now()), done);
    });
    assert!(recorder.errors().is_empty(), "{:?}", recorder.errors());
    recorder.history()
}

fn judge(history: &[Operation<Vec<Step>>]) -> Vec<Anomaly> {
    checkers::list_append(history, Level::StrictSerializable).expect("elements are unique")
}

#[test]
fn a_database_that_does_one_thing_after_the_other_is_right() {
    let history = run(&Lists { isolated: true, ..Lists::default() });
    let anomalies = judge(&history);
    assert!(anomalies.is_empty(), "{}", anomalies[0]);
    let (end, before) = history.split_last().expect("a history");
    assert_eq!(lost(before, &end.value), []);
    let steps = before.iter().flat_map(|operation| &operation.value);
    let appended = steps.filter(|step| matches!(step, Step::Append(..))).count();
    assert_eq!(lost(before, &[]).len(), appended);
    assert!(history.len() > 500 && appended > 500, "{} transactions", history.len());
}

#[test]
fn a_database_without_isolation_is_caught() {
    let anomalies = judge(&run(&Lists::default()));
    let kinds: Vec<_> = anomalies.iter().map(|anomaly| anomaly.kind.to_string()).collect();
    for kind in ["internal inconsistency", "G1b (intermediate read)", "G0"] {
        assert!(kinds.iter().any(|found| found == kind), "no {kind} in {kinds:?}");
    }
}
