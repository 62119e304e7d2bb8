//! What each isolation level permits and forbids.

use super::history;
use crate::checkers::{Findings, Promise, check_lists, check_registers};
use crate::fake::sequential;
use crate::histories::Status;
use crate::histories::registers::Step::{Read, Write};

fn promise(text: &str) -> Promise {
    text.parse().expect("a promise")
}

/// The first violation's kind, or else the permitted anomalies.
fn summary((violations, permitted): Findings) -> String {
    violations.first().map_or_else(|| permitted.to_string(), |first| first.kind.to_string())
}

fn check(text: &str, promised: &str) -> String {
    summary(check_lists(&history(text), promise(promised)).expect("unique elements"))
}

#[test]
fn an_anomaly_is_counted_below_the_level_that_forbids_it() {
    let internal = "internal inconsistency";
    for (text, expected) in [
        ("1+1 \n 1=[1] 1+2 1=[1,2]", ["none"; 3]),
        ("1+1 2+1 \n 1+2 2+2 \n 1=[1,2] \n 2=[2,1]", ["G0"; 3]),
        ("failed 1+1 \n 1=[1]", ["G1a (aborted read)"; 3]),
        ("1+1 1+2 \n 1=[1]", ["G1b (intermediate read)"; 3]),
        ("1+1 2=[1] \n 2+1 1=[1]", ["G1c"; 3]),
        ("1+1 1=[1] \n 1+2 1=[2]", ["incompatible orders"; 3]),
        ("1+1 1=[]", [internal; 3]),
        ("1+1 \n 1=[1] 1=[]", [internal; 3]),
        ("1+1 \n 1=[] 1=[1]", ["read skew: 1", internal, internal]),
        ("1+1 2+1 \n 1=[] 2=[1] \n 2=[] 1=[1]", ["read skew: 2", "G-single", "G-single"]),
        ("1=[] 1+1 \n 1=[] 1+2 \n 1=[1,2]", ["lost update: 1", "G-single", "G-single"]),
        (
            "1+1 \n 1=[1] 2=[] \n 2+1 \n 2=[1] 1=[]",
            ["write skew: 2", "G-nonadjacent", "G-nonadjacent"],
        ),
        ("1=[] 2+1 \n 2=[] 1+1", ["write skew: 2", "write skew: 2", "G2-item"]),
    ] {
        let found = ["read-committed", "snapshot", "serializable"].map(|it| check(text, it));
        assert_eq!(found, expected, "{text}");
    }
}

#[test]
fn the_order_forbids_stale_reads_at_every_level() {
    for level in ["read-committed", "snapshot", "serializable"] {
        let by_order = |text| {
            ["none", "session", "real-time"].map(|order| check(text, &format!("{level}:{order}")))
        };
        assert_eq!(by_order("0..2 1+1 \n 2..3 1=[]"), ["none"; 3]);
        assert_eq!(by_order("0..1 1+1 \n 2..3 1=[]"), ["none", "none", "G-single-realtime"]);
        let own = "G-single-process";
        assert_eq!(by_order("p1 0..1 1+1 \n p1 2..3 1=[]"), ["none", own, own]);
    }
}

#[test]
fn real_time_per_key_permits_causal_reversals_but_no_stale_read() {
    let stale = "G-single-realtime";
    for (text, expected) in [
        ("0..1 1+1 \n 2..3 2+1 \n 1=[] 2=[1]", ["none", "causal reversal: 1", stale]),
        ("p1 0..1 1+1 \n p1 2..3 2+1 \n 1=[] 2=[1]", ["G-single-process"; 3]),
        ("0..1 1+1 \n 2..3 1=[]", ["none", stale, stale]),
        ("1+1 \n 0..1 1=[1] \n 2..3 1=[]", ["none", stale, stale]),
        ("0..1 1+1 \n 2..3 1+2 \n 1=[2,1]", ["none", "G0-realtime", "G0-realtime"]),
    ] {
        for level in ["snapshot", "serializable"] {
            let found =
                ["session", "per-key", "real-time"].map(|it| check(text, &format!("{level}:{it}")));
            assert_eq!(found, expected, "{level}: {text}");
        }
    }
    assert_eq!(check("0..1 1+1 \n 2..3 1=[]", "read-committed:per-key"), stale);
}

#[test]
fn write_skew_does_not_hide_a_stale_read() {
    assert_eq!(check("0..1 1=[] 2+1 \n 2..3 2=[] 1+1", "snapshot:real-time"), "G-single-realtime");
}

#[test]
fn a_lost_update_of_a_register_is_not_taken_for_write_skew() {
    let check = |written| {
        let steps = [[Read(1, Some(0)), Write(written, 1)], [Read(written, Some(0)), Write(1, 2)]];
        let history = sequential(steps.map(|steps| (Status::Ok, steps.to_vec())));
        summary(check_registers(&history, promise("snapshot")).expect("unique values"))
    };
    assert_eq!([check(1), check(2)], ["G-single", "write skew: 2"]);
}

#[test]
fn a_promise_has_several_spellings() {
    assert_eq!(promise("strict").to_string(), "serializable:real-time");
    assert_eq!(promise("repeatable-read").to_string(), "snapshot:none");
    for wrong in ["", "snapshot:", "strict:session", "real-time"] {
        assert!(wrong.parse::<Promise>().is_err(), "{wrong}");
    }
}
