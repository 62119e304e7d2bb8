//! Transactions, their variables, retries and the trial run.

use std::time::Duration;

use futures::executor::block_on;

use super::{Recorder, SEAT, build, failure, rows, script, sent, source, transact};
use crate::benchmarks::{Benchmark, Ended, Seat};
use crate::client::{Environment, Outcome};
use crate::fake::Clock;

#[test]
fn exactly_one_branch_runs() {
    let text = "\\if :n = 1\nSELECT 1;\n\\elif :n < 4\n\\if :n % 2\nSELECT 3;\n\\else\nSELECT 2;\n\
        \\endif\n\\elif 1 / (:n - 1) = 0 AND :n = 4\nSELECT 4;\n\\else\nSELECT 5;\n\\endif\nSELECT 0;";
    for n in 1..=5 {
        assert_eq!(sent(text, &[&format!("n={n}")]), [format!("SELECT {n}"), "SELECT 0".into()]);
    }
}

#[test]
fn sleep_takes_the_environments_time() {
    let text = "\\set n 2.9\n\\sleep :n\n\\sleep 30ms\n\\SLEEP 4 US\n\\set n -1\n\\sleep :n ms";
    let (scripts, clock) = (script(text, &[]).expect("valid"), Clock::default());
    let task = scripts.draw(&SEAT, &clock).expect("a job").task;
    block_on(task.attempt_in(&mut Recorder::default(), &clock)).expect("it runs");
    assert_eq!(clock.now(), Duration::from_micros(2_030_004));
    let error = block_on(task.attempt(&mut Recorder::default())).expect_err("no environment");
    assert_eq!(error.sqlstate, "0A000");
}

#[test]
fn gset_stores_the_only_row_of_the_last_statement() {
    let text = "SELECT 0 \\; SELECT a, b, c FROM t \\gset p_\n\\set d :p_a + 1\n\
        SELECT :d, :'p_b', :p_c, :'p_c'";
    let scripts = script(text, &[]).expect("valid");
    let mut terminal = Recorder::answering([Ok(rows(&[&["41", "x'y", "\\N"]]))]);
    transact(&scripts, &mut terminal).expect("it runs");
    assert_eq!(terminal.sent, ["SELECT 0; SELECT a, b, c FROM t", "SELECT 42, 'x''y', NULL, NULL"]);

    let error = transact(&scripts, &mut Recorder::default()).expect_err("no row");
    assert_eq!(error.to_string(), "s.pgbench:1: \\gset expected one row, but got 0 (21000)");
}

#[test]
fn aset_stores_the_last_row_of_each_statement_in_one_transaction() {
    let text = "SELECT a FROM t \\; SELECT b FROM u \\aset\nSELECT :a, :b";
    let mut terminal = Recorder::answering([Ok(rows(&[])), Ok(rows(&[&["1"], &["2"]]))]);
    transact(&script(text, &["b=0"]).expect("valid"), &mut terminal).expect("it runs");
    let expected = ["BEGIN", "SELECT a FROM t", "SELECT b FROM u", "COMMIT", "SELECT 2, 0"];
    assert_eq!(terminal.sent, expected);

    let text = "BEGIN \\; SELECT a FROM t \\; COMMIT \\aset";
    assert_eq!(sent(text, &[]), ["BEGIN", "SELECT a FROM t", "COMMIT"]);
}

#[test]
fn the_last_statement_decides_how_a_script_ended() {
    for (text, expected) in [
        ("start transaction; SELECT 1; END;", Ended::Committed),
        ("BEGIN; SELECT 1; /* no */ ROLLBACK WORK;\n\\set a 1", Ended::RolledBack),
        ("BEGIN \\; ABORT AND NO CHAIN;", Ended::RolledBack),
        ("BEGIN; SAVEPOINT s; ROLLBACK TO SAVEPOINT s; COMMIT;", Ended::Committed),
        ("BEGIN; ROLLBACK; SELECT 1;", Ended::Committed),
    ] {
        let ended = transact(&script(text, &[]).expect(text), &mut Recorder::default());
        assert_eq!(ended, Ok(expected), "{text}");
    }
}

#[test]
fn errors_at_run_time_name_their_line() {
    for (text, expected) in [
        ("SELECT 1;\n\\set a 1 / (:scale - 1)", "s.pgbench:2: division by zero (22000)"),
        ("\\set a :region", "s.pgbench:1: variable \"region\" is \"St. John's\", which is not"),
        ("\\set a :a + 1", "s.pgbench:1: variable \"a\" is not defined"),
        ("\nBEGIN;\n\\if false\nCOMMIT;\n\\endif", "s.pgbench:2: the transaction block"),
    ] {
        let ended = transact(&script(text, &[]).expect(text), &mut Recorder::default());
        let error = ended.expect_err(text);
        assert!(error.to_string().starts_with(expected), "{error}");
        assert_eq!(error.outcome, Outcome::Failed);
    }
}

