use super::*;
use crate::benchmarks::open_loop::MAX_QUEUED;
use crate::benchmarks::statistics::float;

fn flaky(_: &str, number: u64, _: Duration) -> Answer {
    if number.is_multiple_of(3) {
        Answer::Error("40001")
    } else {
        Answer::After(ms(number % 7 * 20))
    }
}

#[test]
fn arrivals_are_poisson_and_spread_over_the_seats() {
    let fixture = Fixture { think: ms(60_000), ..Fixture::taking(ms(10)) };
    let measured = fixture.open(500.0, 100);
    let count = measured.latencies(None, None).count();
    assert!((4_800..5_200).contains(&count), "{count}");
    assert_eq!((count, measured.offered), (fixture.drawn_in_window(), Some(float(count) / 10.0)));
    assert!(measured.latencies(None, Some(0)).count().abs_diff(count / 2) < 120);
    assert_eq!(measured.latencies(None, None).quantile(1.0), Some(ms(10)));
    // Of exponential gaps, 1/e = 36.8% are longer than the mean.
    let drawn = fixture.drawn();
    let long = drawn.windows(2).filter(|pair| pair[1].0 - pair[0].0 > ms(2)).count();
    assert!((350..387).contains(&(1_000 * long / drawn.len())), "{long}");
    assert!(fixture.sessions.load(Ordering::Relaxed) < 30, "sessions are reused");
}

#[test]
fn the_arrivals_depend_only_on_the_seed() {
    let drawn = |fixture: Fixture, sessions| {
        fixture.open(100.0, sessions);
        fixture.drawn()
    };
    let expected = drawn(Fixture::taking(ms(1)), 100);
    assert_eq!(drawn(Fixture::new(flaky), 1), expected);
    assert_eq!(drawn(Fixture::new(|_, _, _| Answer::Never), 5), expected);
    let reseeded = Fixture { time: Arc::new(VirtualTime::new(2)), ..Fixture::taking(ms(1)) };
    assert_ne!(drawn(reseeded, 100), expected);
    assert_eq!(Fixture::new(flaky).open(100.0, 4), Fixture::new(flaky).open(100.0, 4));
}

#[test]
fn a_late_timer_adds_latency_and_shifts_no_arrival() {
    let time = VirtualTime::new(1).with_tick(1_000_000_000);

    let late = Fixture { time: Arc::new(time), ..Fixture::taking(Duration::ZERO) };
    let punctual = Fixture::taking(Duration::ZERO);
    let mean = late.open(400.0, 1_000).latencies(None, None).mean().expect("samples");
    punctual.open(400.0, 1_000);
    assert_eq!(late.drawn(), punctual.drawn());
    assert!((ms(480)..ms(520)).contains(&mean), "{mean:?}");
}

#[test]
fn overload_shows_as_latency_and_not_as_throughput() {
    // Four sessions serve 40 per second.
    let fixture = Fixture::taking(ms(100));
    let measured = fixture.open(60.0, 2);
    let latencies = measured.latencies(None, None);
    assert_eq!(fixture.sessions.load(Ordering::Relaxed), 4);
    assert_eq!(latencies.count(), fixture.drawn_in_window());
    assert_eq!(measured.completed(None, None), 400);
    assert!((measured.throughput(None, Some(1)) - 20.0).abs() < 1e-9);
    assert!((measured.rate(&latencies) - 40.0).abs() < 1e-9);
    assert!(latencies.quantile(0.99) > Some(ms(4_000)));
    assert!(measured.is_saturated());
}

#[test]
fn a_silent_server_leaves_all_unfinished_in_bounded_memory() {
    let fixture = Fixture::new(|_, _, _| Answer::Never);
    let measured = fixture.open(10_000.0, 3);
    assert_eq!(fixture.time.now(), WINDOW.deadline());
    assert_eq!(total(&measured, |done| done.unfinished), fixture.drawn_in_window());
    // The queues, the running jobs and the one being drawn.
    assert_eq!(fixture.most_jobs.load(Ordering::Relaxed), 2 * (MAX_QUEUED as u64 + 3) + 1);
    assert!(measured.is_saturated());
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn saturation_is_told_from_noise_and_from_long_latency() {
    let saturated = |rate, latency, sessions| {
        let is_saturated = |seed: &u64| {
            let time = Arc::new(VirtualTime::new(*seed << 32));
            Fixture { time, ..Fixture::taking(ms(latency)) }.open(rate, sessions).is_saturated()
        };
        (1..=10).filter(is_saturated).count()
    };
    assert_eq!(saturated(1.0, 1_000, 100), 0, "few arrivals");
    assert_eq!(saturated(32.0, 100, 2), 0, "80% of the capacity");
    assert_eq!(saturated(30.0, 5_000, 1_000), 0, "latency longer than the warm-up");
    assert_eq!(saturated(130.0, 20, 1), 10, "130% of the capacity");
}

#[test]
fn errors_are_not_saturation() {
    let fixture = Fixture::new(|_, _, _| Answer::Error("23505"));
    let measured = fixture.open(50.0, 2);
    assert_eq!(total(&measured, |done| done.failed), fixture.drawn_in_window());
    assert_eq!((measured.backlog, measured.is_saturated()), (Some([0; 3]), false));
}

#[test]
fn a_tiny_rate_gives_no_arrivals() {
    assert_eq!(Fixture::taking(ms(1)).open(1e-300, 1).offered, Some(0.0));
}
