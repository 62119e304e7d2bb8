//! The values of a session's settings: the [built-in](definitions) ones, and those of applications, which
//! have a dot in their names.

mod definitions;
mod parsed;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use meridian_sql_parser::search_path::{path_entries, schemas_of};
use meridian_sql_types::{SessionFormat, SqlError, SqlState, TimeZone};
use meridian_txn::{CommitProtocol, Protocol};

use self::definitions::{Kind, SETTINGS, Setting};
use self::parsed::{Parsed, ParsedCache};
use super::authority::NO_ROLE;
use super::isolation::Level;
use super::staleness::ReadStaleness;

/// The version of PostgreSQL whose catalogs and behaviour clients find.
pub const SERVER_VERSION: &str = "15.10 (Meridian)";

type Name = Cow<'static, str>;

/// The values of one session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    changed: BTreeMap<Name, String>,
    /// SET LOCAL: until the transaction ends.
    local: BTreeMap<Name, String>,
    /// What RESET goes back to: given at the connection's start.
    initial: BTreeMap<Name, String>,
    /// Must be cleared whenever those change.
    parsed: ParsedCache,
    /// If false, every isolation level is accepted and means SERIALIZABLE.
    pub(super) has_weak_isolation: bool,
}

impl Settings {
    /// The defaults.
    pub(crate) fn new(user: &str, protocol: impl Into<Protocol>) -> Self {
        let initial = BTreeMap::from([
            ("session_authorization".into(), user.to_owned()),
            ("meridian.commit_protocol".into(), protocol.into().name().to_owned()),
        ]);
        Self {
            changed: BTreeMap::new(),
            local: BTreeMap::new(),
            initial,
            parsed: ParsedCache::default(),
            has_weak_isolation: false,
        }
    }

    /// A value given at the connection's start. Unknown names are ignored, as drivers send many.
    ///
    /// # Errors
    /// `22023` for a value that the setting doesn't take.
    pub(crate) fn start_with(&mut self, name: &str, value: &str) -> Result<(), SqlError> {
        if let Some(setting) = find(name)
            && !matches!(setting.kind, Kind::ReadOnly)
        {
            let value = normalized(setting, value, self.value(setting))?;
            self.check_protocol(setting, &value)?;
            self.initial.insert(setting.name.into(), value);
            self.parsed.clear();
        } else if let Some(name) = custom(name) {
            self.initial.insert(name, value.to_owned());
        }
        Ok(())
    }

    /// Initial values for the settings that the client has given none. Returns what it has to be told.
    pub(crate) fn start_with_defaults(
        &mut self,
        defaults: &BTreeMap<String, String>,
    ) -> Vec<(String, String)> {
        let before = self.reported();
        for (name, value) in defaults {
            if !self.initial.contains_key(name.as_str())
                && let Err(error) = self.start_with(name, value)
            {
                tracing::warn!(%error, "ignoring a stored setting");
            }
        }
        self.reported().into_iter().filter(|now| !before.contains(now)).collect()
    }

    /// The present value, and the name as SHOW writes it.
    ///
    /// # Errors
    /// `42704` for an unknown name.
    pub(crate) fn get(&self, name: &str) -> Result<(&str, &str), SqlError> {
        if let Some(setting) = find(name) {
            return Ok((setting.name, self.value(setting)));
        }
        let found = custom(name).and_then(|name| self.initial.get_key_value(&name));
        let (name, initial) = found.ok_or_else(|| unknown(name))?;
        Ok((name, self.given(name).unwrap_or(initial)))
    }

