//! Reads a matrix: the header names the destinations, and each row starts with its source.

use std::collections::BTreeSet;
use std::time::Duration;

use super::layout::{Record, Sheet};
use super::names::{self, find, folded};
use super::table::MAX_REGIONS;
use super::times::{self, Notation};
use super::{Problem, Table};

/// A matrix whose first column names the sources.
#[derive(Debug)]
pub(super) struct Matrix {
    /// The index of the header among the sheet's records.
    start: usize,
    /// The header's cell above the sources.
    corner: String,
    /// The names of the other columns.
    columns: Vec<String>,
    /// The records below the header.
    body: Vec<Record>,
}

/// A row of a matrix.
struct Row<'a> {
    line: usize,
    name: &'a str,
    /// The column of the same region, if there is one.
    diagonal: Option<usize>,
    cells: &'a [String],
}

impl Matrix {
    /// Takes the sources from column `label`. Leaves out columns that are no regions: row numbers
    /// in front of the sources, and notes.
    fn new(sheet: &Sheet, start: usize, label: usize) -> Self {
        let header = &sheet.records[start];
        let body = sheet.records[start + 1..].iter().filter(|row| row.cells != header.cells);
        let body: Vec<&Record> = body.take(2 * MAX_REGIONS).collect();
        let sources: BTreeSet<String> = body.iter().map(|row| folded(row.cell(label))).collect();
        let is_other = |column: &usize| {
            let name = header.cell(*column);
            let mut cells = body.iter().map(|row| row.cell(*column));
            // One unreadable cell is a mistake; a whole column of them holds notes.
            let is_note = body.len() > 1
                && !name.is_empty()
                && !cells.clone().any(times::is_number)
                && !cells.all(times::is_value);
            let has_row = !name.is_empty() && sources.contains(&folded(name));
            *column == label || !has_row && (*column < label || is_note)
        };
        let others: BTreeSet<usize> = (0..header.cells.len()).filter(is_other).collect();
        let times_of = |record: &Record| -> Vec<String> {
            let kept = record.cells.iter().enumerate().filter(|(at, _)| !others.contains(at));
            kept.map(|(_, cell)| cell.clone()).collect()
        };
        let mut columns = times_of(header);
        while columns.last().is_some_and(String::is_empty) {
            columns.pop();
        }
        let body = body.into_iter().map(|row| Record {
            line: row.line,
            cells: [vec![row.cell(label).to_owned()], times_of(row)].concat(),
        });
        Self { start, corner: header.cell(label).to_owned(), columns, body: body.collect() }
    }

    /// The matrix with its header in this record, if a column below repeats the header's names.
    pub(super) fn at(sheet: &Sheet, start: usize) -> Option<Self> {
        let header = &sheet.records[start];
        // The first row of a symmetric matrix without names equals its first column, too.
        if !header.cell(0).is_empty() && header.cells.iter().all(|cell| times::is_value(cell)) {
            return None;
        }
        let names: BTreeSet<String> = header.cells.iter().map(|name| folded(name)).collect();
        let names_regions = |column: &usize| {
            let rows = sheet.records[start + 1..].iter().take(MAX_REGIONS);
            let mut cells = rows.map(|row| row.cell(*column)).filter(|cell| !cell.is_empty());
            // Only the first column may have names that look like times.
            cells.any(|cell| {
                (*column == 0 || !times::is_value(cell)) && names.contains(&folded(cell))
            })
        };
        let mut matrix = Self::new(sheet, start, (0..header.cells.len()).find(names_regions)?);
        // R writes no cell above the sources.
        let is_full_row =
            |row: Row<'_>| row.name == matrix.corner && row.cells.len() > matrix.columns.len();
        if matrix.rows().any(is_full_row) {
            matrix.columns.insert(0, std::mem::take(&mut matrix.corner));
        }
        matrix.is_plausible().then_some(matrix)
    }

    /// The matrix in which no region has both a row and a column.
    pub(super) fn without_matching_rows(sheet: &Sheet) -> Option<Self> {
        let start = sheet.records.iter().position(|record| !record.cell(1).is_empty())?;
        let matrix = Self::new(sheet, start, 0);
        let has_times = matrix.rows().next()?.cells.iter().any(|cell| times::is_number(cell));
        (has_times && !matrix.columns.iter().any(|name| times::is_number(name))).then_some(matrix)
    }

    /// Tells a header from a title that mentions regions, and from the first of a list of pairs.
    fn is_plausible(&self) -> bool {
        let starts_with_row = self.rows().next().is_some_and(|row| {
            row.diagonal.is_some() || row.cells.iter().all(|cell| times::is_value(cell))
        });
        let has_times = |row: &Row<'_>| row.cells.first().is_none_or(|cell| times::is_value(cell));
        let is_name = |name: &String| {
            !times::is_number(name) || self.body.iter().any(|row| row.cell(0) == name)
        };
        starts_with_row
            && self.rows().any(|row| row.diagonal.is_some() && has_times(&row))
            && self.columns.iter().all(is_name)
    }

    fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        self.body.iter().filter_map(|record| {
            let (name, cells) = (record.cell(0), &record.cells[1..]);
            let diagonal = find(&self.columns, name);
            let is_row = diagonal.is_some() || !record.is_remark();
            is_row.then_some(Row { line: record.line, name, diagonal, cells })
        })
    }

    /// Reads the times.
    pub(super) fn read(&self, sheet: &Sheet) -> Result<Table, Problem> {
        let header = &sheet.records[self.start];
        let unit = sheet.unit(self.start, &self.corner)?;
        let rows: Vec<Row<'_>> = self.rows().collect();
        let cells = rows.iter().flat_map(|row| row.cells).map(String::as_str);
        let notation = Notation::of(cells, sheet.delimiter, unit);
        let is_summary = |name: &str| is_summary(name, &rows);
        let mut table = Table::default();
        let mut destinations = Vec::new();
        for name in &self.columns {
            let region = (!is_summary(name)).then(|| table.add_region(name, header.line));
            destinations.push(region.transpose()?);
        }
        let rows: Vec<&Row<'_>> = rows.iter().filter(|row| !is_summary(row.name)).collect();
        self.check_names(&rows, notation)?;
        let is_upper_triangle = self.is_upper_triangle(&rows);
        for row in rows {
            let source = table.region(row.name, row.line)?;
            table.set_line(source, row.line);
            let skipped = if is_upper_triangle {
                self.columns.len() - row.cells.len()
            } else {
                self.check_length(row, notation)?;
                0
            };
            for (cell, destination) in row.cells.iter().zip(&destinations[skipped..]) {
                let Some(destination) = destination else { continue };
                if let Some(time) = notation.time(cell, row.line)? {
                    table.insert((source, *destination), time, row.line)?;
                }
            }
        }
        Ok(table)
    }

    /// Whether every row leaves out the cells before its diagonal, or all up to and including it.
    fn is_upper_triangle(&self, rows: &[&Row<'_>]) -> bool {
        let fits = |extra: usize| {
            let length = |diagonal: usize| self.columns.len() - diagonal - extra;
            rows.iter().all(|row| row.diagonal.map(length) == Some(row.cells.len()))
        };
        fits(0) || fits(1)
    }

    /// Refuses a row whose cells cannot be assigned to columns with certainty.
    fn check_length(&self, row: &Row<'_>, notation: Notation) -> Result<(), Problem> {
        let (cells, columns) = (row.cells.len(), self.columns.len());
        let last = row.cells.last().and_then(|cell| notation.time(cell, row.line).ok()?);
        let ends_with_latency = last.is_some_and(|time| !time.is_zero());
        // A row of a lower triangle ends just before its diagonal, or on it.
        let fits = match row.diagonal {
            _ if cells >= columns => row.cells[columns..].iter().all(String::is_empty),
            Some(diagonal) if cells == diagonal => cells == 0 || ends_with_latency,
            Some(diagonal) if cells == diagonal + 1 => {
                !ends_with_latency || is_smallest(row, notation)
            }
            _ => false,
        };
        if fits {
            return Ok(());
        }
        let advice = if cells > columns {
            "with decimal commas, separate fields by semicolons or quote them"
        } else {
            "leave a blank cell for each missing figure"
        };
        let message =
            format!("row {:?} has {cells} cells for {columns} regions; {advice}", row.name);
        Err(Problem::new(row.line, message))
    }

    /// Refuses a row and a column that seem to be one region under two names, which would
    /// otherwise add a region that does not exist.
    fn check_names(&self, rows: &[&Row<'_>], notation: Notation) -> Result<(), Problem> {
        let is_in_order = rows.iter().enumerate().any(|(index, row)| row.diagonal == Some(index));
        let has_no_row = |column: usize| rows.iter().all(|row| row.diagonal != Some(column));
        for (index, row) in rows.iter().enumerate().filter(|(_, row)| row.diagonal.is_none()) {
            let is_twin = |column: &usize| {
                let cell = row.cells.get(*column).map_or("", String::as_str);
                let is_zero = notation.time(cell, row.line).ok() == Some(Some(Duration::ZERO));
                has_no_row(*column) && (is_zero || is_in_order && *column == index)
            };
            if let Some(column) = (0..self.columns.len()).find(is_twin) {
                let message = format!(
                    "row {:?} and column {:?} may be one region: spell them alike, or give each \
                     both a row and a column",
                    row.name, self.columns[column]
                );
                return Err(Problem::new(row.line, message));
            }
        }
        Ok(())
    }
}

/// Whether the last figure of a row is its smallest, as a round trip inside a region is.
fn is_smallest(row: &Row<'_>, notation: Notation) -> bool {
    let mut times = row.cells.iter().filter_map(|cell| notation.time(cell, row.line).ok()?);
    times.clone().min() == times.next_back()
}

/// Whether a name is that of a summary. A region of the same name has 0 on its diagonal.
fn is_summary(name: &str, rows: &[Row<'_>]) -> bool {
    let is_region = |row: &Row<'_>| {
        let diagonal = row.diagonal.and_then(|column| row.cells.get(column));
        row.name == name && diagonal.is_some_and(|cell| cell.parse() == Ok(0.0))
    };
    names::is_summary(name) && !rows.iter().any(is_region)
}
