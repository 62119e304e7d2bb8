//! Runs random statements on Meridian and on PostgreSQL, whose answers must be the same.
//!
//! A seed stands for some tables and a script of statements over them. A statement with two answers
//! is made as small as possible and printed for psql. What Meridian refuses with 0A000 is counted,
//! but is no difference. [`compare`] says which other answers may differ. `.ci/fuzz` starts both
//! servers.

mod author;
mod chance;
mod compare;
mod expressions;
mod forms;
mod messages;
mod patterns;
mod precedence;
mod queries;
mod schema;
mod servers;
mod shrink;
mod sources;
mod summaries;
mod types;
mod user_objects;
mod writes;

use std::process::ExitCode;
use std::sync::Arc;

use clap::Parser;
use meridian_tests::support::{Outcome, Raw};
use meridian_truetime::{NodeEnvironment, World};

use author::{Author, Statement};
use chance::Chance;
use forms::Forms;
use messages::Ending;
use schema::Table;
use servers::{Counts, Servers};
use shrink::{Shrinker, Stage};

/// Compares Meridian's answers with PostgreSQL's.
#[derive(Debug, Parser)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
struct Args {
    /// The first seed
    #[arg(long, value_name = "N", default_value_t = 0)]
    seed: u64,
    /// How many seeds
    #[arg(long, value_name = "N", default_value_t = 100)]
    count: u64,
    /// How many statements a script has
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    length: usize,
    /// Print every differing statement of a script, without the statements before it
    #[arg(long)]
    quick: bool,
    /// The most attempts to make one difference smaller
    #[arg(long, value_name = "N", default_value_t = 200)]
    attempts: usize,
    /// After the first rows, generate only single calls of functions and operators
    #[arg(long)]
    calls: bool,
    /// Print the scripts instead of running them
    #[arg(long)]
    print: bool,
    /// Send random protocol messages instead of random statements
    #[arg(long, conflicts_with_all = ["quick", "calls", "print"])]
    messages: bool,
    /// Where PostgreSQL listens
    #[arg(long, value_name = "PORT", env = "MERIDIAN_TEST_POSTGRES")]
    postgres: u16,
}

/// A script begins with INSERTs, and has more of them after each such number of statements.
const REFILL: usize = 300;

/// How many of those INSERTs there are for each table.
const INSERTS: usize = 5;

/// The tables and statements of a seed.
fn script(
    source: &Arc<NodeEnvironment>,
    forms: &Forms,
    length: usize,
    only_calls: bool,
) -> (Vec<Table>, Vec<Statement>) {
    let chance = |first| Chance::new(first, Some(Arc::clone(source)));
    let tables = schema::draw(&mut chance(Vec::new()));
    let statement = |number| {
        let since_refill = if only_calls { number } else { number % REFILL };
        let first = match (since_refill < INSERTS * tables.len(), only_calls) {
            (true, _) => vec![author::INSERT],
            (false, true) => author::CALL.to_vec(),
            (false, false) => Vec::new(),
        };
        Author::write(&tables, forms, chance(first))
    };
    // A stored value of such a function would show as a difference in every later read.
    let is_kept = |it: &Statement| it.reads || !compare::is_platform_dependent(it);
    let script = (0..).map(statement).filter(is_kept).take(length).collect();
    (tables, script)
}

