//! Histories that are wrong in known ways, and random ones that are right.

mod examples;
pub(super) mod random;
mod weak_levels;
mod witness;

use std::time::Duration;

use super::{Anomaly, Level, list_append};
use crate::histories::lists::Step;
use crate::histories::{Operation, Status};

type History = Vec<Operation<Vec<Step>>>;

/// A history from a text with one transaction per line, such as `1+2 3=[4,5]`: appends 2 to list 1
/// and reads list 3. Before that there may be `p7` for its process, `10..20` for when it was asked
/// for and answered, and `failed` or `unknown`. What isn't said is a process of its own, and all at
/// the same time.
pub(super) fn history(text: &str) -> History {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    (1_000..).zip(lines).map(|(number, line)| operation(number, line)).collect()
}

fn operation(process: u64, line: &str) -> Operation<Vec<Step>> {
    let number = |text: &str| -> u64 { text.parse().unwrap_or_else(|_| panic!("{text}: {line}")) };
    let time = |text: &str| Duration::from_secs(number(text));
    let mut operation = Operation {
        process,
        invoked: Duration::ZERO,
        completed: Duration::from_hours(1),
        status: Status::Ok,
        value: Vec::new(),
    };
    for word in line.split_whitespace() {
        if let Some((key, element)) = word.split_once('+') {
            operation.value.push(Step::Append(number(key), number(element)));
        } else if let Some((key, list)) = word.split_once('=') {
            let list =
                list.trim_matches(['[', ']']).split(',').filter(|element| !element.is_empty());
            operation.value.push(Step::Read(number(key), Some(list.map(number).collect())));
        } else if let Some((from, to)) = word.split_once("..") {
            (operation.invoked, operation.completed) = (time(from), time(to));
        } else if let Some(process) = word.strip_prefix('p') {
            operation.process = number(process);
        } else {
            operation.status = match word {
                "failed" => Status::Failed,
                "unknown" => Status::Unknown,
                _ => panic!("{word}: {line}"),
            };
        }
    }
    operation
}

fn judge(history: &History, level: Level) -> Vec<Anomaly> {
    list_append(history, level).expect("a history that can be judged")
}

/// What is wrong, in short.
fn kinds(text: &str, level: Level) -> String {
    let anomalies = judge(&history(text), level);
    let kinds: Vec<_> = anomalies.iter().map(|anomaly| anomaly.kind.to_string()).collect();
    kinds.join(", ")
}
