//! Small histories, each wrong in one way: those of Elle's paper, and of its own tests.

use super::{Level, history, judge, kinds};
use crate::checkers::{Ambiguous, list_append};

/// What is wrong with them, given the weakest level that forbids it; and that nothing is below
/// that.
fn expect(level: Level, kind: &str, text: &str) {
    assert_eq!(kinds(text, level), kind, "{text}");
    for weaker in [Level::Serializable, Level::StrongSession] {
        assert!(weaker >= level || kinds(text, weaker).is_empty(), "{weaker:?}: {text}");
    }
}

#[test]
fn the_databases_in_elles_paper_are_caught() {
    // Section 7: TiDB's retries, ...
    let tidb = "34=[2,1] 36+5 34+4 \n 34+5 \n 34=[2,1,5,4] \n 34+2 34+1";
    expect(Level::Serializable, "G-single", tidb);
    // ... YugaByte's elections, ...
    let yugabyte = "3+837 4=[877,883] \n 4+885 3=[833,836] \n 4+877 3+833 \n 4+883 3+836";
    expect(Level::Serializable, "G2-item", yugabyte);
    // ... FaunaDB's indexes, and Dgraph's shards on the move, with lists for registers.
    expect(Level::Serializable, "internal inconsistency", "0+6 0=[]");
    expect(Level::Serializable, "internal inconsistency", "10+1 \n 10+2 10=[1]");
    let shards = "2432=[10] 2434=[] \n 2434+10 \n 2432+10 2434=[10]";
    expect(Level::Serializable, "G-single", shards);
    let late = "0..1 541=[] 540+2 \n 4..5 540=[] 544+1";
    expect(Level::StrictSerializable, "G-single-realtime", late);
}

#[test]
fn the_cycle_of_figure_2_is_explained() {
    let text = "
        0..9 253+1 253+3 253+4 255+2 255+3 255+4 255+5 256+1 256+2
        10..11 255+8 253=[1,3,4]
        12..20 256+4 255=[2,3,4,5,8] 256=[1,2,4] 253=[1,3,4]
        13..21 250+10 253=[1,3,4] 255=[2,3,4,5] 256+3";
    let anomalies = judge(&history(text), Level::StrictSerializable);
    assert_eq!(anomalies.len(), 1);
    assert_eq!(anomalies[0].transactions, [3, 1, 2]);
    let expected = "
G-single:
  T1: append 10 to 250, read 253 = [1 3 4], read 255 = [2 3 4 5], append 3 to 256
      line 4, process 1003, 13.000000 s to 21.000000 s
  T2: append 8 to 255, read 253 = [1 3 4]
      line 2, process 1001, 10.000000 s to 11.000000 s
  T3: append 4 to 256, read 255 = [2 3 4 5 8], read 256 = [1 2 4], read 253 = [1 3 4]
      line 3, process 1002, 12.000000 s to 20.000000 s
  T1 is before T2: T1 read 255 before T2 appended 8 to it
  T2 is before T3: T2 appended 8 to 255, which T3 read
  T3 is before T1: T3 appended 4 to 256 before T1 appended 3";
    assert_eq!(anomalies[0].to_string(), expected.trim());
}

#[test]
fn cycles_are_called_by_their_worst_edges() {
    for (kind, text) in [
        ("G1c", "1+1 2=[1] \n 1+2 2+1 \n 1=[1,2]"),
        ("G-single", "1+1 2+1 \n 1+2 2=[] \n 1=[1,2]"),
        ("G-nonadjacent", "1+1 \n 1=[1] 2=[] \n 2+1 \n 2=[1] 1=[]"),
        ("G2-item", "1=[] 2+1 \n 2=[] 1+1"),
        // A lost update: neither has seen the other's.
        ("G2-item", "1+7 \n 1=[7] 1+1 \n 1=[7] 1+2"),
        // Three read-write edges, of which two meet: snapshot isolation allows it.
        ("G2-item", "5=[1] 1=[] \n 1+1 2=[] \n 2+1 3+1 \n 3=[1] 4=[] \n 4+1 5+1"),
    ] {
        expect(Level::Serializable, kind, text);
    }
    // A cycle of writes shows in lists that are read more than once or in parts only.
    expect(Level::Serializable, "G0", "1+1 2+1 \n 1+2 2+2 \n 1=[1,2] \n 2=[2,1]");
    expect(Level::Serializable, "G0", "1+1 1+3 \n 1+2 \n 1=[1,2,3]");
}

