//! A history as Jepsen keeps it, for Elle's rw-register and whatever else reads that.

use super::{INITIAL, Step};
use crate::histories;
use crate::histories::Operation;

/// The history in EDN: see [`histories::edn()`]. The initial value is `nil`.
#[must_use]
pub fn edn(history: &[Operation<Vec<Step>>]) -> String {
    let write = |step: &Step, reads| match step {
        Step::Write(key, value) => format!("[:w {key} {value}]"),
        Step::Read(key, Some(value)) if reads && *value != INITIAL => format!("[:r {key} {value}]"),
        Step::Read(key, _) => format!("[:r {key} nil]"),
    };
    histories::edn(history, |steps, reads| {
        Some(histories::transaction(steps, |step| write(step, reads)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::operation;
    use crate::histories::Status;

    #[test]
    fn who_has_read_nothing_and_who_has_learned_nothing_look_alike() {
        let steps = vec![Step::Write(5, 1), Step::Read(6, Some(INITIAL)), Step::Read(7, Some(2))];
        let expected = "\
{:index 0, :time 0, :type :invoke, :process 3, :f :txn, :value [[:w 5 1] [:r 6 nil] [:r 7 nil]]}
{:index 1, :time 1000000000, :type :ok, :process 3, :f :txn, :value [[:w 5 1] [:r 6 nil] [:r 7 2]]}
";
        assert_eq!(edn(&[operation(3, 0, 1, Status::Ok, steps)]), expected);
    }
}
