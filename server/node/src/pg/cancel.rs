//! Query cancellation.
//!
//! A cancel request arrives on its own connection, with the process id and the secret that the
//! session received at startup. It interrupts the session's current statement, and has no effect on
//! an idle session. `pg_cancel_backend` and `pg_terminate_backend` arrive as [`Signal`]s from the engine.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use meridian_sql::Signal;
use tokio::sync::Notify;

/// A session's ear for cancel requests.
#[derive(Debug, Default)]
pub struct Cancel {
    requested: AtomicBool,
    wake: Notify,
    terminate: Notify,
}

impl Cancel {
    /// Forgets requests that came before: they meant what ran then.
    pub fn arm(&self) {
        self.requested.store(false, Ordering::Release);
    }

    /// Whether a request has come since [`Cancel::arm`] or the last call.
    pub fn take_request(&self) -> bool {
        self.requested.swap(false, Ordering::AcqRel)
    }

    /// Completes at the next request since [`Cancel::arm`].
    pub async fn requested(&self) {
        // A wake-up may be left over from before `arm`; the flag decides.
        while !self.take_request() {
            self.wake.notified().await;
        }
    }

    /// Completes when the session has to end.
    pub async fn terminated(&self) {
        self.terminate.notified().await;
    }

    /// Delivers another session's signal.
    pub fn signal(&self, signal: Signal) {
        if signal == Signal::Terminate {
            self.terminate.notify_one();
        } else {
            self.request();
        }
    }

    fn request(&self) {
        self.requested.store(true, Ordering::Release);
        self.wake.notify_one();
    }
}

/// The sessions of one port, by process id.
#[derive(Debug, Default)]
pub struct Sessions(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    running: BTreeMap<i32, (i32, Arc<Cancel>)>,
}

impl Sessions {
    /// Registers a session until the returned value is dropped. Its secret is made from `chance`.
    pub fn enter(self: &Arc<Self>, pid: i32, chance: u64, cancel: Arc<Cancel>) -> Registered {
        let secret = u32::try_from(chance & u64::from(u32::MAX)).unwrap_or(0).cast_signed();
        self.lock().running.insert(pid, (secret, Arc::clone(&cancel)));
        Registered { sessions: Arc::clone(self), pid, secret, cancel }
    }

    /// Interrupts a session if the secret is its own. The asker isn't told which.
    pub fn cancel(&self, pid: i32, secret: i32) {
        let entries = self.lock();
        if let Some((expected, cancel)) = entries.running.get(&pid)
            && *expected == secret
        {
            cancel.request();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A session's entry.
#[derive(Debug)]
pub struct Registered {
    sessions: Arc<Sessions>,
    /// The session's process id.
    pub pid: i32,
    /// What a cancel request must know.
    pub secret: i32,
    /// Where a cancel request arrives.
    pub cancel: Arc<Cancel>,
}

impl Drop for Registered {
    fn drop(&mut self) {
        let running = &mut self.sessions.lock().running;
        // A new session may have got the process id while this connection was closing.
        if running.get(&self.pid).is_some_and(|(_, cancel)| Arc::ptr_eq(cancel, &self.cancel)) {
            running.remove(&self.pid);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn only_the_right_secret_cancels_and_only_what_runs_now() {
        let sessions = Arc::new(Sessions::default());
        let (a, b) = (sessions.enter(1, 11, Arc::default()), sessions.enter(2, 22, Arc::default()));
        a.cancel.arm();
        sessions.cancel(a.pid, 22);
        sessions.cancel(b.pid, 22);
        assert!(a.cancel.requested().now_or_never().is_none());
        assert!(b.cancel.requested().now_or_never().is_some());
        sessions.cancel(a.pid, 11);
        a.cancel.arm();
        assert!(a.cancel.requested().now_or_never().is_none());
        sessions.cancel(a.pid, 11);
        assert!(a.cancel.requested().now_or_never().is_some());
    }

    #[test]
    fn a_session_that_left_is_forgotten() {
        let sessions = Arc::new(Sessions::default());
        let (old, new) =
            (sessions.enter(1, 11, Arc::default()), sessions.enter(1, 22, Arc::default()));
        drop(old);
        assert_eq!(sessions.lock().running.len(), 1);
        drop(new);
        assert!(sessions.lock().running.is_empty());
    }
}
