use super::*;

#[test]
fn a_transaction_that_outlasts_the_window_counts_for_latency_but_not_throughput() {
    let slow_at_the_end =
        |_: &str, _, now| Answer::After(ms(if now < ms(11_000) { 1_000 } else { 7_000 }));
    let measured = Fixture::new(slow_at_the_end).closed();
    let latencies = measured.latencies(None, None);
    assert_eq!(latencies.count(), 20);
    assert_eq!(latencies.quantile(1.0).map(|most| (most + ms(1)).as_secs()), Some(7));
    // Each client's first completion in the window was started during the warm-up.
    assert_eq!(measured.completed(None, None), 20);
    assert_eq!(total(&measured, |done| done.unfinished), 0);
    assert_eq!((measured.offered, measured.is_saturated()), (None, false));
}

#[test]
fn the_run_ends_at_the_deadline_if_the_server_stops_answering() {
    let fixture =
        Fixture::new(
            |_, _, now| if now < ms(5_000) { Answer::After(ms(1_000)) } else { Answer::Never },
        );
    let measured = fixture.closed();
    assert_eq!(fixture.time.now(), ms(22_000));
    assert_eq!(measured.latencies(None, None).count(), 6);
    assert_eq!(total(&measured, |done| done.unfinished), 2);
}

#[test]
fn retries_continue_after_the_window_closes() {
    let conflicts = |until| {
        let measured = Fixture::new(move |_, _, now| match (ms(11_000)..until).contains(&now) {
            true => Answer::Error("40001"),
            false => Answer::After(ms(1_000)),
        })
        .closed();
        assert!(measured.failed() > 20 && measured.retries >= measured.failed() - 2);
        (measured.latencies(None, None).count(), total(&measured, |done| done.unfinished))
    };
    assert_eq!(conflicts(ms(15_000)), (20, 0));
    assert_eq!(conflicts(Duration::MAX), (18, 2));
}

#[test]
fn failures_are_counted_by_type_and_region() {
    for (sqlstate, reconnects) in [("23505", false), ("08006", true)] {
        let fixture = Fixture::new(move |sql, _, _| match sql {
            "write" => Answer::Error(sqlstate),
            _ => Answer::After(ms(100)),
        });
        let measured = fixture.closed();
        assert_eq!(measured.done.len(), 4);
        for done in &measured.done {
            assert_eq!(
                (done.failed > 0, done.latencies.count() > 0),
                (done.kind == 0, done.kind == 1)
            );
        }
        assert_eq!(total(&measured, |done| done.failed), measured.failed());
        let counted = total(&measured, |done| done.failed + done.latencies.count());
        assert_eq!((counted, measured.retries), (fixture.drawn_in_window(), 0));
        assert_eq!(fixture.sessions.load(Ordering::Relaxed) > 2, reconnects);
    }
}

#[test]
fn each_commit_report_counts_once_and_adds_no_latency() {
    for (numbered, server_retries) in [(true, 2), (false, 0)] {
        let measured = Fixture { numbered, show: ms(50), ..Fixture::taking(ms(10)) }.closed();
        assert_eq!(measured.latencies(None, None).quantile(1.0), Some(ms(10)));
        for done in &measured.done {
            let commits = if done.kind == 0 { done.latencies.count() } else { 0 };
            assert_eq!((done.commits, done.retries), (commits, server_retries * commits));
            let expected = (done.kind == 0).then_some([10.0, 30.0][done.region]);
            assert_eq!(done.phases.map(|phases| phases.prepare_ms), expected);
        }
        assert_eq!(measured.retries, server_retries * measured.latencies(Some(0), None).count());
        assert!(measured.phases.is_some_and(|phases| (18.0..22.0).contains(&phases.prepare_ms)));
    }
}

#[test]
fn client_and_server_retries_add_up() {
    let measured = Fixture::new(|_, number, _| match number % 2 {
        1 => Answer::Error("40001"),
        _ => Answer::After(ms(100)),
    })
    .closed();
    assert_eq!(measured.done.len(), 4);
    for done in &measured.done {
        assert_eq!(done.retries, [3, 1][done.kind] * done.latencies.count());
    }
    assert!(measured.records.iter().all(|record| record.attempts == 2));
}

#[test]
fn think_time_ends_with_the_window() {
    let fixture = Fixture { think: ms(3_600_000), ..Fixture::taking(ms(1)) };
    fixture.closed();
    assert_eq!(fixture.time.now(), WINDOW.until);
}

#[test]
fn results_without_the_newer_fields_can_be_read() {
    let json = r#"{"window": {"secs": 2, "nanos": 0}, "failures": {}, "retries": 0, "seconds": [],
        "done": [{"kind": 0, "region": 0, "latencies": [[1000, 8]], "rolled_back": 0}]}"#;
    let measured: Measured = serde_json::from_str(json).expect("valid");
    assert!((measured.throughput(None, None) - 4.0).abs() < 1e-9);
    assert!((measured.rate(&measured.latencies(None, None)) - 4.0).abs() < 1e-9);
}