#[test]
fn a_retry_repeats_the_variables_and_the_random_values() {
    let text = "\\set n :n + 1\nSELECT :n;\n\\set m :m + 1\n\\set r random(1, 1000000000)\n\
        SELECT :m, :r;";
    let (scripts, clock) = (script(text, &["n=0", "m=0"]).expect("valid"), Clock::default());
    let mut terminal = Recorder::answering([Ok(rows(&[])), failure("40001")]);
    let task = scripts.draw(&SEAT, &clock).expect("a job").task;
    let error = block_on(task.attempt(&mut terminal)).expect_err("a conflict");
    assert_eq!((error.outcome, error.message.as_str()), (Outcome::Retry, "s.pgbench:5: it failed"));
    block_on(task.attempt(&mut terminal)).expect("the retry succeeds");
    assert_eq!(terminal.sent[..2], terminal.sent[2..]);

    for (seat, count) in [(SEAT, 2), (Seat { number: 2, ..SEAT }, 1)] {
        let (task, mut next) =
            (scripts.draw(&seat, &clock).expect("a job").task, Recorder::default());
        block_on(task.attempt(&mut next)).expect("it runs");
        assert_eq!(next.sent[0], format!("SELECT {count}"));
        let (m, r) = next.sent[1].split_once(',').expect("two values");
        assert_eq!(m, format!("SELECT {count}"));
        assert!(!terminal.sent[1].ends_with(r), "a new transaction draws new values");
    }
}

#[test]
fn overlapping_transactions_of_a_client_do_not_repeat_a_counter() {
    let scripts = script("\\set n :n + 1\nSELECT :n;", &["n=0"]).expect("valid");
    let clock = Clock::default();
    let tasks = [(); 3].map(|()| scripts.draw(&SEAT, &clock).expect("a job").task);
    let mut terminal = Recorder::answering([failure("40001")]);
    let succeeded = [0, 1, 0, 2].map(|at| block_on(tasks[at].attempt(&mut terminal)).is_ok());
    assert_eq!(succeeded, [false, true, true, true]);
    assert_eq!(terminal.sent, ["SELECT 1", "SELECT 2", "SELECT 1", "SELECT 3"]);
}

#[test]
fn scripts_are_named_by_their_files_and_drawn_by_weight() {
    let files = [("a/pay.sql", 3), ("off.sql", 0), ("b/pay.pgbench", 1)];
    let scripts = files.map(|(file, weight)| (source(file, "SELECT 1"), weight));
    let (scripts, clock) = (build(None, scripts.into(), &[]).expect("valid"), Clock::default());
    assert_eq!(scripts.kinds(), ["pay", "off", "pay-2"]);
    let mut counts = [0; 3];
    for _ in 0..4_000 {
        counts[scripts.draw(&SEAT, &clock).expect("a job").kind] += 1;
    }
    assert!((2_900..3_100).contains(&counts[0]) && counts[1] == 0, "{counts:?}");
}

#[test]
fn the_trial_reports_mistakes_but_not_errors_that_depend_on_data() {
    let scripts = script("\\set n :n + 1\n\\sleep 5\nSELECT :n;", &["n=0"]).expect("valid");
    let mut terminal = Recorder::answering([failure("23505")]);
    assert_eq!(block_on(scripts.try_each(&mut terminal)), Ok(()));
    assert_eq!(terminal.sent, ["SELECT 1", "ROLLBACK", "SELECT 1"]);
    for sqlstate in ["42P01", "0A000", "3F000"] {
        let tried = block_on(scripts.try_each(&mut Recorder::answering([failure(sqlstate)])));
        let error = tried.expect_err(sqlstate);
        assert_eq!(error.to_string(), format!("s.pgbench:3: it failed ({sqlstate})"));
    }
    for (text, expected) in [
        ("SELECT a FROM t \\gset", "s.pgbench:1: \\gset expected one row, but got 0"),
        ("\\if :region_id = 1\n\\set a 1 / 0\n\\endif", "s.pgbench:2: division by zero"),
    ] {
        let tried = block_on(script(text, &[]).expect(text).try_each(&mut Recorder::default()));
        assert_eq!(tried.expect_err(text).message, expected);
    }
}
