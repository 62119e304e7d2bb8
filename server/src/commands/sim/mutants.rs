//! Faults in Meridian's own protocols ([`meridian_truetime::mutants`]) that simulations have to find.

use meridian_lab::checkers::Isolation::{self, ReadCommitted, Snapshot};
use meridian_server_harness::simulation::Kind;
use meridian_server_node::console::say;
use meridian_txn::LockPolicy;
use meridian_txn::Protocol::{
    self, Calvin, CommitWait, Hlc, Optimistic, Oracle, ParallelCommit, TwoPhase,
};

use super::campaign::{Task, run_all};
use super::{SimArgs, SimError, SimOptions};

/// A mutant.
struct Mutant {
    name: &'static str,
    /// What is wrong with it.
    what: &'static str,
    protocol: Protocol,
    /// Within so many seeds it has to be found.
    within: u64,
    /// With faults of that kind alone.
    kind: Option<Kind>,
    /// A bug that needs only contention is found sooner without faults.
    has_faults: bool,
    /// The only workload to run, if the others cannot find it.
    workload: Option<&'static str>,
    /// The clients' level, if the bug is in a weak one.
    level: Option<Isolation>,
    /// The lock policy, if the other one hides the bug or makes it rare.
    lock_policy: Option<LockPolicy>,
}

const fn mutant(name: &'static str, what: &'static str, protocol: Protocol, within: u64) -> Mutant {
    Mutant {
        name,
        what,
        protocol,
        within,
        kind: None,
        has_faults: true,
        workload: None,
        level: None,
        lock_policy: None,
    }
}

impl Mutant {
    const fn without_faults(self) -> Self {
        Self { has_faults: false, ..self }
    }

    const fn at(self, level: Isolation) -> Self {
        Self { level: Some(level), ..self }
    }

    const fn with_policy(self, policy: LockPolicy) -> Self {
        Self { lock_policy: Some(policy), ..self }
    }

    const fn under(self, kind: Kind) -> Self {
        Self { kind: Some(kind), ..self }
    }

    const fn with_workload(self, workload: &'static str) -> Self {
        Self { workload: Some(workload), ..self }
    }
}

