//! Reads the cells that hold round-trip times: units, decimal commas and marks for "no figure".

use std::time::Duration;

use super::Problem;

/// The longest round trip that a topology may name, in milliseconds.
const LONGEST_MILLIS: f64 = 60_000.0;

/// What publishers write for "no figure", in lower case.
const NO_FIGURE: [&str; 12] =
    ["", "-", "--", "–", "—", "x", "?", "na", "n/a", "#n/a", "null", "none"];

/// Units, and their lengths in milliseconds.
const UNITS: [(&[&str], f64); 4] = [
    (&["ms", "msec", "millis", "millisecond", "milliseconds"], 1.0),
    (&["s", "sec", "secs", "second", "seconds"], 1e3),
    (&["us", "µs", "μs", "usec", "micros", "microsecond", "microseconds"], 1e-3),
    (&["ns", "nsec", "nanosecond", "nanoseconds"], 1e-6),
];

/// The length of a unit in milliseconds.
pub(super) fn unit(name: &str) -> Option<f64> {
    UNITS.iter().find(|(names, _)| names.contains(&name)).map(|(_, millis)| *millis)
}

/// The unit that a title or column name states, as in `RTT (µs)`, `rtt_us` or `times in seconds`.
pub(super) fn stated_unit(heading: &str) -> Option<f64> {
    let heading = heading.replace('[', "(").replace(']', ")");
    let bracketed = heading.split(" (").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    let suffix = heading.rsplit_once('_').map(|(_, suffix)| suffix);
    let after_in = heading.split(" in ").skip(1);
    let after_in = after_in.filter_map(|rest| rest.split(|c: char| !c.is_alphabetic()).next());
    // "Latency in us-east" states no unit.
    let after_in = after_in.filter(|word| *word != "us");
    bracketed.chain(suffix).chain(after_in).find_map(unit)
}

fn has_no_figure(cell: &str) -> bool {
    NO_FIGURE.contains(&cell.to_lowercase().as_str()) || cell.eq_ignore_ascii_case("nan")
}

/// Splits a cell into its number, without digit-group spaces, and the length of its unit, if any.
fn split(cell: &str) -> Option<(String, Option<f64>)> {
    let number = cell.trim_end_matches(char::is_alphabetic);
    let millis = match &cell[number.len()..] {
        "" => None,
        name => Some(unit(&name.to_lowercase())?),
    };
    let groups: Vec<&str> = number.trim().split([' ', '\u{a0}', '\u{202f}', '\'', '’']).collect();
    let digits = |group: &str| group.chars().take_while(char::is_ascii_digit).count();
    let is_grouped = groups[1..].iter().all(|group| digits(group) == 3);
    let number = groups.concat().replace('−', "-");
    let is_number = number.replace([',', '.'], "").parse::<f64>().is_ok();
    (is_grouped && is_number).then_some((number, millis))
}

/// Whether a cell is a number, with or without a unit.
pub(super) fn is_number(cell: &str) -> bool {
    split(cell).is_some()
}

/// Whether a cell is a number or a mark for "no figure".
pub(super) fn is_value(cell: &str) -> bool {
    has_no_figure(cell) || is_number(cell)
}

/// Whether the number reads as groups of thousands separated by `mark`, as `1,234` does.
fn is_grouped_by(number: &str, mark: char) -> bool {
    let mut groups = number.trim_start_matches(['+', '-']).split(mark);
    let first = groups.next().unwrap_or_default();
    (1..=3).contains(&first.len()) && !first.starts_with('0') && groups.all(|it| it.len() == 3)
}

/// The decimal mark of a number, if the number alone shows it.
fn evident_mark(number: &str) -> Option<char> {
    let last = number.chars().rfind(|c| [',', '.'].contains(c))?;
    let has_both = number.contains(',') && number.contains('.');
    (has_both || !is_grouped_by(number, last)).then_some(last)
}

/// How one file writes its numbers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Notation {
    /// Some number has an evident decimal comma.
    commas: bool,
    /// Some number has an evident decimal point.
    points: bool,
    /// The fields are separated by semicolons, as they are where the decimal mark is a comma.
    semicolons: bool,
    /// The length in milliseconds of the unit of numbers that have none.
    unit: f64,
}

impl Notation {
    /// Infers the notation from all cells that hold times.
    pub(super) fn of<'a>(
        cells: impl Iterator<Item = &'a str>,
        delimiter: u8,
        unit: Option<f64>,
    ) -> Self {
        let marks: Vec<char> = cells.filter_map(|cell| evident_mark(&split(cell)?.0)).collect();
        Self {
            commas: marks.contains(&','),
            points: marks.contains(&'.'),
            semicolons: delimiter == b';',
            unit: unit.unwrap_or(1.0),
        }
    }

    /// The decimal mark of a number; `None` if it is ambiguous.
    fn mark(self, number: &str) -> Option<char> {
        evident_mark(number).or(match (number.contains(','), self.commas, self.points) {
            (true, true, false) => Some(','),
            (true, false, true) => Some('.'),
            (true, false, false) if self.semicolons => Some(','),
            (true, ..) => None,
            (false, true, false) if number.contains('.') => Some(','),
            (false, true, true) if number.contains('.') => None,
            (false, ..) => Some('.'),
        })
    }

    /// The time in a cell, to the microsecond, which is the resolution of virtual time.
    pub(super) fn time(self, cell: &str, line: usize) -> Result<Option<Duration>, Problem> {
        if has_no_figure(cell) {
            return Ok(None);
        }
        let problem = |message: &str| Problem::new(line, format!("{cell:?} {message}"));
        let not_a_time = || problem("is not a time in milliseconds");
        let (number, unit) = split(cell).ok_or_else(not_a_time)?;
        let mark = self.mark(&number).ok_or_else(|| {
            problem("is ambiguous: write decimals with a point, and thousands without a separator")
        })?;
        let separator = if mark == ',' { '.' } else { ',' };
        let whole = number.split(mark).next().unwrap_or_default();
        if whole.contains(separator) && !is_grouped_by(whole, separator) {
            return Err(not_a_time());
        }
        let number = number.replace(separator, "").replace(mark, ".");
        let millis = number.parse::<f64>().map_err(|_| not_a_time())? * unit.unwrap_or(self.unit);
        if millis < 0.0 {
            return Err(problem("is negative"));
        }
        if millis > LONGEST_MILLIS {
            return Err(problem(&format!("exceeds the longest round trip, {LONGEST_MILLIS} ms")));
        }
        let micros = (Duration::from_secs_f64(millis.abs() / 1e3).as_nanos() + 500) / 1_000;
        Ok(Some(Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))))
    }
}
