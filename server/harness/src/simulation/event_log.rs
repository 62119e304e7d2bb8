//! The event log that `--replay` prints.

use meridian_truetime::{Env, Moment};

/// Told to stderr, or not at all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventLog {
    /// Whether anybody listens.
    pub enabled: bool,
}

impl EventLog {
    /// Tells what has just happened, with the virtual time.
    pub(super) fn log(self, env: &Env, what: impl FnOnce() -> String) {
        if self.enabled {
            let now = env.moment().since(Moment::START).as_secs_f64();
            eprintln!("{now:10.6}  {}", what());
        }
    }
}
