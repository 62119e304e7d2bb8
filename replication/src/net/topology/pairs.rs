//! Reads a list with one pair of regions in each row, such as `src,dst,mean,std`.

use std::collections::BTreeMap;
use std::time::Duration;

use super::layout::{Record, Sheet};
use super::times::{self, Notation};
use super::{Problem, Table, names};

const SOURCE: &[&str] = &["src", "source", "from", "origin", "sender", "client"];
const DESTINATION: &[&str] = &["dst", "dest", "destination", "to", "target", "receiver", "server"];

/// Words that make a column one of round trips.
const ROUND_TRIP: &[&str] = &["rtt", "latency", "ping", "round", "roundtrip", "delay", "time"];

/// The statistics of round trips that are used, the preferred one first.
const STATISTICS: [&[&str]; 2] = [&["mean", "avg", "average"], &["median", "p50"]];

/// Words in the names of columns with other statistics or quantities.
const OTHER: &[&str] = &[
    "std",
    "stddev",
    "stdev",
    "sd",
    "dev",
    "mdev",
    "deviation",
    "variance",
    "jitter",
    "min",
    "max",
    "minimum",
    "maximum",
    "p90",
    "p95",
    "p99",
    "loss",
    "count",
    "samples",
    "bandwidth",
    "throughput",
    "mbps",
    "gbps",
    "distance",
    "km",
    "miles",
    "hops",
    "cost",
    "price",
    "id",
    "timestamp",
];

/// Words in the name of a column that tells the samples of one pair apart.
const SAMPLE: &[&str] = &["timestamp", "date", "datetime", "ts", "sample", "seq", "run", "trial"];

/// Whether a heading names another statistic or quantity than the typical round trip.
pub(super) fn is_other_quantity(heading: &str) -> bool {
    has_word(heading, OTHER) && !STATISTICS.iter().any(|words| has_word(heading, words))
}

/// The words of a column name, in lower case: `srcRegion_name` has `src`, `region` and `name`.
fn words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut previous = ' ';
    for c in name.chars() {
        if c.is_uppercase() && previous.is_lowercase() {
            spaced.push(' ');
        }
        spaced.push(if c.is_alphanumeric() { c } else { ' ' });
        previous = c;
    }
    spaced.split_whitespace().map(str::to_lowercase).collect()
}

fn has_word(name: &str, wanted: &[&str]) -> bool {
    words(name).iter().any(|word| wanted.contains(&word.as_str()))
}

/// The columns of a row that hold text.
fn text_columns(record: &Record) -> Vec<usize> {
    (0..record.cells.len()).filter(|column| !times::is_value(record.cell(*column))).collect()
}

/// Reads the list, if it starts with this record: a header, or else the first pair.
pub(super) fn read_at(sheet: &Sheet, start: usize) -> Option<Result<Table, Problem>> {
    let first = &sheet.records[start];
    let has_number = |record: &Record| record.cells.iter().any(|cell| times::is_number(cell));
    if first.filled() < 3 {
        return None;
    }
    let header = (!has_number(first)).then_some(first);
    let rows = sheet.records[start + usize::from(header.is_some())..].iter();
    let is_row = |row: &&Record| !row.is_remark() && header.is_none_or(|it| it.cells != row.cells);
    let rows: Vec<&Record> = rows.filter(is_row).collect();
    let ends = header.and_then(|header| named_ends(header, &rows)).or_else(|| {
        // Without known names, the first rows must all be two names and some figures.
        let names = text_columns(rows.first()?);
        let is_pair = |row: &&Record| text_columns(row) == names && has_number(row);
        let [source, destination] = names[..] else { return None };
        rows.iter().take(2).all(is_pair).then_some((source, destination))
    })?;
    let column = time_column(header, &rows, ends, first.line);
    Some(column.and_then(|column| {
        let name = header.map_or("", |header| header.cell(column));
        // The unit may also end the column's name, or stand alone in a row below it.
        let below = sheet.records.get(start + 1).map_or("", |row| row.cell(column));
        let own_unit = words(name).last().and_then(|word| times::unit(word));
        let unit = own_unit.or(times::unit(below)).or(sheet.unit(start, name)?);
        let notation = Notation::of(rows.iter().map(|row| row.cell(column)), sheet.delimiter, unit);
        let is_units = |name: &String| ["unit", "units"].contains(&name.to_lowercase().as_str());
        let units = header.and_then(|header| header.cells.iter().position(is_units));
        let is_stamp = |at: &usize| {
            *at != column
                && (has_word(first.cell(*at), SAMPLE) || words(first.cell(*at)) == ["time"])
        };
        let stamps: Vec<usize> =
            (0..header.map_or(0, |it| it.cells.len())).filter(is_stamp).collect();
        read(&rows, first.cells.len(), ends, (column, units), &stamps, notation)
    }))
}

