//! Reads a Markdown page, whose tables may each have a part of the round trips.

use super::layout::Sheet;
use super::matrix::Matrix;
use super::{Problem, Table, pairs};

type Line<'a> = (usize, &'a str);

fn is_rule(line: &str) -> bool {
    line.contains('|') && line.contains('-') && line.chars().all(|c| "|-: \t".contains(c))
}

/// A row without the marks of code and the targets of links.
fn plain(row: &str) -> String {
    let mut row = row.replace('`', "");
    while let Some((head, tail)) = row.split_once("](")
        && let (Some((before, label)), Some((_, after))) =
            (head.rsplit_once('['), tail.split_once(')'))
    {
        row = [before, label, after].concat();
    }
    row
}

/// The round trips of all tables; `None` if the text is not such a page.
pub(super) fn read(text: &str) -> Option<Result<Table, Problem>> {
    let lines: Vec<Line<'_>> = (1..).zip(text.lines()).collect();
    let (mut tables, mut prose) = (Vec::new(), Vec::new());
    for block in lines.chunk_by(|one, next| one.1.contains('|') && next.1.contains('|')) {
        match block.get(1) {
            Some((_, second)) if is_rule(second) => {
                tables.push((std::mem::take(&mut prose), block));
            }
            // Rows without a header continue a plain table.
            _ if block[0].1.trim_start().starts_with('|') => return None,
            _ => prose.extend(block.iter().filter(|(_, text)| !text.trim().is_empty())),
        }
    }
    let (introduction, mut all) = (&tables.first()?.0, None::<Table>);
    for (above, rows) in &tables {
        let text = rows.iter().map(|(_, row)| plain(row.trim().strip_prefix('|').unwrap_or(row)));
        let mut sheet = Sheet::split(&text.collect::<Vec<_>>().join("\n"), b'|');
        sheet.records.iter_mut().for_each(|record| record.line += rows[0].0 - 1);
        let heading =
            above.iter().rfind(|it: &&Line<'_>| it.1.starts_with('#')).map_or("", |it| it.1);
        if tables.len() > 1
            && pairs::is_other_quantity(&format!("{heading} {}", sheet.records.first()?.cell(0)))
        {
            continue;
        }
        // The nearest text that states a unit decides.
        for (line, text) in above.iter().rev().chain(introduction).chain(&prose) {
            sheet.add_note(*line, text);
        }
        let merged = match sheet.table() {
            Some(Ok(table)) if all.is_none() => {
                all = Some(table);
                continue;
            }
            Some(Ok(table)) => all.as_mut()?.merge(table),
            Some(Err(problem)) if tables.len() == 1 || Matrix::at(&sheet, 0).is_some() => {
                Err(problem)
            }
            // A page may also have tables about other things.
            _ => continue,
        };
        if let Err(problem) = merged {
            return Some(Err(problem));
        }
    }
    all.map(Ok)
}
