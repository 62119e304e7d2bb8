//! The statements of the standard benchmarks are bound once, and then run as row plans.

use std::time::Duration;

use meridian_lab::Client;
use meridian_lab::benchmarks::tpcb::Tpcb;
use meridian_lab::benchmarks::tpcc::{Queue, Sizes, Tpcc};
use meridian_lab::benchmarks::{Benchmark, Crowd};
use meridian_server_harness::clients::NodeTime;
use meridian_tests::virtual_cluster::{session, start};
use meridian_truetime::{CostModel, World};

/// Runs each kind of transaction at least twice, and asserts that DataFusion runs no part of them.
fn runs_as_row_plans(benchmark: impl Benchmark + 'static) {
    World::run_virtual(3, CostModel::default(), |world| async move {
        let cluster = start(world, "local", Duration::ZERO).await;
        let (mut client, time) = (session(&cluster, 1), NodeTime(cluster.env(1).unwrap()));
        for sql in benchmark.schema() {
            client.execute(&sql).await.unwrap();
        }
        for part in 0..benchmark.parts() {
            benchmark.load(part, &mut client).await.unwrap();
        }

        let (engine, mut runs) = (cluster.engine(1).unwrap(), vec![0; benchmark.kinds().len()]);
        let mut planned = Vec::new();
        for seat in benchmark.seats().iter().cycle().take(2_000) {
            let Some(job) = benchmark.draw(seat, &time).filter(|job| runs[job.kind] < 3) else {
                continue;
            };
            let before = engine.planning_counts();
            job.task.attempt(&mut client).await.unwrap();
            let after = engine.planning_counts();
            let counts = [
                after.physical_plans - before.physical_plans,
                after.batch_expressions - before.batch_expressions,
            ];
            planned.extend((counts != [0, 0]).then_some((benchmark.kinds()[job.kind], counts)));
            runs[job.kind] += 1;
        }
        assert!(runs.iter().all(|count| *count >= 2), "{runs:?}");
        assert_eq!(planned, []);
        cluster.shutdown().await;
    });
}

fn tpcc(procedures: bool) -> Tpcc {
    let (sizes, queue) = (Sizes { items: 100, customers: 10 }, Queue::default());
    Tpcc {
        warehouses: 1,
        sizes,
        waits: false,
        terminals: 1,
        remote: 0.0,
        regions: 1,
        interleaved: false,
        queue,
        procedures,
    }
}

#[test]
fn tpcc_statements_need_no_physical_plan() {
    runs_as_row_plans(tpcc(false));
}

#[test]
fn tpcc_procedures_need_no_physical_plan() {
    runs_as_row_plans(tpcc(true));
}

#[test]
fn pgbench_needs_no_physical_plan() {
    let crowd = Crowd { clients: 1, regions: vec![0], think: Duration::ZERO };
    runs_as_row_plans(Tpcb { branches: 1, accounts: 100, partitions: 1, crowd });
}
