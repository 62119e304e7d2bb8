//! Chooses the Linux scheduling policy of a node's threads.
//!
//! By default, a thread that wakes up may preempt the one that woke it. On a busy machine, each log entry
//! then passes through sessions, Raft and the log writer alone. Under `SCHED_BATCH` the woken thread waits
//! until a core is free or a time slice ends, and finds several entries. Its share of CPU time is the same.

#![expect(unsafe_code, reason = "calls of the C library")]

/// Applies to this thread and those that it starts later. If the operator has chosen another policy
/// than the default, or the kernel refuses, nothing changes.
pub fn disable_wakeup_preemption() {
    if policy() == libc::SCHED_OTHER {
        set_policy(libc::SCHED_BATCH);
    }
}

fn policy() -> libc::c_int {
    // SAFETY: the call takes no pointer, and 0 names this thread.
    unsafe { libc::sched_getscheduler(0) }
}

fn set_policy(policy: libc::c_int) {
    let parameters = libc::sched_param { sched_priority: 0 };
    // SAFETY: the parameters outlive the call, which only reads them.
    unsafe { libc::sched_setscheduler(0, policy, &raw const parameters) };
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn the_operators_policy_is_kept() {
        let node = thread::Builder::new().spawn(|| {
            set_policy(libc::SCHED_IDLE);
            disable_wakeup_preemption();
            policy()
        });
        assert_eq!(node.unwrap().join().unwrap(), libc::SCHED_IDLE);
    }
}