const ALL: &[Mutant] = &[
    mutant(
        "no-commit-wait",
        "commits don't wait until their timestamp has passed",
        CommitWait,
        100,
    ),
    mutant(
        "visible-early",
        "a version is visible before its timestamp has passed",
        CommitWait,
        400,
    )
    .with_workload("timestamps")
    .without_faults(),
    mutant("read-locks-unconfirmed", "nobody asks whether read locks were lost", TwoPhase, 100)
        .with_policy(LockPolicy::WoundWait),
    mutant("vote-before-log", "a participant votes before its log has the vote", TwoPhase, 100),
    mutant("outcome-forgotten", "a coordinator forgets what its log says", TwoPhase, 100),
    mutant("no-range-locks", "locks on ranges keep nobody out", TwoPhase, 100),
    mutant("lease-ignored", "a new leader doesn't wait for the old one's lease", CommitWait, 100),
    mutant("read-raises-no-floor", "writes get timestamps that were read at", CommitWait, 100),
    mutant("closed-too-high", "timestamps are closed above pending writes", TwoPhase, 1_000),
    mutant("log-not-synced", "the Raft log isn't synced", TwoPhase, 100),
    mutant("applied-twice", "an entry of the log is applied twice", CommitWait, 100),
    mutant("done-twice", "a request that comes twice is carried out twice", CommitWait, 100),
    mutant("locks-survive-split", "a split leaves the lock table as it is", TwoPhase, 400)
        .under(Kind::Tablets),
    mutant("doubt-ignored", "readers don't wait for transactions in doubt", TwoPhase, 100),
    mutant("released-writes-hidden", "a commit is unlocked before it is shown", CommitWait, 100),
    mutant("links-not-recalled", "a new leader doesn't fetch its carried writes", CommitWait, 200)
        .under(Kind::Crashes)
        .with_workload("bank"),
    mutant("read-leases-ignored", "writes don't wait for read leases", CommitWait, 200)
        .with_workload("global"),
    mutant("read-lease-expired", "a replica reads after its lease has ended", CommitWait, 200)
        .with_workload("global"),
    mutant("leased-reads-unchecked", "a commit outlasts its read leases", CommitWait, 400)
        .with_workload("global"),
    mutant("savepoint-forgets-reads", "ROLLBACK TO forgets what was read", CommitWait, 100)
        .with_workload("savepoints"),
    mutant("catalog-unconfirmed", "a gateway trusts its cached catalog", CommitWait, 100)
        .with_workload("definitions"),
    mutant("catalog-leases-ignored", "a schema change revokes no leases", CommitWait, 100)
        .with_workload("definitions"),
    mutant("lookups-forgotten", "a statement forgets its transaction's lookups", Calvin, 100)
        .with_workload("constraints"),
    mutant("catalog-change-unchecked", "DDL commits without validation", CommitWait, 100)
        .with_workload("dependencies"),
    mutant(
        "chance-executed",
        "random() is let through where all nodes run a procedure",
        Calvin,
        200,
    ),
    mutant("locks-out-of-order", "inputs don't wait for those before them", Calvin, 100),
    mutant(
        "epoch-closed-by-time",
        "a sequencer that is silent is taken to have nothing",
        Calvin,
        100,
    ),
    mutant("absences-not-validated", "nobody asks whether what was missing is there", Calvin, 100),
    mutant("forgotten-is-aborted", "a forgotten outcome counts as an abort", CommitWait, 400)
        .under(Kind::Outages)
        .with_workload("lists"),
    mutant("purge-in-two-steps", "a log is purged by two writes, unrepaired", CommitWait, 400)
        .under(Kind::Disks),
    mutant("deadline-ignores-size", "an append gets a fixed time", CommitWait, 100)
        .under(Kind::Bulk),
    mutant("checksums-unverified", "pages are read without their checksums", CommitWait, 100)
        .under(Kind::Disks),
    mutant("failure-ignored", "a node whose disk has failed stays up", CommitWait, 100)
        .under(Kind::Disks),
    mutant("folder-history-ignored", "a node votes from an outdated folder", CommitWait, 100)
        .under(Kind::Crashes),
    mutant("clock-jumps-followed", "a clock is not compared with the monotonic one", Calvin, 100)
        .under(Kind::Clocks),
    mutant("clocks-unchecked-at-start", "nodes work together before comparing clocks", Calvin, 100)
        .under(Kind::Clocks),
    mutant("stall-ignored", "a node whose disk stalls keeps leading", CommitWait, 100)
        .under(Kind::Pauses),
    mutant("page-cache-trusted", "cached pages are read after a failed sync", CommitWait, 100)
        .under(Kind::Disks),
    mutant(
        "removal-forgets-floor",
        "a replica that returns votes with an empty log",
        CommitWait,
        100,
    )
    .under(Kind::Tablets),
    mutant(
        "closed-replica-applies",
        "a replica applies entries after it was removed",
        CommitWait,
        300,
    )
    .under(Kind::Tablets),
    mutant("opening-canceled", "a canceled request leaves a replica half opened", CommitWait, 200)
        .with_workload("tables")
        .under(Kind::Pauses),
    mutant("no-recheck", "a row that has changed is not computed again", CommitWait, 100)
        .at(ReadCommitted)
        .with_workload("moves")
        .without_faults(),
    mutant("write-from-stale-row", "a write starts from the snapshot's row", CommitWait, 100)
        .at(ReadCommitted)
        .with_workload("moves")
        .without_faults(),
    mutant("statement-snapshot-reused", "all statements read the first snapshot", CommitWait, 100)
        .at(ReadCommitted)
        .with_workload("locks")
        .without_faults(),
    mutant("no-first-updater-check", "the second writer of a row commits too", CommitWait, 100)
        .at(Snapshot)
        .with_workload("columns")
        .without_faults(),
    mutant("foreign-key-at-snapshot", "a parent's DELETE misses new children", CommitWait, 100)
        .at(ReadCommitted)
        .with_workload("references")
        .without_faults(),
    mutant("deadlock-undetected", "no node searches for deadlocks", CommitWait, 100)
        .at(ReadCommitted)
        .with_policy(LockPolicy::Wait)
        .with_workload("locks")
        .without_faults(),
    mutant("filter-column-not-locked", "a read locks only what it returns", CommitWait, 100)
        .with_workload("columns")
        .without_faults(),
    mutant("generated-column-not-written", "a write omits generated columns", CommitWait, 100)
        .with_workload("columns")
        .without_faults(),
    mutant("no-read-validation", "a commit ignores changes of what it has read", Optimistic, 100)
        .with_workload("lists")
        .without_faults(),
    mutant("no-write-validation", "a commit ignores changes of what it writes", Optimistic, 100)
        .at(Snapshot)
        .with_workload("counters")
        .without_faults(),
    mutant("validate-keys-only", "ranges are not validated", Optimistic, 100)
        .with_workload("write-skew")
        .without_faults(),
    mutant("unlock-after-validation", "validated reads are not locked", Optimistic, 100)
        .with_workload("lists")
        .without_faults(),
    mutant("recovery-aborts-implicit-commit", "recovery always aborts", ParallelCommit, 100)
        .with_workload("bank")
        .under(Kind::Crashes),
    mutant("refusal-not-logged", "a participant votes after recovery", ParallelCommit, 400)
        .with_workload("bank")
        .under(Kind::Pauses),
    mutant("answer-before-last-vote", "a gateway does not wait for all votes", ParallelCommit, 100)
        .with_workload("bank")
        .without_faults(),
    mutant("finish-before-decide", "votes are deleted before the decision", ParallelCommit, 100)
        .with_workload("bank")
        .under(Kind::Pauses),
    mutant("read-vote-not-logged", "a tablet that was only read logs no vote", ParallelCommit, 200)
        .with_workload("lists")
        .under(Kind::Pauses),
    mutant("no-uncertainty-restart", "a read ignores uncertain versions", Hlc, 100)
        .with_workload("inserts")
        .without_faults(),
    mutant("uncertain-prepare-ignored", "a read ignores uncertain votes", Hlc, 200)
        .with_workload("sets")
        .without_faults(),
    mutant("restart-without-refresh", "a snapshot moves past changed reads", Hlc, 100)
        .with_workload("lists")
        .without_faults(),
    mutant("limit-is-one-epsilon", "a read's uncertainty ends too early", Hlc, 200)
        .with_workload("inserts")
        .without_faults(),
    mutant("oracle-timestamp-cached", "a gateway reuses a timestamp", Oracle, 100)
        .with_workload("timestamps")
        .without_faults(),
    mutant("oracle-goes-back", "the oracle forgets its last timestamp", Oracle, 200)
        .with_workload("timestamps")
        .under(Kind::Clocks),
    mutant("read-skips-oracle", "a snapshot does not ask the oracle", Oracle, 100)
        .with_workload("inserts")
        .without_faults(),
    mutant("commit-above-oracle", "a commit above the oracle does not wait", Oracle, 200)
        .with_workload("global")
        .without_faults(),
];

