//! What terminals send, seen by a session that records it.

use std::collections::BTreeSet;

use futures::executor::block_on;

use super::*;
use crate::client::{Client, Reply};
use crate::fake::Clock;

/// Records statements, and answers those of New-Order from tables with two items.
#[derive(Debug, Default)]
pub(super) struct Recorder {
    pub log: Vec<(String, Vec<String>)>,
}

/// A part of a statement, and the rows that answer it.
const ANSWERS: [(&str, &[&str]); 7] = [
    ("FROM customer", &["ABLE|GC|0.2500"]),
    ("FROM item", &["1|3.50|nut|anORIGINALone", "2|10.00|bolt|plain"]),
    ("UPDATE stock", &["50|info|ORIGINALtoo"]),
    ("UPDATE district", &["31|0.0500"]),
    ("FROM warehouse", &["0.1000"]),
    ("INTO orders", &["today"]),
    ("CALL", &["output"]),
];

impl Recorder {
    pub fn statements(&self) -> Vec<&str> {
        self.log.iter().map(|(sql, _)| sql.as_str()).collect()
    }
}

#[async_trait]
impl Client for Recorder {
    async fn execute(&mut self, sql: &str) -> Result<Reply, ClientError> {
        self.run(sql, &[]).await
    }
}

#[async_trait]
impl Terminal for Recorder {
    async fn run(&mut self, sql: &str, values: &[String]) -> Result<Reply, ClientError> {
        self.log.push((sql.to_owned(), values.to_vec()));
        let rows =
            ANSWERS.iter().filter(|(part, _)| sql.contains(part)).flat_map(|(_, rows)| *rows);
        let rows = rows.map(|row| row.split('|').map(|field| Some(field.to_owned())).collect());
        Ok(Reply { rows: rows.collect(), tag: String::new() })
    }

    async fn copy(&mut self, sql: &str, rows: String) -> Result<u64, ClientError> {
        let rows: Vec<_> = rows.lines().map(str::to_owned).collect();
        let count = rows.len() as u64;
        self.log.push((sql.to_owned(), rows));
        Ok(count)
    }
}

fn tpcc(terminals: u64, waits: bool) -> Tpcc {
    Tpcc {
        warehouses: 2,
        sizes: Sizes::scaled(0.01),
        waits,
        terminals,
        remote: 0.01,
        regions: 2,
        interleaved: true,
        queue: Queue::default(),
        procedures: true,
    }
}

/// The next jobs of one type at a seat.
fn jobs<'a>(
    tpcc: &'a Tpcc,
    seat: Seat,
    kind: usize,
    clock: &'a Clock,
) -> impl Iterator<Item = Job> {
    std::iter::from_fn(move || tpcc.draw(&seat, clock)).filter(move |job| job.kind == kind)
}

fn sent(job: &Job) -> Recorder {
    let mut recorder = Recorder::default();
    assert_eq!(block_on(job.task.attempt(&mut recorder)), Ok(Ended::Committed));
    recorder
}

#[test]
fn one_terminal_takes_payments_at_all_districts() {
    let (tpcc, clock) = (tpcc(1, false), Clock::default());
    let payments = jobs(&tpcc, tpcc.seats()[0], PAYMENT, &clock).take(1_000);
    let payments: Vec<_> = payments.map(|job| sent(&job).log.remove(0).1).collect();
    let districts: BTreeSet<_> = payments.iter().map(|values| &values[1]).collect();
    assert_eq!(districts.len(), 10);
    let (home, remote): (Vec<_>, Vec<_>) = payments.iter().partition(|values| values[2] == "1");
    assert!((120..180).contains(&remote.len()), "{}", remote.len());
    assert!(home.iter().all(|values| values[1] == values[3]));
}

#[test]
fn only_read_only_procedures_run_in_a_transaction_block() {
    let (tpcc, clock) = (tpcc(1, false), Clock::default());
    for (kind, name) in tpcc.kinds().iter().enumerate() {
        let sent = sent(&jobs(&tpcc, tpcc.seats()[0], kind, &clock).next().expect("a job"));
        let starts = sent.statements().into_iter().filter_map(|sql| sql.split('(').next());
        let call = format!("CALL tpcc_{}", name.replace(' ', "_"));
        let expected = match *name {
            "order status" | "stock level" => vec!["BEGIN READ ONLY", &call, "COMMIT"],
            _ => vec![&*call],
        };
        assert_eq!(starts.collect::<Vec<_>>(), expected);
    }
}

#[test]
fn any_number_of_terminals_has_its_warehouse_and_district() {
    let (tpcc, clock) = (tpcc(13, false), Clock::default());
    let seats = tpcc.seats();
    assert_eq!(seats.len(), 26);
    for (seat, region, home) in [(9, 0, ["1", "10"]), (12, 0, ["1", "3"]), (13, 1, ["2", "1"])] {
        let job = jobs(&tpcc, seats[seat], STOCK_LEVEL, &clock).next().expect("a job");
        assert_eq!(seats[seat].region, region);
        assert_eq!(sent(&job).log[1].1[..2], home);
    }
}

#[test]
fn a_queued_delivery_calls_the_procedure_once_it_is_keyed() {
    let (tpcc, clock) = (tpcc(TERMINALS, true), Clock::default());
    let seats = tpcc.seats();
    let entered = jobs(&tpcc, seats[0], DELIVERY, &clock).next().expect("a job");
    assert!(sent(&entered).log.is_empty());
    let deliver = |warehouse: usize| tpcc.draw(&seats[19 + warehouse], &clock);
    assert!(deliver(1).is_none(), "it is still being keyed");
    block_on(clock.sleep(entered.asks));
    assert!(deliver(2).is_none(), "it is for another warehouse");
    let delivery = deliver(1).expect("it is queued");
    assert_eq!((delivery.kind, delivery.asked), (DEFERRED_DELIVERY, Some(clock.now())));
    assert_eq!(sent(&delivery).statements(), ["CALL tpcc_delivery($1, $2, NULL)"]);
    assert!(deliver(1).is_none(), "there was only one");
}

#[test]
fn deliveries_leave_the_queue_in_the_order_of_their_times() {
    let (queue, seconds) = (Queue::default(), Duration::from_secs);
    for queued in [30, 2] {
        queue.add(1, seconds(queued), Delivery::draw(1, &mut Chance(1)));
    }
    let take = |now| queue.take(1, seconds(now)).map(|(queued, _)| queued.as_secs());
    assert_eq!([take(5), take(5), take(30)], [Some(2), None, Some(30)]);
}

#[test]
fn item_is_global_on_meridian_and_loaded_in_one_transaction() {
    let tpcc = Tpcc { sizes: Sizes::scaled(0.25), ..tpcc(1, false) };
    let global = |tpcc: &Tpcc| {
        let global = tpcc.schema().into_iter().filter(|sql| sql.contains("locality = 'global'"));
        global.map(|sql| sql[..17].to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(global(&tpcc), ["CREATE TABLE item"]);
    let mut recorder = Recorder::default();
    block_on(tpcc.load(0, &mut recorder)).expect("it loads");
    assert_eq!((recorder.log.len(), recorder.log[0].1.len()), (1, 25_000));
    assert_eq!(global(&Tpcc { interleaved: false, ..tpcc }), [""; 0]);
}