    /// The name of a setting that can be given a value, as SHOW writes it.
    pub(crate) fn canonical_name(name: &str) -> Result<Cow<'static, str>, SqlError> {
        find(name).map(|it| it.name.into()).or_else(|| custom(name)).ok_or_else(|| unknown(name))
    }

    /// The names and values of the settings that an application has defined.
    pub(crate) fn custom(&self) -> impl Iterator<Item = (&str, &str)> {
        let names = self.initial.keys().filter(|name| matches!(name, Cow::Owned(_)));
        names.map(|name| (name.as_ref(), self.given(name).unwrap_or_default()))
    }

    fn value<'s>(&'s self, setting: &'s Setting) -> &'s str {
        match setting.name {
            "transaction_isolation" | "default_transaction_isolation" => {
                self.isolation(None).name()
            }
            name => self.given(name).unwrap_or(setting.default),
        }
    }

    fn given(&self, name: &str) -> Option<&str> {
        let maps = [&self.local, &self.changed, &self.initial];
        maps.into_iter().find_map(|map| map.get(name)).map(String::as_str)
    }

    /// The level of a transaction that asks for `wanted`, or for none.
    pub(super) fn isolation(&self, wanted: Option<&str>) -> Level {
        if !self.has_weak_isolation {
            return Level::Serializable;
        }
        let name = wanted.or_else(|| self.given("default_transaction_isolation"));
        let level = name.map_or(Level::ReadCommitted, Level::named);
        // An optimistic transaction has one snapshot.
        if self.preset().is_optimistic() { level.max(Level::RepeatableRead) } else { level }
    }

    /// Changes a value; what the client has to be told, if anything.
    ///
    /// # Errors
    /// `42704` for an unknown name, `22023` for a value it doesn't take, `55P02` for one that can't
    /// be changed.
    pub(crate) fn set(
        &mut self,
        name: &str,
        value: &str,
    ) -> Result<Option<(String, String)>, SqlError> {
        self.set_for(name, value, false)
    }

    /// The same; with `local`, until the end of the transaction.
    pub(crate) fn set_for(
        &mut self,
        name: &str,
        value: &str,
        local: bool,
    ) -> Result<Option<(String, String)>, SqlError> {
        let Some(setting) = find(name) else {
            let name = Self::canonical_name(name)?;
            // As in PostgreSQL, it is empty from now on whenever it has no value.
            self.initial.entry(name.clone()).or_default();
            self.store(name, value.to_owned(), local);
            return Ok(None);
        };
        if matches!(setting.kind, Kind::ReadOnly) {
            let message = format!("parameter \"{}\" cannot be changed", setting.name);
            return Err(SqlError::new(SqlState::CANT_CHANGE_RUNTIME_PARAM, message));
        }
        let value = normalized(setting, value, self.value(setting))?;
        self.check_protocol(setting, &value)?;
        self.store(setting.name.into(), value.clone(), local);
        Ok(setting.reported.then(|| (setting.name.to_owned(), value)))
    }

    fn store(&mut self, name: Name, value: String, local: bool) {
        self.parsed.clear();
        if local {
            self.local.insert(name, value);
        } else {
            self.local.remove(&name);
            self.changed.insert(name, value);
        }
    }

    /// Some protocols need every transaction of the cluster to take part.
    fn check_protocol(&self, setting: &Setting, wanted: &str) -> Result<(), SqlError> {
        let stays = Protocol::named(wanted).is_none_or(|it| self.preset().can_switch_to(it));
        if setting.name != "meridian.commit_protocol" || stays {
            return Ok(());
        }
        let message = format!("cannot change the commit protocol to \"{wanted}\" in this cluster");
        Err(SqlError::new(SqlState::CANT_CHANGE_RUNTIME_PARAM, message)
            .detail("Whether a cluster uses \"calvin\", \"hlc\" or \"oracle\" is fixed when it is created.")
            .hint("Start another cluster with --protocol."))
    }

    /// Back to the initial value.
    ///
    /// # Errors
    /// `42704` for an unknown name.
    pub(crate) fn reset(&mut self, name: &str) -> Result<Option<(String, String)>, SqlError> {
        let name = Self::canonical_name(name)?;
        self.parsed.clear();
        let changed = self.local.remove(&name).is_some();
        let changed = self.changed.remove(&name).is_some() || changed;
        let Some(setting) = find(&name) else {
            self.initial.entry(name).or_default();
            return Ok(None);
        };
        let report = changed && setting.reported;
        Ok(report.then(|| (setting.name.to_owned(), self.value(setting).to_owned())))
    }

    /// The role that SET ROLE has chosen.
    pub(crate) fn role(&self) -> Option<&str> {
        self.given("role").filter(|role| *role != NO_ROLE)
    }

    /// Sets `is_superuser`, and returns what the client has to be told.
    pub(crate) fn set_superuser(&mut self, is_superuser: bool) -> Option<(String, String)> {
        (!is_superuser).then(|| {
            self.initial.insert("is_superuser".into(), "off".to_owned());
            ("is_superuser".to_owned(), "off".to_owned())
        })
    }

    /// Everything but the role back to its initial value.
    pub(crate) fn reset_all(&mut self) -> Vec<(String, String)> {
        let changed: Vec<_> = self
            .changed
            .keys()
            .chain(self.local.keys())
            .filter(|name| *name != "role")
            .cloned()
            .collect();
        changed.into_iter().filter_map(|name| self.reset(&name).ok().flatten()).collect()
    }

    /// Name, value and description of every setting.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&'static str, &str, &'static str)> {
        SETTINGS.iter().map(|s| (s.name, self.value(s), s.description))
    }

    /// The names and values that another node's session would not have by default. The isolation level
    /// depends on the node's options.
    pub(crate) fn for_forwarding(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let may_differ =
            |it: &&Setting| self.given(it.name).is_some() || it.name.ends_with("_isolation");
        SETTINGS.iter().filter(may_differ).map(|it| (it.name, self.value(it)))
    }

    /// Those that a client is told at the start.
    pub(crate) fn reported(&self) -> Vec<(String, String)> {
        let reported = SETTINGS.iter().filter(|setting| setting.reported);
        reported.map(|s| (s.name.to_owned(), self.value(s).to_owned())).collect()
    }

    fn parsed(&self) -> &Parsed {
        self.parsed.get(|name| self.get(name).map_or("", |(_, value)| value))
    }

    pub(crate) fn format(&self) -> SessionFormat {
        self.parsed().format.clone()
    }

    /// The transaction is over: what was set for it is forgotten.
    pub(crate) fn end_local(&mut self) {
        if !self.local.is_empty() {
            self.local.clear();
            self.parsed.clear();
        }
    }

    pub(crate) fn is_on(&self, name: &str) -> bool {
        self.get(name).is_ok_and(|(_, value)| value == "on")
    }

    pub(crate) fn application_name(&self) -> &str {
        &self.parsed().application_name
    }

    pub(crate) fn reports_waits(&self) -> bool {
        self.parsed().reports_waits
    }

    pub(crate) fn statement_timeout(&self) -> Option<Duration> {
        self.parsed().statement_timeout
    }

    pub(crate) fn lock_timeout(&self) -> Option<Duration> {
        self.parsed().lock_timeout
    }

    pub(crate) fn idle_in_transaction_timeout(&self) -> Option<Duration> {
        self.parsed().idle_in_transaction_timeout
    }

    /// How many bytes the operators of a query may hold.
    pub(crate) fn max_query_memory(&self) -> usize {
        self.parsed().max_query_memory
    }

    /// How many bytes a transaction may write.
    pub(crate) fn max_transaction_size(&self) -> usize {
        self.parsed().max_transaction_size
    }

    /// How the session's transactions commit.
    pub(crate) fn protocol(&self) -> CommitProtocol {
        self.preset().into()
    }

    /// The same with its concurrency control and atomic commit.
    pub(crate) fn preset(&self) -> Protocol {
        self.parsed().preset
    }

    pub(crate) fn read_staleness(&self) -> ReadStaleness {
        self.parsed().read_staleness
    }

    /// The schemas in which unqualified names are looked for.
    pub(crate) fn search_path(&self, user: &str) -> Vec<String> {
        schemas_of(self.get("search_path").map_or("public", |(_, path)| path), user)
    }
}

