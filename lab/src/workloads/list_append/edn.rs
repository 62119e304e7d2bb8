//! A history as Jepsen keeps it, for Elle and whatever else reads that.

use super::Step;
use crate::histories;
use crate::histories::Operation;

/// The history in EDN: see [`histories::edn()`].
#[must_use]
pub fn edn(history: &[Operation<Vec<Step>>]) -> String {
    histories::edn(history, |steps, reads| {
        Some(histories::transaction(steps, |step| step_edn(step, reads)))
    })
}

fn step_edn(step: &Step, reads: bool) -> String {
    match step {
        Step::Append(key, element) => format!("[:append {key} {element}]"),
        Step::Read(key, Some(list)) if reads => {
            let list: Vec<_> = list.iter().map(ToString::to_string).collect();
            format!("[:r {key} [{}]]", list.join(" "))
        }
        Step::Read(key, _) => format!("[:r {key} nil]"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::histories::Status;

    #[test]
    fn each_operation_is_two_events_in_the_order_of_time() {
        let operation = |process, from, to, status, value| Operation {
            process,
            invoked: Duration::from_nanos(from),
            completed: Duration::from_nanos(to),
            status,
            value,
        };
        let (append, read) = (Step::Append(5, 1), Step::Read(6, Some(vec![3, 4])));
        let history = [
            operation(0, 10, 30, Status::Ok, vec![append.clone(), read.clone()]),
            operation(1, 30, 40, Status::Unknown, vec![read]),
        ];
        let expected = "\
{:index 0, :time 10, :type :invoke, :process 0, :f :txn, :value [[:append 5 1] [:r 6 nil]]}
{:index 1, :time 30, :type :invoke, :process 1, :f :txn, :value [[:r 6 nil]]}
{:index 2, :time 30, :type :ok, :process 0, :f :txn, :value [[:append 5 1] [:r 6 [3 4]]]}
{:index 3, :time 40, :type :info, :process 1, :f :txn, :value [[:r 6 nil]]}
";
        assert_eq!(edn(&history), expected);
    }
}
