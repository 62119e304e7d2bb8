//! A table that is written as CSV, as HTML and to the terminal.

use super::rows::{field, formatted};
use super::tables;

const OMITTED_IF_ZERO: [&str; 2] = ["failures", "epoch_wait_ms"];

/// Columns of texts, followed by columns of numbers.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Sheet {
    /// The names of the columns of texts.
    pub texts: Vec<String>,
    /// The name of each column of numbers, and its decimals where people read it.
    pub numbers: &'static [(&'static str, usize)],
    /// The texts and the numbers of each row.
    pub rows: Vec<(Vec<String>, Vec<Option<f64>>)>,
}

impl Sheet {
    pub(super) fn new(
        keys: &[String],
        texts: &[&str],
        numbers: &'static [(&'static str, usize)],
    ) -> Self {
        let texts = keys.iter().cloned().chain(texts.iter().map(ToString::to_string)).collect();
        Self { texts, numbers, rows: Vec::new() }
    }

    /// With a header.
    #[must_use]
    pub fn csv(&self) -> String {
        let line = |texts: &[String], rest: Vec<String>| {
            texts.iter().map(|it| field(it)).chain(rest).collect::<Vec<_>>().join(",") + "\n"
        };
        let header =
            line(&self.texts, self.numbers.iter().map(|(name, _)| (*name).to_owned()).collect());
        self.rows.iter().fold(header, |csv, (texts, numbers)| {
            let numbers = numbers
                .iter()
                .zip(self.numbers)
                .map(|(it, (_, digits))| formatted(*it, if *digits == 0 { 0 } else { 3 }));
            csv + &line(texts, numbers.collect())
        })
    }

    /// The names of the columns of numbers that are neither `hidden` nor empty, and their cells in each row.
    #[must_use]
    pub fn shown(&self, hidden: &[&str]) -> (Vec<&str>, Vec<Vec<String>>) {
        let is_shown = |at: &usize| {
            let name = self.numbers[*at].0;
            !hidden.contains(&name)
                && self
                    .rows
                    .iter()
                    .filter_map(|(_, it)| it[*at])
                    .any(|it| it > 0.0 || !OMITTED_IF_ZERO.contains(&name))
        };
        let columns: Vec<_> = (0..self.numbers.len()).filter(is_shown).collect();
        let cells = self.rows.iter().map(|(_, row)| {
            columns.iter().map(|at| formatted(row[*at], self.numbers[*at].1)).collect()
        });
        (columns.iter().map(|at| self.numbers[*at].0).collect(), cells.collect())
    }

    pub(super) fn html(&self) -> String {
        let (names, cells) = self.shown(&[]);
        let texts: Vec<_> = self.texts.iter().map(String::as_str).collect();
        tables::table(&texts, &names, self.rows.iter().map(|(texts, _)| texts.clone()).zip(cells))
    }
}