fn find(name: &str) -> Option<&'static Setting> {
    let lower = |byte: u8| byte.to_ascii_lowercase();
    let place =
        SETTINGS.binary_search_by(|it| it.name.bytes().map(lower).cmp(name.bytes().map(lower)));
    place.ok().map(|place| &SETTINGS[place])
}

/// The name of an application's own setting, such as `app.tenant`.
fn custom(name: &str) -> Option<Name> {
    let name = name.to_lowercase();
    let is_word = |part: &str| {
        part.starts_with(|c: char| c.is_alphabetic() || c == '_')
            && part.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '$'))
    };
    let is_free = !matches!(name.split_once('.')?.0, "meridian" | "plpgsql");
    (is_free && name.split('.').all(is_word)).then(|| name.into())
}

fn unknown(name: &str) -> SqlError {
    let message = format!("unrecognized configuration parameter \"{name}\"");
    SqlError::new(SqlState::UNDEFINED_OBJECT, message)
}

fn normalized(setting: &Setting, value: &str, current: &str) -> Result<String, SqlError> {
    let invalid = || {
        let message = format!("invalid value for parameter \"{}\": \"{value}\"", setting.name);
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
    };
    let lower = value.to_ascii_lowercase();
    match setting.kind {
        Kind::Text => Ok(value.to_owned()),
        Kind::Path => match path_entries(value) {
            Ok(_) => Ok(value.to_owned()),
            Err(_) => Err(invalid().detail("List syntax is invalid.")),
        },
        Kind::ReadOnly => Err(invalid()),
        Kind::Fixed if value.eq_ignore_ascii_case(setting.default) => Ok(setting.default.into()),
        Kind::Fixed if boolean(&lower) == Some(setting.default) => Ok(setting.default.into()),
        Kind::Fixed => Err(SqlError::unsupported(format!(
            "parameter \"{}\" supports only the value \"{}\"",
            setting.name, setting.default
        ))),
        Kind::Bool => boolean(&lower).map(str::to_owned).ok_or_else(|| {
            SqlError::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("parameter \"{}\" requires a Boolean value", setting.name),
            )
        }),
        Kind::Integer(low, high) => match value.trim().parse::<i64>() {
            Ok(number) if (low..=high).contains(&number) => Ok(number.to_string()),
            _ => Err(invalid()),
        },
        Kind::Staleness => match ReadStaleness::parse(&lower) {
            Some(_) => Ok(lower.trim().to_owned()),
            None => Err(invalid().hint("Write 'strong', 'exact 10s' or 'max 10s'.")),
        },
        Kind::Duration => milliseconds(&lower).map(|ms| ms.to_string()).ok_or_else(invalid),
        Kind::Size => {
            let size = bytes(&lower).filter(|size| *size > 0).ok_or_else(invalid)?;
            Ok(size.to_string())
        }
        Kind::Choice(_)
            if setting.name == "IntervalStyle"
                && matches!(lower.as_str(), "postgres_verbose" | "sql_standard") =>
        {
            Err(SqlError::unsupported(format!("the interval style {lower} is not supported")))
        }
        Kind::Choice(choices) => {
            // asyncpg sends the name of its encoding in quotes, which PostgreSQL ignores.
            let given = match setting.name {
                "client_encoding" => lower.trim_matches('\''),
                _ => &lower,
            };
            let found = choices.iter().find(|choice| choice.eq_ignore_ascii_case(given));
            let found = found.ok_or_else(|| {
                invalid().hint(format!("Available values: {}.", choices.join(", ")))
            })?;
            Ok(match (setting.name, *found) {
                ("client_encoding", _) => "UTF8",
                (_, choice) => choice,
            }
            .to_owned())
        }
        Kind::DateStyle => date_style(&lower, current).ok_or_else(invalid),
        Kind::Zone => {
            let value = value.trim_matches('\'');
            let local = matches!(lower.as_str(), "default" | "local");
            let zone = if local { Ok(TimeZone::utc()) } else { TimeZone::parse(value) };
            zone.map(|zone| zone.name().to_owned()).map_err(|_| invalid())
        }
    }
}

