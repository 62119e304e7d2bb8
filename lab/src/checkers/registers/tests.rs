//! Histories of lists, looked at as if one only saw the last element.

use std::collections::BTreeMap;

use super::*;
use crate::checkers::tests;
use crate::checkers::tests::random::{Shape, happened, has_an_order};
use crate::fake::Chance;
use crate::histories::Status;
use crate::histories::registers::{INITIAL, Key, Value};
use crate::workloads::list_append;
use crate::workloads::registers::edn;

type History = Vec<Operation<Vec<Step>>>;

fn last_elements(history: Vec<Operation<Vec<list_append::Step>>>) -> History {
    let step = |step: &list_append::Step| match step {
        list_append::Step::Append(key, element) => Step::Write(*key, *element),
        list_append::Step::Read(key, list) => {
            Step::Read(*key, list.as_ref().map(|list| list.last().copied().unwrap_or(INITIAL)))
        }
    };
    let operations = history.into_iter().map(|operation| {
        let Operation { process, invoked, completed, status, value } = operation;
        let value = value.iter().map(step).collect();
        Operation { process, invoked, completed, status, value }
    });
    operations.collect()
}

/// A text such as `1+2 3=[4]`: writes 2 to 1, reads 4 in 3.
fn kinds(text: &str, level: Level) -> String {
    let history = last_elements(tests::history(text));
    let anomalies = registers(&history, level).expect("values are unique");
    let kinds: Vec<_> = anomalies.iter().map(|anomaly| anomaly.kind.to_string()).collect();
    kinds.join(", ")
}

#[test]
fn some_histories_are_wrong_in_any_time() {
    for (kind, text) in [
        ("garbage read", "1=[4]"),
        ("G1a (aborted read)", "failed 1+1 \n 1=[1]"),
        ("G1b (intermediate read)", "1+1 1+2 \n 1=[1]"),
        ("internal inconsistency", "1+1 1=[]"),
        ("internal inconsistency", "1=[1] 1+1"),
        ("internal inconsistency", "1+1 \n 1=[] 1=[1]"),
        ("G0", "1=[] 1+1 2+1 \n 2=[] 2+2 1+2"),
        ("G1c", "1+1 2=[2] \n 2+2 1=[1]"),
        // Who sees half of a transaction, ...
        ("G-single", "1+1 2+1 \n 1=[1] 2=[]"),
        // ... a lost update, and write skew.
        ("G2-item", "1=[] 1+1 \n 1=[] 1+2"),
        ("G2-item", "1=[] 2+1 \n 2=[] 1+1"),
        ("G-single", "unknown 1+1 2+1 \n 1=[1] 2=[]"),
    ] {
        assert_eq!(kinds(text, Level::Serializable), kind, "{text}");
    }
    let history = last_elements(tests::history("1+1 \n 1+1"));
    assert!(registers(&history, Level::Serializable).is_err());
}

#[test]
fn real_time_orders_versions() {
    let in_time = |text, kind| {
        assert_eq!(kinds(text, Level::StrictSerializable), kind, "{text}");
        assert_eq!(kinds(text, Level::Serializable), "", "{text}");
    };
    in_time("0..1 1+1 \n 2..3 1=[]", "G-single-realtime");
    in_time("0..1 unknown 1+1 \n 2..3 1=[]", "");
    in_time("0..1 1+1 \n 2..3 1+2 \n 4..5 1=[1]", "G1c-realtime");
    in_time("0..1 1+1 \n 0..3 1+2 \n 4..5 1=[1]", "");
    // Two readers disagree about two writes at the same time.
    in_time("0..9 1+1 \n 0..9 1+2 \n 1..2 1=[1] \n 3..4 1=[2] \n 5..6 1=[1]", "G1c-realtime");
    // What 1 had is only known by way of others: the second reader shows that 1 was replaced.
    in_time("0..9 1+1 2=[] \n 0..9 1+2 \n 1..2 1=[1] \n 3..4 1=[2] 2=[] \n 2+1", "");
}

