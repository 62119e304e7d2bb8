//! Finds a file's delimiter, its header and its layout: a matrix, or one pair per row.

use super::matrix::Matrix;
use super::{Problem, Table, names, pairs, times};

/// The delimiters that are tried. The later one wins a tie, since commas also occur in numbers.
const DELIMITERS: [u8; 4] = *b",;\t|";

/// The header is among this many records at the start of a file.
const MAX_TITLE_ROWS: usize = 50;

/// A row of the file that is not empty.
#[derive(Debug)]
pub(super) struct Record {
    /// Counted from 1.
    pub line: usize,
    /// Trimmed and without quotes.
    pub cells: Vec<String>,
}

impl Record {
    /// A cell's text; empty beyond the end of the row.
    pub(super) fn cell(&self, column: usize) -> &str {
        self.cells.get(column).map_or("", String::as_str)
    }

    /// The number of cells that are not empty.
    pub(super) fn filled(&self) -> usize {
        self.cells.iter().filter(|cell| !cell.is_empty()).count()
    }

    /// Whether this is a comment, a one-cell note, or the rule under a Markdown header.
    pub(super) fn is_remark(&self) -> bool {
        let is_rule = self.cells.iter().all(|cell| cell.chars().all(|c| "-:=".contains(c)));
        is_rule || self.filled() == 1 || self.cell(0).starts_with('#')
    }
}

/// A file split into records with one delimiter.
#[derive(Debug)]
pub(super) struct Sheet {
    pub delimiter: u8,
    pub records: Vec<Record>,
}

impl Sheet {
    pub(super) fn split(text: &str, delimiter: u8) -> Self {
        let mut reader = csv::ReaderBuilder::new();
        reader.has_headers(false).flexible(true).delimiter(delimiter);
        let mut records = Vec::new();
        // A flexible reader of valid UTF-8 in memory has no errors to report.
        for record in reader.from_reader(text.as_bytes()).records().flatten() {
            let Some(start) = record.position() else { continue };
            // The position is that of the empty lines in front of the record.
            let rest = text.bytes().skip(usize::try_from(start.byte()).unwrap_or(usize::MAX));
            let empty_lines = rest.take_while(|byte| *byte == b'\n').count();
            let line = usize::try_from(start.line()).unwrap_or_default() + empty_lines;
            let record = Record { line, cells: record.iter().map(clean).collect() };
            if record.filled() > 0 {
                records.push(record);
            }
        }
        Self { delimiter, records }
    }

    /// Splits at white space. A unit stays with its number.
    fn of_words(text: &str) -> Self {
        let record = |(line, text): (usize, &str)| {
            if text.trim_start().starts_with('#') {
                return Record { line, cells: vec![clean(text)] };
            }
            let mut cells: Vec<String> = Vec::new();
            for word in text.split_whitespace() {
                match cells.last_mut() {
                    Some(last) if times::is_number(last) && times::unit(word).is_some() => {
                        *last += word;
                    }
                    Some(last) if word.starts_with(['(', '[']) => *last += &format!(" {word}"),
                    _ => cells.push(clean(word)),
                }
            }
            Record { line, cells }
        };
        Self {
            delimiter: b' ',
            records: (1..).zip(text.lines()).map(record).filter(|it| it.filled() > 0).collect(),
        }
    }

    /// Adds a text from around the table, which may state the unit.
    pub(super) fn add_note(&mut self, line: usize, text: &str) {
        self.records.push(Record { line, cells: vec![format!("# {text}")] });
    }

    /// How well the delimiter fits: how many cells are numbers, then how many rows it splits.
    fn fit(&self) -> (usize, usize) {
        let cells = self.records.iter().flat_map(|record| &record.cells);
        let split = self.records.iter().filter(|record| record.cells.len() > 1);
        (cells.filter(|cell| times::is_number(cell)).count(), split.count())
    }

    /// The unit that `heading` states, or else a title above the record `header` or a note below.
    ///
    /// # Errors
    /// If one of them says that the times are one-way.
    pub(super) fn unit(&self, header: usize, heading: &str) -> Result<Option<f64>, Problem> {
        let (titles, rest) = self.records.split_at(header);
        let remarks = titles.iter().chain(rest.iter().filter(|record| record.is_remark()));
        let remarks = remarks.map(|it| {
            (
                it.line,
                if self.delimiter == b' ' { vec![it.cells.join(" ")] } else { it.cells.clone() },
            )
        });
        let remarks =
            remarks.flat_map(|(line, cells)| cells.into_iter().map(move |cell| (line, cell)));
        let texts: Vec<_> =
            std::iter::once((rest[0].line, heading.to_owned())).chain(remarks).collect();
        // "Round trips, not one-way" is no objection.
        let is_one_way = |text: &str| {
            let text = names::folded(text);
            text.contains("oneway") && !text.contains("roundtrip") && !text.contains("rtt")
        };
        if let Some((line, text)) = texts.iter().find(|(_, text)| is_one_way(text)) {
            let text = text.trim_start_matches(['#', ' ']);
            let message = format!("{text:?} means one-way times; a topology needs round trips");
            return Err(Problem::new(*line, message));
        }
        Ok(texts.iter().find_map(|(_, text)| times::stated_unit(text)))
    }

    /// Reads the table, if it has a known layout.
    pub(super) fn table(&self) -> Option<Result<Table, Problem>> {
        self.read().or_else(|| Some(Matrix::without_matching_rows(self)?.read(self)))
    }

    /// Reads the table, if some record is evidently its start.
    fn read(&self) -> Option<Result<Table, Problem>> {
        (0..self.records.len().min(MAX_TITLE_ROWS)).find_map(|start| {
            let matrix = Matrix::at(self, start);
            matrix.map(|matrix| matrix.read(self)).or_else(|| pairs::read_at(self, start))
        })
    }
}

/// Trims a cell, joins the lines of a wrapped one, and removes quotes that follow a space, which
/// the CSV reader takes as text, or Markdown's emphasis.
fn clean(cell: &str) -> String {
    let cell = cell.trim_matches(|c: char| c.is_whitespace() || "\u{feff}\u{200b}".contains(c));
    let unquoted = cell.strip_prefix(['"', '“']).and_then(|rest| rest.strip_suffix(['"', '”']));
    let unquoted = unquoted.or_else(|| cell.strip_prefix("**")?.strip_suffix("**"));
    unquoted.unwrap_or(cell).trim().replace(['\n', '\u{a0}'], " ")
}

/// Reads a file that is one table.
pub(super) fn read(text: &str) -> Result<Table, Problem> {
    let sheets = DELIMITERS.map(|delimiter| Sheet::split(text, delimiter));
    let sheet = sheets.iter().max_by_key(|sheet| sheet.fit()).unwrap_or(&sheets[0]);
    // Names may have spaces, so those separate fields only if no other delimiter finds a number.
    let words = (sheet.fit().0 == 0).then(|| Sheet::of_words(text));
    let table = sheet.table().or_else(|| words?.read());
    table.unwrap_or_else(|| {
        Err(match sheet.records.first() {
            None => Problem::new(1, "the file is empty"),
            Some(first) => Problem::new(
                first.line,
                "expected a matrix whose first row and first column name the regions, or rows of \
                 src,dst,rtt; fields are separated by commas, semicolons, tabs or spaces",
            ),
        })
    })
}