/// The columns of source and destination, if the header names them.
fn named_ends(header: &Record, rows: &[&Record]) -> Option<(usize, usize)> {
    let named = |wanted: &[&str], other: Option<usize>| {
        let is_match =
            |column: &usize| Some(*column) != other && has_word(header.cell(*column), wanted);
        let mut columns = (0..header.cells.len()).filter(is_match);
        // Of `src_provider` and `src_region`, the region counts.
        let region = columns.clone().find(|column| has_word(header.cell(*column), &["region"]));
        region.or_else(|| columns.next())
    };
    let source = named(SOURCE, None)?;
    let destination = named(DESTINATION, Some(source))?;
    (!rows.is_empty()).then_some((source, destination))
}

/// The column that holds the round trips.
fn time_column(
    header: Option<&Record>,
    rows: &[&Record],
    (source, destination): (usize, usize),
    line: usize,
) -> Result<usize, Problem> {
    let name = |column: usize| header.map_or("", |header| header.cell(column));
    let width = header.unwrap_or(rows[0]).cells.len();
    let numeric: Vec<usize> = (0..width)
        .filter(|column| ![source, destination].contains(column))
        .filter(|column| rows.iter().any(|row| times::is_number(row.cell(*column))))
        .filter(|column| !has_word(name(*column), OTHER))
        .collect();
    let named = |columns: &[usize], wanted: &[&str]| -> Vec<usize> {
        columns.iter().copied().filter(|column| has_word(name(*column), wanted)).collect()
    };
    let mut evident: Vec<usize> = numeric.iter().copied().filter(|it| is_time(name(*it))).collect();
    // Beside a column of values, `time` may be when they were measured.
    if matches!(evident[..], [only] if words(name(only)) == ["time"]) {
        evident.extend(named(&numeric, &["value"]));
    }
    let mut choices = STATISTICS.map(|statistic| named(&evident, statistic)).to_vec();
    let unstamped = numeric.iter().copied().filter(|it| !has_word(name(*it), SAMPLE)).collect();
    choices.extend([evident, unstamped, numeric]);
    let message = match &choices.into_iter().find(|it| !it.is_empty()).unwrap_or_default()[..] {
        [column] => return Ok(*column),
        [] => "no column holds round-trip times; name one `rtt` or `mean`".to_owned(),
        several => {
            let numbers: Vec<String> = several.iter().map(|it| (it + 1).to_string()).collect();
            format!(
                "each of columns {} may hold the round trip; add a header that calls only one of \
                 them `mean`",
                numbers.join(", ")
            )
        }
    };
    Err(Problem::new(line, message))
}

/// Whether a column's name speaks of round trips, or consists only of statistics and units.
fn is_time(name: &str) -> bool {
    let is_plain = |word: &String| {
        times::unit(word).is_some() || STATISTICS.iter().any(|words| words.contains(&word.as_str()))
    };
    has_word(name, ROUND_TRIP) || !name.is_empty() && words(name).iter().all(is_plain)
}

/// The rows of a pair that differ in the columns `stamps` are samples, whose mean is taken.
fn read(
    rows: &[&Record],
    width: usize,
    (source, destination): (usize, usize),
    (column, units): (usize, Option<usize>),
    stamps: &[usize],
    notation: Notation,
) -> Result<Table, Problem> {
    let (mut table, mut samples) = (Table::default(), BTreeMap::<_, BTreeMap<_, _>>::new());
    for row in rows {
        if row.cells.iter().skip(width).any(|cell| !cell.is_empty()) {
            let message = format!(
                "the row has {} cells for {width} columns; with decimal commas, separate fields \
                 by semicolons or quote them",
                row.cells.len()
            );
            return Err(Problem::new(row.line, message));
        }
        if row.cell(destination).is_empty() && names::is_summary(row.cell(source)) {
            continue;
        }
        let from = table.region(row.cell(source), row.line)?;
        let to = table.region(row.cell(destination), row.line)?;
        let unit = units.filter(|_| times::is_number(row.cell(column)));
        let cell = format!("{}{}", row.cell(column), unit.map_or("", |units| row.cell(units)));
        if let Some(time) = notation.time(&cell, row.line)? {
            let stamp: Vec<&str> = stamps.iter().map(|at| row.cell(*at)).collect();
            let first =
                *samples.entry((from, to)).or_default().entry(stamp).or_insert((time, row.line));
            table.check_same((from, to), first, (time, row.line)).map_err(|mut problem| {
problem.message += "; samples are averaged if a column such as `sample` or `timestamp` tells them apart";
problem
})?;
        }
    }
    for (pair, samples) in samples {
        // A sample of zero is a failed probe.
        let times = samples.values().map(|(time, _)| time.as_micros()).filter(|it| *it > 0);
        let mean = times.clone().sum::<u128>() / times.count().max(1) as u128;
        let line = samples.values().map(|(_, line)| *line).min().unwrap_or(1);
        table.insert(pair, Duration::from_micros(u64::try_from(mean).unwrap_or(u64::MAX)), line)?;
    }
    Ok(table)
}
