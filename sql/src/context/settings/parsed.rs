//! The settings that every statement reads, parsed once after each change.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use meridian_sql_types::SessionFormat;
use meridian_txn::Protocol;

use crate::context::staleness::ReadStaleness;

#[derive(Debug)]
pub(super) struct Parsed {
    pub(super) application_name: String,
    pub(super) format: SessionFormat,
    pub(super) statement_timeout: Option<Duration>,
    pub(super) lock_timeout: Option<Duration>,
    pub(super) idle_in_transaction_timeout: Option<Duration>,
    pub(super) max_query_memory: usize,
    pub(super) max_transaction_size: usize,
    pub(super) preset: Protocol,
    pub(super) read_staleness: ReadStaleness,
    pub(super) reports_waits: bool,
}

impl Parsed {
    /// `value` gives a setting's text. SET has refused values that do not parse.
    fn new<'s>(value: impl Fn(&str) -> &'s str) -> Self {
        let timeout =
            |name| value(name).parse().ok().filter(|it| *it > 0).map(Duration::from_millis);
        let size = |name| value(name).parse().unwrap_or(usize::MAX);
        let format =
            SessionFormat::new(value("TimeZone"), value("DateStyle"), value("extra_float_digits"));
        Self {
            application_name: value("application_name").to_owned(),
            format: format.unwrap_or_default().with_interval_style(value("IntervalStyle")),
            statement_timeout: timeout("statement_timeout"),
            lock_timeout: timeout("lock_timeout"),
            idle_in_transaction_timeout: timeout("idle_in_transaction_session_timeout"),
            max_query_memory: size("meridian.max_query_memory"),
            max_transaction_size: size("meridian.max_transaction_size"),
            preset: Protocol::named(value("meridian.commit_protocol")).unwrap_or_default(),
            read_staleness: ReadStaleness::parse(value("meridian.read_staleness"))
                .unwrap_or(ReadStaleness::Strong),
            reports_waits: value("meridian.report_waits") == "on",
        }
    }
}

/// Holds the parsed values until it is cleared. It takes no part in comparisons of settings.
#[derive(Clone, Debug, Default)]
pub(super) struct ParsedCache(OnceLock<Arc<Parsed>>);

impl ParsedCache {
    pub(super) fn get<'s>(&self, value: impl Fn(&str) -> &'s str) -> &Parsed {
        self.0.get_or_init(|| Arc::new(Parsed::new(value)))
    }

    pub(super) fn clear(&mut self) {
        self.0.take();
    }
}

impl PartialEq for ParsedCache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for ParsedCache {}
