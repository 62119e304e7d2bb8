//! Parsers for the options of automatic splits and merges.

use std::time::Duration;

/// The smallest size at which tablets may be split.
const MIN_SIZE: u64 = 1 << 10;
/// The longest window of requests.
const MAX_WINDOW: Duration = Duration::from_mins(10);

/// How windows and waits look.
const DURATIONS: &str = "durations look like 10s or 5m";

/// A value, or `off`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit<T> {
    /// None.
    Off,
    /// That.
    At(T),
}

impl<T> From<Limit<T>> for Option<T> {
    fn from(limit: Limit<T>) -> Self {
        match limit {
            Limit::Off => None,
            Limit::At(value) => Some(value),
        }
    }
}

fn limit<T>(text: &str, parse: impl FnOnce(&str) -> Result<T, String>) -> Result<Limit<T>, String> {
    if text == "off" { Ok(Limit::Off) } else { parse(text).map(Limit::At) }
}

/// Parses a number of bytes with a unit, or `off`.
///
/// # Errors
/// A message, if it is no size or too small.
pub fn size(text: &str) -> Result<Limit<u64>, String> {
    limit(text, |text| {
        let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
        let (number, unit) = text.split_at(digits);
        let unit = match unit.trim() {
            "B" => Some(1),
            "KiB" => Some(1 << 10),
            "MiB" => Some(1 << 20),
            "GiB" => Some(1_u64 << 30),
            _ => None,
        };
        let number: Option<u64> = number.parse().ok();
        let bytes = number.zip(unit).and_then(|(number, unit)| number.checked_mul(unit));
        match bytes {
            None => Err("not a size (sizes look like 64MiB, 512KiB or off)".to_owned()),
            Some(bytes) if bytes < MIN_SIZE => Err("smaller than the minimum of 1KiB".to_owned()),
            Some(bytes) => Ok(bytes),
        }
    })
}

/// Parses a number of requests per second, or `off`.
///
/// # Errors
/// A message, if it is not a positive integer.
pub fn load(text: &str) -> Result<Limit<u32>, String> {
    limit(text, |text| match text.parse() {
        Ok(0) | Err(_) => Err("not a number of requests per second (at least 1) or off".to_owned()),
        Ok(load) => Ok(load),
    })
}

fn duration(text: &str, most: Duration) -> Result<Duration, String> {
    let parsed = humantime::parse_duration(text)
        .map_err(|error| format!("not a duration: {error} ({DURATIONS})"))?;
    if (Duration::from_secs(1)..=most).contains(&parsed) {
        return Ok(parsed);
    }
    Err(if parsed > most {
        "longer than the maximum of 10m"
    } else {
        "shorter than the minimum of 1s"
    }
    .into())
}

/// Parses the window over which requests are counted.
///
/// # Errors
/// A message, if it is no duration or out of range.
pub fn window(text: &str) -> Result<Duration, String> {
    duration(text, MAX_WINDOW)
}

/// Parses how long adjacent tablets must be idle before a merge, or `off`.
///
/// # Errors
/// A message, if it is no duration or out of range.
pub fn wait(text: &str) -> Result<Limit<Duration>, String> {
    limit(text, |text| duration(text, Duration::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_units() {
        for (text, bytes) in
            [("1KiB", 1 << 10), ("64MiB", 64 << 20), ("2 GiB", 2 << 30), ("5000B", 5_000)]
        {
            assert_eq!(size(text), Ok(Limit::At(bytes)), "{text}");
        }
        assert_eq!(size("off"), Ok(Limit::Off));
        for text in ["", "64", "MiB", "64MB", "-1MiB", "1.5GiB", "99999999999GiB"] {
            assert!(size(text).expect_err(text).contains("64MiB"), "{text}");
        }
        assert!(size("1023B").expect_err("too small").contains("1KiB"));
    }

    #[test]
    fn loads_and_durations_are_checked() {
        assert_eq!((load("2500"), load("off")), (Ok(Limit::At(2_500)), Ok(Limit::Off)));
        for text in ["0", "-3", "many", "5000000000"] {
            assert!(load(text).is_err(), "{text}");
        }
        assert_eq!(window("30s"), Ok(Duration::from_secs(30)));
        assert_eq!(wait("1h"), Ok(Limit::At(Duration::from_secs(3_600))));
        assert_eq!(wait("off"), Ok(Limit::Off));
        for (text, part) in [("11m", "10m"), ("10ms", "1s"), ("soon", "10s or 5m"), ("off", "10s")]
        {
            assert!(window(text).expect_err(text).contains(part), "{text}");
        }
    }
}