fn boolean(text: &str) -> Option<&'static str> {
    match text {
        "on" | "true" | "yes" | "1" | "t" | "y" => Some("on"),
        "off" | "false" | "no" | "0" | "f" | "n" => Some("off"),
        _ => None,
    }
}

/// A style and an order of fields. What the text leaves out stays as in `current`.
fn date_style(text: &str, current: &str) -> Option<String> {
    let (mut style, mut order) = (None, None);
    for part in text.split(',').map(|part| part.trim().trim_matches('"')) {
        let (slot, given) = match part {
            "iso" => (&mut style, "ISO"),
            "german" => (&mut style, "German"),
            "postgres" => (&mut style, "Postgres"),
            "sql" => (&mut style, "SQL"),
            "dmy" | "euro" | "european" => (&mut order, "DMY"),
            "ymd" => (&mut order, "YMD"),
            "mdy" | "us" | "noneuro" | "noneuropean" => (&mut order, "MDY"),
            _ => return None,
        };
        if slot.replace(given).is_some_and(|before| before != given) {
            return None;
        }
    }
    let current = current.split_once(", ")?;
    let order = order.or((style == Some("German")).then_some("DMY"));
    Some(format!("{}, {}", style.unwrap_or(current.0), order.unwrap_or(current.1)))
}

/// `1500`, `64kB`, `512MB`, `1GB`
fn bytes(text: &str) -> Option<usize> {
    let text = text.trim();
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let number: usize = text[..digits].parse().ok()?;
    let factor = match text[digits..].trim() {
        "" | "b" => 1,
        "kb" => 1 << 10,
        "mb" => 1 << 20,
        "gb" => 1 << 30,
        _ => return None,
    };
    number.checked_mul(factor)
}

