//! The bandwidth of a link, as experiment files write it.

use std::fmt;
use std::num::NonZeroU64;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A bandwidth such as `100Mbit`, `1.5Gbit/s` or `10MB/s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Bandwidth {
    /// Bytes per second.
    pub bytes: NonZeroU64,
}

/// Bits per second. Less than the first would starve the heartbeats.
const LIMITS: (f64, f64) = (1e5, 1e13);

impl FromStr for Bandwidth {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || format!("{text:?}: bandwidths look like 100Mbit, 1Gbit or 10MB");
        let unit_at = text.find(|c: char| c.is_ascii_alphabetic()).ok_or_else(invalid)?;
        let (number, unit) = text.split_at(unit_at);
        let number: f64 = number.trim().parse().map_err(|_| invalid())?;
        let (factor, unit) = match unit.split_at_checked(1) {
            Some(("k" | "K", unit)) => (1e3, unit),
            Some(("M", unit)) => (1e6, unit),
            Some(("G", unit)) => (1e9, unit),
            _ => (1.0, unit),
        };
        let bits = match unit.trim_end_matches("/s") {
            "bit" | "bps" | "b" => number * factor,
            "B" => number * factor * 8.0,
            _ => return Err(invalid()),
        };
        if !(LIMITS.0..=LIMITS.1).contains(&bits) {
            return Err(format!("{text:?}: the bandwidth must be from 100kbit to 10000Gbit"));
        }
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "checked above"
        )]
        NonZeroU64::new((bits / 8.0).round() as u64).map(|bytes| Self { bytes }).ok_or_else(invalid)
    }
}

impl fmt::Display for Bandwidth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}B", self.bytes)
    }
}

impl TryFrom<String> for Bandwidth {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Bandwidth> for String {
    fn from(bandwidth: Bandwidth) -> Self {
        bandwidth.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bits_and_bytes_are_told_apart() {
        for text in ["80Mbit", "80 Mbit/s", "80Mbps", "0.08Gbit", "10MB", "10000kB/s", "10000000B"]
        {
            assert_eq!(text.parse::<Bandwidth>().unwrap().to_string(), "10000000B", "{text}");
        }
        for text in ["", "100", "Mbit", "10M", "10mbit", "-1Gbit", "0Mbit", "1bit", "1e99bit", "1é"]
        {
            assert!(text.parse::<Bandwidth>().is_err(), "{text}");
        }
    }
}
