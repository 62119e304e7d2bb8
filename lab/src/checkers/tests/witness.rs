//! The `adya` crate follows the same paper and shares no line with this checker: do they agree?

use super::random::{Shape, happened};
use super::{Level, judge};
use crate::fake::Chance;
use crate::histories::Status;
use crate::histories::lists::Step;
use crate::workloads::list_append::edn;

#[test]
#[ignore = "long: .ci/full runs it"]
fn an_independent_checker_comes_to_the_same_verdicts() {
    let (mut right, mut wrong) = (0, 0);
    for seed in 0..1_500 {
        let chance = &mut Chance(seed);
        let shape = Shape {
            transactions: 2 + chance.below(40),
            keys: 1 + chance.below(6),
            longest: 1 + chance.below(8),
            stale_percent: chance.below(8),
        };
        let mut history = happened(chance, &shape);
        // It takes no notice of what these have read.
        for operation in history.iter_mut().filter(|one| one.status == Status::Unknown) {
            operation.value.retain(|step| matches!(step, Step::Append(..)));
        }
        let exported = edn(&history);
        let other = adya::History::from_edn(&exported).expect("Jepsen's EDN");
        for (level, model) in [
            (Level::Serializable, "serializable"),
            (Level::StrongSession, "strong-session-serializable"),
            (Level::StrictSerializable, "strict-serializable"),
        ] {
            let options = adya::Opts { models: vec![model.into()], ..adya::Opts::default() };
            let report = adya::check(&other, adya::Workload::ListAppend, &options);
            let anomalies = judge(&history, level);
            // It is undecided about a history without a single dependency.
            let fine = report.valid != adya::Valid::False;
            assert_eq!(fine, anomalies.is_empty(), "{seed}, {model}: {anomalies:?}\n{exported}");
            *(if fine { &mut right } else { &mut wrong }) += 1;
        }
    }
    assert!(right > 500 && wrong > 500, "{right} are right, {wrong} are wrong");
}