/// Runs seeds with each until one has violations.
pub(super) fn hunt(args: &SimArgs, options: &SimOptions, wanted: &str) -> Result<(), SimError> {
    let mut survivors = Vec::new();
    for Mutant { name, what, protocol, within, kind, has_faults, workload, level, lock_policy } in
        ALL
    {
        if wanted != "all" && wanted != *name {
            continue;
        }
        let mut concurrency = options.concurrency;
        concurrency.level = level.or(concurrency.level);
        concurrency.lock_policy = lock_policy.or(concurrency.lock_policy);
        let task = |seed| Task {
            protocol: *protocol,
            concurrency,
            kinds: kind.map(|kind| vec![kind]),
            workloads: workload
                .map(|name| vec![name.to_owned()])
                .or_else(|| args.workloads.clone()),
            faults: (!has_faults).then(Vec::new),
            mutant: Some(name),
            ..Task::of(args, options, seed)
        };
        let tasks: Vec<Task> = (args.from..args.from + within).map(task).collect();
        let (mut found, mut runs) = (None, 0);
        run_all(&tasks, args.jobs, |task, report| {
            runs += 1;
            if let Some(violation) = report.violations.into_iter().next() {
                found.get_or_insert((task.command(), violation));
            }
            found.is_none()
        })?;
        match found {
            Some((command, violation)) => {
                let first = violation.lines().next().unwrap_or_default();
                say(&format!(
                    "{name}: found after {runs} runs\n    {what}\n    {first}\n    {command}"
                ))?;
            }
            None => {
                say(&format!("{name}: NOT FOUND in {runs} runs\n    {what}"))?;
                survivors.push(*name);
            }
        }
    }
    if survivors.is_empty() {
        return Ok(());
    }
    Err(SimError::Violated(format!("mutants have survived: {}", survivors.join(", "))))
}
