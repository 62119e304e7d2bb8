//! A page that stands alone: what was run, plots, all numbers, and how to repeat it.

use std::fmt::Write as _;

use super::{COLUMNS, Plot, escaped, rows};
use crate::experiments::outcome::Results;

const STYLE: &str = "\
body { font: 16px/1.5 system-ui, sans-serif; max-width: 60rem; margin: 2rem auto; padding: 0 1rem; color: #1a1a1a }
h1 { line-height: 1.2 }
figure { margin: 1rem 0; overflow-x: auto }
svg { width: 100%; min-width: 42rem; height: auto }
pre { background: #f3f3f3; padding: .8rem; overflow-x: auto }
.wide { overflow-x: auto }
table { border-collapse: collapse; font-size: .85rem; font-variant-numeric: tabular-nums }
th, td { padding: .25rem .6rem; border-bottom: 1px solid #ddd; text-align: right; white-space: nowrap }
th.text, td.text { text-align: left }";

/// The page.
#[must_use]
pub fn page(results: &Results, plots: &[Plot]) -> String {
    let settings = results.runs.first().map(|run| &run.settings);
    let title = settings.map(|settings| settings.title.as_str()).filter(|title| !title.is_empty());
    let title = escaped(title.unwrap_or(&results.name));
    let mut page = format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n<title>{title}</title>\n\
         <style>{STYLE}</style>\n</head>\n<body>\n<h1>{title}</h1>\n"
    );
    for paragraph in settings.map_or("", |settings| &settings.about).split("\n\n") {
        if !paragraph.trim().is_empty() {
            let _ = writeln!(page, "<p>{}</p>", escaped(paragraph.trim()));
        }
    }
    let (done, planned) = (results.runs.len(), results.planned);
    if done < planned {
        let _ = writeln!(page, "<p><strong>{done} of {planned} runs are done.</strong></p>");
    }
    for plot in plots {
        let _ =
            writeln!(page, "<figure aria-label=\"{}\">{}</figure>", escaped(&plot.title), plot.svg);
    }
    let _ = write!(page, "<h2>Numbers</h2>\n{}", table(results));
    page += &lists(results);
    let _ = write!(
        page,
        "<h2>To repeat it</h2>\n<pre>{}</pre>\n<p>{}. The experiment:</p>\n<pre>{}</pre>\n</body>\n</html>\n",
        escaped(&results.command),
        escaped(&results.version),
        escaped(&results.text)
    );
    page
}

/// What went wrong: attempts that failed, by their cause, and what must not be.
fn lists(results: &Results) -> String {
    let mut rows = String::new();
    let mut violations = String::new();
    for run in &results.runs {
        let values = escaped(&run.values.join(", "));
        for (cause, times) in &run.outcome.measured.failures {
            let cause = escaped(cause);
            let _ = writeln!(
                rows,
                "<tr><td class=\"text\">{values}</td><td class=\"text\">{cause}</td><td>{times}</td></tr>"
            );
        }
        for violation in run.outcome.violations.iter().flatten() {
            let _ = writeln!(violations, "<pre>{values}\n{}</pre>", escaped(violation));
        }
    }
    let mut lists = String::new();
    if !violations.is_empty() {
        let _ = write!(lists, "<h2>Violations</h2>\n{violations}");
    }
    if !rows.is_empty() {
        let _ = write!(
            lists,
            "<h2>Attempts that failed</h2>\n<div class=\"wide\"><table>\n\
             <tr><th class=\"text\">run</th><th class=\"text\">cause</th><th>times</th></tr>\n{rows}</table></div>\n"
        );
    }
    lists
}

fn table(results: &Results) -> String {
    let all = rows(results);
    // What nobody has measured is left out.
    let shown: Vec<usize> =
        (0..COLUMNS.len()).filter(|at| all.iter().any(|row| row.numbers[*at].is_some())).collect();
    let mut table = "<div class=\"wide\"><table>\n<tr>".to_owned();
    for name in results.swept.iter().map(String::as_str).chain(["transaction", "region"]) {
        let _ = write!(table, "<th class=\"text\">{}</th>", escaped(name));
    }
    for at in &shown {
        let _ = write!(table, "<th>{}</th>", COLUMNS[*at].0.replace('_', " "));
    }
    table += "</tr>\n";
    for row in &all {
        table += "<tr>";
        for text in row.values.iter().chain([&row.transaction, &row.region]) {
            let _ = write!(table, "<td class=\"text\">{}</td>", escaped(text));
        }
        let numbers: Vec<String> = row.shown().collect();
        for at in &shown {
            let _ = write!(table, "<td>{}</td>", numbers[*at]);
        }
        table += "</tr>\n";
    }
    table + "</table></div>\n"
}
