//! The built-in settings, with their defaults and the values that they take.

use super::SERVER_VERSION;
use crate::context::authority::NO_ROLE;

/// What values a setting takes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    /// Anything.
    Text,
    /// `on` and `off`, and their synonyms.
    Bool,
    /// An integer in a range.
    Integer(i64, i64),
    /// A duration; in milliseconds without a unit.
    Duration,
    /// One of these.
    Choice(&'static [&'static str]),
    /// A number of bytes.
    Size,
    /// A time zone.
    Zone,
    /// The output style of dates, and the order in which day, month and year are read.
    DateStyle,
    /// How old reads may be.
    Staleness,
    /// Schemas.
    Path,
    /// Changes results in PostgreSQL, and is supported only at its default.
    Fixed,
    /// Can't be changed.
    ReadOnly,
}

pub(super) struct Setting {
    /// As SHOW writes it.
    pub(super) name: &'static str,
    pub(super) default: &'static str,
    pub(super) kind: Kind,
    /// Whether the client is told of changes.
    pub(super) reported: bool,
    pub(super) description: &'static str,
}

const fn setting(
    name: &'static str,
    default: &'static str,
    kind: Kind,
    reported: bool,
    description: &'static str,
) -> Setting {
    Setting { name, default, kind, reported, description }
}

const ISOLATION: Kind =
    Kind::Choice(&["serializable", "repeatable read", "read committed", "read uncommitted"]);