type Values = BTreeMap<Key, Value>;

fn after(values: &Values, steps: &Vec<Step>) -> Option<Values> {
    let mut values = values.clone();
    for step in steps {
        match step {
            Step::Write(key, value) => drop(values.insert(*key, *value)),
            Step::Read(key, found) => {
                let value = values.get(key).copied().unwrap_or(INITIAL);
                if found.is_some_and(|found| found != value) {
                    return None;
                }
            }
        }
    }
    Some(values)
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn what_has_an_order_is_accepted_and_one_register_is_judged_exactly() {
    let (mut right, mut wrong, mut missed) = (0, 0, 0);
    for seed in 0..9_000 {
        let chance = &mut Chance(seed);
        let keys = 1 + chance.below(2);
        let shape = Shape {
            transactions: 2 + chance.below(5),
            keys,
            longest: 1 + chance.below(8),
            stale_percent: 30,
        };
        let history = last_elements(happened(chance, &shape));
        for level in [Level::Serializable, Level::StrongSession, Level::StrictSerializable] {
            let anomalies = registers(&history, level).expect("values are unique");
            let fine = has_an_order(&history, level, &Values::new(), after);
            assert!(!fine || anomalies.is_empty(), "{seed}, {level:?}: {history:?} {anomalies:?}");
            if keys == 1 && level == Level::StrictSerializable {
                assert_eq!(fine, anomalies.is_empty(), "{seed}: {history:?}");
            }
            missed += usize::from(!fine && anomalies.is_empty());
            *(if fine { &mut right } else { &mut wrong }) += 1;
        }
    }
    assert!(right > 1_000 && wrong > 1_000, "{right} are right, {wrong} are wrong");
    // Mostly where nothing tells the order of versions.
    assert!(missed < wrong / 20, "{missed} of {wrong} were missed");
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn long_histories_that_happened_in_an_order_are_accepted() {
    for seed in 0..2_000 {
        let chance = &mut Chance(seed);
        let shape = Shape {
            transactions: 1 + chance.below(100),
            keys: 1 + chance.below(5),
            longest: 1 + chance.below(20),
            stale_percent: 0,
        };
        let history = last_elements(happened(chance, &shape));
        let anomalies = registers(&history, Level::StrictSerializable).expect("values are unique");
        assert!(anomalies.is_empty(), "seed {seed}: {}", anomalies[0]);
    }
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn an_independent_checker_finds_nothing_more() {
    let (mut both, mut more) = (0, 0);
    for seed in 0..1_500 {
        let chance = &mut Chance(seed);
        let shape = Shape {
            transactions: 2 + chance.below(40),
            keys: 1 + chance.below(6),
            longest: 1 + chance.below(8),
            stale_percent: chance.below(8),
        };
        let mut history = last_elements(happened(chance, &shape));
        for operation in history.iter_mut().filter(|one| one.status == Status::Unknown) {
            operation.value.retain(|step| matches!(step, Step::Write(..)));
        }
        let exported = edn(&history);
        let other = adya::History::from_edn(&exported).expect("Jepsen's EDN");
        for (level, model) in [
            (Level::Serializable, "serializable"),
            (Level::StrictSerializable, "strict-serializable"),
        ] {
            let options = adya::Opts {
                models: vec![model.into()],
                wfr_keys: true,
                linearizable_keys: level == Level::StrictSerializable,
                ..adya::Opts::default()
            };
            let report = adya::check(&other, adya::Workload::RwRegister, &options);
            let anomalies = registers(&history, level).expect("values are unique");
            if report.valid == adya::Valid::False {
                assert_ne!(anomalies, [], "{seed}, {model}: {report:?}\n{exported}");
                both += 1;
            } else {
                more += usize::from(!anomalies.is_empty());
            }
        }
    }
    assert!(both > 400, "both found something {both} times, this one alone {more} times");
}