#[tokio::main]
async fn main() -> ExitCode {
    let args = Args::parse();
    let servers = Servers::start(args.postgres).await;
    let differences = match args.messages {
        true => send_messages(&args, &servers).await,
        false => run_scripts(&args, &servers).await,
    };
    if differences == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns the number of seeds with a difference.
async fn send_messages(args: &Args, servers: &Servers) -> usize {
    let world = World::real(0);
    let (mut messages, mut differences) = (0, 0);
    for seed in args.seed..args.seed + args.count {
        match messages::play(servers, Chance::new(Vec::new(), Some(world.node(seed)))).await {
            Ending::Same(count) => messages += count,
            Ending::PostgresCrashed => println!("-- seed {seed}: skipped, PostgreSQL crashed"),
            Ending::Different(report) => {
                differences += 1;
                println!("\n-- seed {seed}\n{report}");
            }
        }
    }
    println!("\n{messages} messages, {differences} differences");
    differences
}

/// Returns the number of differences.
async fn run_scripts(args: &Args, servers: &Servers) -> usize {
    let (mut postgres, _) = Raw::session(servers.postgres).await;
    let (mut meridian, _) = Raw::session(servers.meridian.port).await;
    let forms = &Forms::read(&mut postgres, &mut meridian).await;
    println!("-- {} functions, operators and casts", forms.count());
    let world = World::real(0);
    let (mut counts, mut differences, attempts) = (Counts::default(), 0, args.attempts);
    for seed in args.seed..args.seed + args.count {
        let (tables, script) = &script(&world.node(seed), forms, args.length, args.calls);
        if args.print {
            print(tables, script);
            continue;
        }
        let mut sessions = servers.sessions(tables).await;
        // The statements that have made the present rows.
        let mut writes: Vec<Statement> = Vec::new();
        for statement in script {
            if sessions.diverged {
                // Start again from the first rows, without the write on which the servers differed.
                writes.truncate(writes.len().saturating_sub(1).min(INSERTS * tables.len()));
                drop(sessions);
                sessions = servers.sessions(tables).await;
                for write in &writes {
                    sessions.run(write, &mut Counts::default()).await;
                }
            }
            let before = writes.len();
            writes.extend((!statement.reads).then(|| statement.clone()));
            let Some(difference) = sessions.run(statement, &mut counts).await else { continue };
            differences += 1;
            let (stage, last) = (Stage::Running(&mut sessions), vec![statement.clone()]);
            let mut shrinker =
                Shrinker { stage, tables, forms, script: last, difference, attempts };
            if statement.reads {
                shrinker.shrink().await;
            }
            if args.quick {
                report(seed, &shrinker, &[]);
                continue;
            }
            let Shrinker { script: last, difference, .. } = shrinker;
            drop(sessions);
            let writes = writes.into_iter().take(before);
            let (stage, script) = (Stage::Fresh(servers), writes.chain(last).collect());
            let mut shrinker = Shrinker { stage, tables, forms, script, difference, attempts };
            shrinker.shrink().await;
            report(seed, &shrinker, tables);
            break;
        }
    }
    summarize(&counts, differences);
    differences
}

fn report(seed: u64, shrinker: &Shrinker<'_>, tables: &[Table]) {
    let Shrinker { script, difference, .. } = shrinker;
    println!("\n-- seed {seed}, {} session: different {}", difference.session, difference.what);
    print(tables, script);
    println!("-- Meridian:   {}", shown(&difference.meridian));
    println!("-- PostgreSQL: {}", shown(&difference.postgres));
}

fn summarize(counts: &Counts, differences: usize) {
    let Counts { statements, undecided, .. } = counts;
    println!("\n{statements} statements, {differences} differences, {undecided} undecided");
    for (title, counts) in [("by SQLSTATE", &counts.errors), ("not supported", &counts.refused)] {
        println!("{title}:");
        for (name, count) in counts {
            println!("{count:7} {}", if name.is_empty() { "00000" } else { name });
        }
    }
}

fn print(tables: &[Table], script: &[Statement]) {
    let definitions = if tables.is_empty() { Vec::new() } else { schema::definitions(tables) };
    for sql in definitions.into_iter().chain(script.iter().map(|s| s.text.clone())) {
        println!("{sql};");
    }
}

/// An outcome in one line.
fn shown(outcome: &Outcome) -> String {
    if let Some((code, message)) = &outcome.error {
        return format!("{code}: {message}");
    }
    let names = outcome.columns.iter().flatten().map(|(name, oid)| format!("{name}:{oid}"));
    let rows = outcome.rows.iter().take(12).map(|row| {
        let values = row.iter().map(|value| value.as_deref().unwrap_or("NULL"));
        format!(" ({})", values.collect::<Vec<_>>().join(", "))
    });
    let names: Vec<_> = names.collect();
    format!("{} [{}]{}", outcome.tag, names.join(", "), rows.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_seed_determines_a_script_and_choices_determine_a_statement() {
        let (world, forms) = (World::real(0), Forms::default());
        let texts =
            |seed| script(&world.node(seed), &forms, 200, false).1.into_iter().map(|s| s.text);
        assert!(texts(1).eq(texts(1)));
        assert!(!texts(1).eq(texts(2)));
        let (tables, script) = script(&world.node(3), &forms, 200, false);
        for statement in script {
            let again = Author::write(&tables, &forms, Chance::new(statement.choices, None));
            assert_eq!(again.text, statement.text);
        }
    }
}