/// `1500`, `1500ms`, `2s`, `5min`, `1h`, `1d`
fn milliseconds(text: &str) -> Option<u64> {
    let text = text.trim();
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let number: u64 = text[..digits].parse().ok()?;
    let factor = match text[digits..].trim() {
        "" | "ms" => 1,
        "s" => 1_000,
        "min" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return None,
    };
    number.checked_mul(factor).filter(|&ms| i32::try_from(ms).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_chooses_a_protocol_that_the_cluster_does_not_have() {
        let name = "meridian.commit_protocol";
        for (own, other) in [("calvin", "two_phase"), ("two_phase", "calvin")] {
            let protocol = CommitProtocol::named(own).expect("known");
            let mut settings = Settings::new("me", protocol);
            let refused = [settings.start_with(name, other), settings.set(name, other).map(drop)];
            for refused in refused {
                assert_eq!(refused.unwrap_err().sqlstate, SqlState::CANT_CHANGE_RUNTIME_PARAM);
            }
            assert_eq!(settings.protocol(), protocol);
            settings.start_with(name, own).expect("it has that");
        }
    }

    #[test]
    fn names_are_sorted_and_found_whatever_their_case() {
        let lower: Vec<_> = SETTINGS.iter().map(|s| s.name.to_ascii_lowercase()).collect();
        assert!(lower.is_sorted(), "{lower:?}");
        let settings = Settings::new("me", CommitProtocol::default());
        assert_eq!(settings.get("timezone").expect("known"), ("TimeZone", "UTC"));
        let error = settings.get("nonsense").unwrap_err();
        assert_eq!(error.sqlstate, SqlState::UNDEFINED_OBJECT);
    }

    #[test]
    fn values_are_checked_and_normalized() {
        let mut settings = Settings::new("me", CommitProtocol::default());
        for (name, value, expected) in [
            ("statement_timeout", "2s", Some("2000")),
            ("statement_timeout", "2 weeks", None),
            ("datestyle", "iso, dmy", Some("ISO, DMY")),
            ("datestyle", "german", Some("German, DMY")),
            ("datestyle", "martian", None),
            ("timezone", "-3", Some("<-03>+03")),
            ("timezone", "Middle/Earth", None),
            ("transaction_isolation", "read committed", Some("serializable")),
            ("extra_float_digits", "3", Some("3")),
            ("extra_float_digits", "4", None),
            ("client_encoding", "latin1", None),
            ("meridian.max_transaction_size", "2MB", Some("2097152")),
            ("meridian.max_transaction_size", "2 rows", None),
            ("row_security", "maybe", None),
            ("server_version", "16", None),
        ] {
            let result = settings.set(name, value);
            match expected {
                Some(expected) => {
                    result.expect(name);
                    assert_eq!(settings.get(name).expect("known").1, expected, "{name}");
                }
                None => assert!(result.is_err(), "{name} = {value}"),
            }
        }
        let reports = settings.reset_all();
        assert!(reports.contains(&("TimeZone".to_owned(), "UTC".to_owned())), "{reports:?}");
        assert!(settings.statement_timeout().is_none());
    }

    #[test]
    fn parsed_values_follow_every_change() {
        let mut settings = Settings::new("me", CommitProtocol::default());
        let steps: [(fn(&mut Settings), u64); 6] = [
            (|_| {}, 0),
            (|it| it.start_with("lock_timeout", "1").expect("taken"), 1),
            (|it| drop(it.set("lock_timeout", "2")), 2),
            (|it| drop(it.set_for("lock_timeout", "3", true)), 3),
            (Settings::end_local, 2),
            (|it| drop(it.reset_all()), 1),
        ];
        for (change, millis) in steps {
            change(&mut settings);
            assert_eq!(settings.lock_timeout().unwrap_or_default(), Duration::from_millis(millis));
        }
    }

    #[test]
    fn the_connections_own_values_are_what_reset_goes_back_to() {
        let mut settings = Settings::new("me", CommitProtocol::default());
        settings.start_with("application_name", "psql").expect("taken");
        settings.start_with("unheard_of", "x").expect("ignored");
        settings.set("application_name", "other").expect("taken");
        settings.reset("application_name").expect("known");
        assert_eq!(settings.get("application_name").expect("known").1, "psql");
    }
}
