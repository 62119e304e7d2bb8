//! The settings of a session that decide how values are read and written as text.

pub(crate) mod dates;
mod options;
pub(crate) mod zone;

use std::fmt;

pub use self::options::{session_format, set_session_format};
use self::zone::TimeZone;
use crate::error::SqlError;

const ISO_INTERVALS: &str = "iso_8601";

/// A session's `TimeZone`, `DateStyle`, `IntervalStyle` and `extra_float_digits`. `bytea_output` is
/// always `hex`.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct SessionFormat {
    /// The setting `TimeZone`.
    pub time_zone: TimeZone,
}

/// The settings other than the time zone. They are kept inside [`TimeZone`], because programs build
/// a [`SessionFormat`] with a struct literal, which another field would break.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Style {
    date_output: DateOutput,
    date_order: DateOrder,
    /// `extra_float_digits`, if it is zero or less.
    extra_float_digits: Option<i8>,
    has_iso_intervals: bool,
}

/// How dates are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum DateOutput {
    #[default]
    Iso,
    German,
    Postgres,
    Sql,
}

impl DateOutput {
    /// What precedes the order in `DateStyle`.
    fn prefix(self) -> &'static str {
        match self {
            Self::Iso => "",
            Self::German => "German, ",
            Self::Postgres => "Postgres, ",
            Self::Sql => "SQL, ",
        }
    }
}

/// How an ambiguous date such as `03/04/05` is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum DateOrder {
    /// Month, day, year.
    #[default]
    Mdy,
    /// Day, month, year.
    Dmy,
    /// Year, month, day.
    Ymd,
}

impl DateOrder {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Mdy => "MDY",
            Self::Dmy => "DMY",
            Self::Ymd => "YMD",
        }
    }
}

impl SessionFormat {
    /// The format for the values of the three settings, as SHOW prints them.
    ///
    /// # Errors
    /// For an unknown time zone.
    pub fn new(zone: &str, date_style: &str, float_digits: &str) -> Result<Self, SqlError> {
        let mut orders = [DateOrder::Dmy, DateOrder::Ymd].into_iter();
        let date_order = orders.find(|order| date_style.ends_with(order.name()));
        let mut time_zone = TimeZone::parse(zone)?;
        let mut outputs = [DateOutput::German, DateOutput::Postgres, DateOutput::Sql].into_iter();
        time_zone.style = Style {
            date_output: outputs
                .find(|output| date_style.starts_with(output.prefix()))
                .unwrap_or_default(),
            date_order: date_order.unwrap_or_default(),
            extra_float_digits: float_digits.parse().ok().filter(|digits| *digits <= 0),
            has_iso_intervals: false,
        };
        Ok(Self { time_zone })
    }

    /// Reads what `Display` writes.
    ///
    /// # Errors
    /// For a text that `Display` did not write.
    pub fn parse(text: &str) -> Result<Self, SqlError> {
        let mut parts = text.split('\n');
        let mut next = || parts.next().unwrap_or_default();
        Ok(Self::new(next(), next(), next())?.with_interval_style(next()))
    }

    /// The same format with this value of `IntervalStyle`.
    #[must_use]
    pub fn with_interval_style(mut self, style: &str) -> Self {
        self.time_zone.style.has_iso_intervals = style == ISO_INTERVALS;
        self
    }

    pub(crate) fn has_iso_intervals(&self) -> bool {
        self.time_zone.style.has_iso_intervals
    }

    /// The order of the fields in an ambiguous date.
    #[must_use]
    pub fn date_order(&self) -> DateOrder {
        self.time_zone.style.date_order
    }

    /// The same format with another order of date fields.
    #[must_use]
    pub fn with_date_order(mut self, order: DateOrder) -> Self {
        self.time_zone.style.date_order = order;
        self
    }

    pub(crate) fn date_output(&self) -> DateOutput {
        self.time_zone.style.date_output
    }

    /// The same format with dates in ISO 8601, as JSON has them under every `DateStyle`.
    #[must_use]
    pub fn with_iso_dates(mut self) -> Self {
        self.time_zone.style.date_output = DateOutput::Iso;
        self
    }

    /// How many digits to add to a float type's precision. `None` asks for the shortest text that
    /// is read back exactly.
    pub(crate) fn extra_float_digits(&self) -> Option<i8> {
        self.time_zone.style.extra_float_digits
    }
}

/// The name of the time zone, followed by the other settings unless they are the defaults. Views
/// store this form, and plans send it to other nodes.
impl fmt::Display for SessionFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.time_zone.name())?;
        let style = self.time_zone.style;
        if style == Style::default() {
            return Ok(());
        }
        write!(
            f,
            "\n{}{}\n{}",
            style.date_output.prefix(),
            style.date_order.name(),
            style.extra_float_digits.unwrap_or(1)
        )?;
        if style.has_iso_intervals { write!(f, "\n{ISO_INTERVALS}") } else { Ok(()) }
    }
}