#[test]
fn some_reads_are_wrong_by_themselves() {
    for (kind, text) in [
        ("garbage read", "1=[4]"),
        ("duplicate elements", "1+1 \n 1+2 1=[1,2] \n 1=[1,2,1]"),
        ("G1a (aborted read)", "failed 1+1 \n 1=[1]"),
        ("internal inconsistency", "1+1 \n 1=[] 1=[1]"),
        ("internal inconsistency", "1+1 1+2 \n 1=[1,2] 1+3 1=[1,2]"),
        ("internal inconsistency", "1=[1] 1+1"),
    ] {
        let found = kinds(text, Level::Serializable);
        assert!(found.starts_with(kind), "{text}: {found}");
    }
    let halfway = "1+1 1+2 \n 1=[1]";
    assert_eq!(kinds(halfway, Level::Serializable), "G1b (intermediate read), G-single");
    let orders = "1+1 \n 1+2 \n 1+3 \n 1=[1,3] \n 1=[1,2]";
    assert!(kinds(orders, Level::Serializable).starts_with("incompatible orders"));
}

#[test]
fn sessions_and_real_time_forbid_more() {
    let stale = "1+1 \n 1+2 \n 1=[1] \n 1=[1,2]";
    assert_eq!(kinds(stale, Level::StrictSerializable), "");
    let in_a_session = "1+1 \n p1 2..3 1+2 \n p1 4..5 1=[1] \n 1=[1,2]";
    expect(Level::StrongSession, "G-single-process", in_a_session);
    let in_time = "1+1 \n 2..3 1+2 \n 4..5 1=[1] \n 1=[1,2]";
    expect(Level::StrictSerializable, "G-single-realtime", in_time);
    // At the same moment, either may have been first.
    assert_eq!(kinds("1+1 \n 2..4 1+2 \n 4..5 1=[1] \n 1=[1,2]", Level::StrictSerializable), "");
    let between = "1=[] 3=[1] \n p1 0..1 1+1 \n p1 2..3 3=[] \n 3+1";
    expect(Level::StrongSession, "G-nonadjacent-process", between);
    let circle = "1=[1] 2+1 \n p2 0..1 2=[1] \n p2 2..3 1+1";
    expect(Level::StrongSession, "G1c-process", circle);
    // Time leads from the third to the first only by way of the second.
    let chain = "5..6 1=[] \n 3..4 2+1 \n 1..2 1+1";
    expect(Level::StrictSerializable, "G-single-realtime", chain);
}

#[test]
fn what_was_acknowledged_is_there_or_comes_later() {
    expect(Level::StrictSerializable, "G-single-realtime", "0..1 1+1 \n 2..3 1=[]");
    assert_eq!(kinds("0..3 1+1 \n 2..4 1=[]", Level::StrictSerializable), "");
    // In one transaction, one append was lost.
    expect(Level::Serializable, "G-single", "1+1 2+1 \n 1=[1] 2=[]");
}

#[test]
fn what_is_unknown_may_have_happened_or_not() {
    let strict = Level::StrictSerializable;
    assert_eq!(kinds("0..1 unknown 1+1 \n 2..3 1=[]", strict), "");
    assert_eq!(kinds("0..1 unknown 1+1 \n 2..3 1=[1]", strict), "");
    // Late, after others had begun and ended.
    assert_eq!(kinds("0..1 unknown 1+1 \n 2..3 1=[] \n 4..5 1=[1]", strict), "");
    assert_eq!(kinds("0..1 unknown 1+1 \n 2..3 1=[1] \n 4..5 1=[]", strict), "G-single-realtime");
    // It has happened, and so has all of it: what it read, and what nobody has found.
    expect(Level::Serializable, "G2-item", "unknown 1=[] 2+1 \n 2=[] 1+1 \n 2=[1]");
    expect(Level::Serializable, "G-single", "unknown 1+1 2+1 \n 1=[1] 2=[]");
    assert_eq!(kinds("unknown 1=[] 2+1 \n 2=[] 1+1", strict), "");
    // Who is known to have committed shows that others have.
    let chain = "unknown 1+1 3+1 \n unknown 1=[1] 2+1 \n 2=[1] 3=[]";
    expect(Level::Serializable, "G-single", chain);
}

#[test]
fn what_cannot_be_told_apart_is_no_history() {
    let twice = history("1+1 \n 1+1");
    let error = Ambiguous { key: 1, element: 1 };
    assert_eq!(list_append(&twice, Level::Serializable), Err(error));
}