/// All settings, by name.
pub(super) const SETTINGS: &[Setting] = &[
    setting("application_name", "", Kind::Text, true, "The name of the client application."),
    setting(
        "array_nulls",
        "on",
        Kind::Fixed,
        false,
        "Whether NULL in an array literal means a null value.",
    ),
    setting("backslash_quote", "safe_encoding", Kind::Fixed, false, "Whether \\' is a quote."),
    setting("block_size", "8192", Kind::ReadOnly, false, "The size of a page in PostgreSQL."),
    setting("bytea_output", "hex", Kind::Fixed, false, "The output format of bytea."),
    setting(
        "check_function_bodies",
        "on",
        Kind::Bool,
        false,
        "Whether the body of a new routine is checked.",
    ),
    setting(
        "client_encoding",
        "UTF8",
        Kind::Choice(&["UTF8", "utf-8", "unicode"]),
        true,
        "The client's character set.",
    ),
    setting(
        "client_min_messages",
        "notice",
        Kind::Choice(&[
            "debug5", "debug4", "debug3", "debug2", "debug1", "log", "notice", "warning", "error",
        ]),
        false,
        "The message levels that are sent to the client.",
    ),
    setting(
        "DateStyle",
        "ISO, MDY",
        Kind::DateStyle,
        true,
        "The input and output format of dates.",
    ),
    setting(
        "deadlock_timeout",
        "1000",
        Kind::Duration,
        false,
        "No effect: the search for a deadlock begins at once.",
    ),
    setting("default_table_access_method", "heap", Kind::Text, false, "Accepted."),
    setting(
        "default_tablespace",
        "",
        Kind::Text,
        false,
        "Accepted and ignored: there are no tablespaces.",
    ),
    setting(
        "default_transaction_deferrable",
        "off",
        Kind::Bool,
        false,
        "No effect: a read-only transaction never fails to serialize.",
    ),
    setting(
        "default_transaction_isolation",
        "serializable",
        ISOLATION,
        false,
        "The isolation level of new transactions.",
    ),
    setting(
        "default_transaction_read_only",
        "off",
        Kind::Bool,
        true,
        "Whether new transactions are read-only.",
    ),
    setting("default_with_oids", "off", Kind::Fixed, false, "Tables have no object id column."),
    setting(
        "escape_string_warning",
        "on",
        Kind::Bool,
        false,
        "No effect: backslashes in strings are literal.",
    ),
    setting(
        "extra_float_digits",
        "1",
        Kind::Integer(-15, 3),
        false,
        "Above 0, floats are written exactly; otherwise they are rounded.",
    ),
    setting(
        "idle_in_transaction_session_timeout",
        "0",
        Kind::Duration,
        false,
        "The maximum idle time between the statements of a transaction.",
    ),
    setting("in_hot_standby", "off", Kind::ReadOnly, true, "Whether the server is read-only."),
    setting("integer_datetimes", "on", Kind::ReadOnly, true, "Times are integers."),
    setting(
        "IntervalStyle",
        "postgres",
        Kind::Choice(&["postgres", "iso_8601"]),
        true,
        "The output format of intervals.",
    ),
    setting("is_superuser", "on", Kind::ReadOnly, true, "Whether the user is a superuser."),
    setting("jit", "off", Kind::Bool, false, "No effect: there is no JIT compiler."),
    setting(
        "lc_collate",
        "C",
        Kind::ReadOnly,
        false,
        "The collation: text is sorted by its bytes.",
    ),
    setting("lock_timeout", "0", Kind::Duration, false, "The maximum wait for a lock."),
    setting(
        "max_identifier_length",
        "63",
        Kind::ReadOnly,
        false,
        "The maximum length of an identifier.",
    ),
    setting(
        "max_index_keys",
        "32",
        Kind::ReadOnly,
        false,
        "The maximum number of columns in an index.",
    ),
    setting(
        "meridian.commit_protocol",
        "commit_wait",
        Kind::Choice(&[
            "commit_wait",
            "two_phase",
            "calvin",
            "optimistic",
            "parallel_commit",
            "hlc",
            "oracle",
        ]),
        false,
        "The protocol of the transactions that begin next.",
    ),
    setting(
        "meridian.fast_path",
        "on",
        Kind::Bool,
        false,
        "Whether simple statements run as row plans, without physical planning.",
    ),
    setting(
        "meridian.gateway_region",
        "",
        Kind::ReadOnly,
        false,
        "The region of the node that the session is connected to.",
    ),
    setting(
        "meridian.last_commit",
        "",
        Kind::ReadOnly,
        false,
        "The timestamp of the session's last commit, and the duration of its phases.",
    ),
    setting(
        "meridian.max_query_memory",
        "1073741824",
        Kind::Size,
        false,
        "The memory limit for the sorts, joins, aggregates and windows of a query.",
    ),
    setting(
        "meridian.max_transaction_size",
        "268435456",
        Kind::Size,
        false,
        "The maximum size of the keys and values that a transaction holds in memory.",
    ),
    setting(
        "meridian.min_read_timestamp",
        "",
        Kind::Text,
        false,
        "The lower bound on the timestamps of the session's reads.",
    ),
    setting(
        "meridian.read_staleness",
        "strong",
        Kind::Staleness,
        false,
        "How stale read-only statements may be: strong, exact 10s, max 10s.",
    ),
    setting(
        "meridian.report_waits",
        "off",
        Kind::Bool,
        false,
        "Whether a notice after each statement says what it has waited for.",
    ),
    setting(
        "password_encryption",
        "scram-sha-256",
        Kind::Fixed,
        false,
        "How passwords are stored.",
    ),
    setting(
        "plpgsql.check_asserts",
        "on",
        Kind::Bool,
        false,
        "Whether ASSERT checks its condition.",
    ),
    setting(
        "plpgsql.extra_errors",
        "none",
        Kind::Fixed,
        false,
        "The additional checks that raise errors.",
    ),
    setting(
        "plpgsql.extra_warnings",
        "none",
        Kind::Fixed,
        false,
        "The additional checks that warn.",
    ),
    setting(
        "plpgsql.print_strict_params",
        "off",
        Kind::Fixed,
        false,
        "Whether the errors of INTO STRICT list the parameters.",
    ),
    setting(
        "plpgsql.variable_conflict",
        "error",
        Kind::Fixed,
        false,
        "What a name of both a variable and a column means, without #variable_conflict.",
    ),
    setting("quote_all_identifiers", "off", Kind::Fixed, false, "Names are quoted if needed."),
    setting("role", NO_ROLE, Kind::Text, false, "The current role."),
    setting("row_security", "on", Kind::Bool, false, "Accepted."),
    setting(
        "search_path",
        "\"$user\", public",
        Kind::Path,
        false,
        "The schemas that are searched for unqualified names.",
    ),
    setting("server_encoding", "UTF8", Kind::ReadOnly, true, "The server's character set."),
    setting("server_version", SERVER_VERSION, Kind::ReadOnly, true, "The version."),
    setting("server_version_num", "150010", Kind::ReadOnly, false, "The version as a number."),
    setting("session_authorization", "", Kind::ReadOnly, true, "The user."),
    setting("session_replication_role", "origin", Kind::Fixed, false, "Which triggers fire."),
    setting(
        "standard_conforming_strings",
        "on",
        Kind::Fixed,
        true,
        "Backslashes in strings are literal.",
    ),
    setting(
        "statement_timeout",
        "0",
        Kind::Duration,
        false,
        "The maximum duration of a statement.",
    ),
    setting(
        "synchronize_seqscans",
        "on",
        Kind::Bool,
        false,
        "No effect: a scan starts at its first key.",
    ),
    setting("synchronous_commit", "on", Kind::Text, false, "Always on."),
    setting(
        "TimeZone",
        "UTC",
        Kind::Zone,
        true,
        "The time zone for displaying and interpreting timestamps.",
    ),
    setting(
        "timezone_abbreviations",
        "Default",
        Kind::Fixed,
        false,
        "The set of time zone abbreviations.",
    ),
    setting(
        "transaction_deferrable",
        "off",
        Kind::Bool,
        false,
        "No effect: a read-only transaction never fails to serialize.",
    ),
    setting(
        "transaction_isolation",
        "serializable",
        ISOLATION,
        false,
        "The isolation level of the transaction.",
    ),
    setting(
        "transaction_read_only",
        "off",
        Kind::Bool,
        false,
        "Whether the current transaction is read-only.",
    ),
    setting("transform_null_equals", "off", Kind::Fixed, false, "x = NULL is always null."),
    setting("xmloption", "content", Kind::Text, false, "Accepted."),
];
