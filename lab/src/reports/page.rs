//! The report page: findings, plots, tables, and how to repeat the experiment.

use std::collections::BTreeSet;

use super::plots::{findings, headline_count};
use super::summary::cells_with_details;
use super::warnings::runs_where;
use super::{Plot, conflicts, distinct, downtime, escaped, statements, tables, warnings};
use crate::experiments::outcome::{ClusterState, Results, Run, RunDetails};
use crate::experiments::{Settings, Suite};

const STYLE: &str = "\
body { font: 16px/1.5 system-ui, sans-serif; max-width: 60rem; margin: 2rem auto; padding: 0 1rem; color: #1a1a1a; background: white }
h1 { line-height: 1.2 }
figure { margin: 1.5rem 0; overflow-x: auto }
svg { width: 100%; min-width: 42rem; height: auto }
pre { background: #f3f3f3; padding: .8rem; overflow-x: auto }
.findings { font-size: 1.1rem }
.warnings, .violations { margin: 1rem 0; padding: .1rem 1rem; border-left: 5px solid #c98a00; background: #fff8e6 }
.warnings { font-size: .9rem }
.warnings ul { padding-left: 1rem }
.unexpected { border-color: #b00020; background: #fdecee }
.scroll { overflow: auto; max-height: 36rem }
details { margin: 1rem 0 }
dt { margin-top: .5rem; font-weight: 600 }
summary { cursor: pointer; font-weight: 600 }
table { border-collapse: collapse; font-size: .8rem; font-variant-numeric: tabular-nums }
th, td { padding: .25rem .35rem; border-bottom: 1px solid #ddd; text-align: right; white-space: nowrap }
th { position: sticky; top: 0; background: #f3f3f3 }
.statements { width: 100% }
.statements th { white-space: normal }
td.sql { width: 50%; min-width: 16rem; text-align: left; white-space: normal; overflow-wrap: anywhere }
.bar { display: flex; height: .4rem }
td i, td small { color: #666 }
th.text, td.text { text-align: left }";

/// The number of violations that the page quotes, for expected and unexpected ones each.
const MAX_VIOLATIONS: usize = 20;

/// The page, as one HTML file without external resources.
#[must_use]
pub fn page(results: &Results, plots: &[Plot]) -> String {
    page_with_details(results, plots, &[])
}

/// The same, with the details of each run.
#[must_use]
pub fn page_with_details(results: &Results, plots: &[Plot], runs: &[RunDetails]) -> String {
    let settings = results.runs.first().map(|run| &run.settings);
    let cells = cells_with_details(results, runs);
    let mut page = head(title(results));
    let (done, planned) = (results.runs.len(), results.planned);
    if done < planned {
        page += &format!("<p><strong>{done} of {planned} runs are done.</strong></p>\n");
    }
    let findings = findings(results, &cells);
    if !findings.is_empty() {
        page += &format!("<p class=\"findings\">{}</p>\n", escaped(&findings.join(" ")));
    }
    page += &violations(results);
    page += &paragraphs(about(results));
    let (headlines, others) = plots.split_at(headline_count(plots));
    page.extend(headlines.iter().map(figure));
    if !settings.is_some_and(Settings::is_on_server) {
        page += &tables::guarantees(results, runs);
    }
    let warnings = warnings(results);
    if !warnings.is_empty() {
        page += "<div class=\"warnings\"><p><strong>Warnings</strong></p>\n<ul>\n";
        page.extend(warnings.iter().map(|warning| format!("<li>{}</li>\n", escaped(warning))));
        page += "</ul></div>\n";
    }
    page += "<h2>Summary</h2>\n<p>Latencies are in milliseconds; those in italics rest on too few samples.";
    if cells.iter().any(|cell| cell.runs.len() > 1) {
        page += " Values are means over the repetitions, ± the 95% confidence interval. \
                 Percentiles come from the merged histograms.";
    }
    page += &format!("</p>\n{}", tables::summary(results, &cells));
    page.extend(
        conflicts(results, runs).map(|it| format!("<h2>Retries and anomalies</h2>\n{}", it.html())),
    );
    page.extend(downtime(results, runs).as_ref().map(downtime::html));
    page.extend(statements(results, runs).as_ref().map(statements::html));
    page += &measured_clusters(results, runs);
    if !others.is_empty() {
        page += "<h2>More plots</h2>\n";
        page.extend(others.iter().map(figure));
    }
    page += &format!("<h2>Details</h2>\n{}", details("Every run", &tables::runs(results)));
    page.extend(tables::failures(results).map(|table| details("Failed attempts", &table)));
    page + &format!(
        "<h2>Repeating the experiment</h2>\n<pre>{}</pre>\n<p>{}. The experiment file:</p>\n\
         <pre>{}</pre>\n</body>\n</html>\n",
        escaped(&results.command),
        escaped(&results.version),
        escaped(&results.text)
    )
}

/// The page of a suite: the chosen plots of each finished part, and a link to its own page.
#[must_use]
pub fn suite_page(suite: &Suite, finished: &[(Results, Vec<Plot>)]) -> String {
    let mut page = head(&suite.title) + &paragraphs(&suite.about);
    for (part, (results, plots)) in suite.parts.iter().zip(finished) {
        page += &format!("<h2>{}</h2>\n{}", escaped(title(results)), paragraphs(about(results)));
        page += &violations(results);
        if part.plots.is_empty() {
            page.extend(plots[..headline_count(plots)].iter().map(figure));
        }
        for name in &part.plots {
            let chosen: String =
                plots.iter().filter(|it| it.name.starts_with(name)).map(figure).collect();
            page += &if chosen.is_empty() {
                paragraphs(&format!("There is no plot {name}."))
            } else {
                chosen
            };
        }
        page += &format!(
            "<p><a href=\"{}/report.html\">All numbers, plots and warnings</a></p>\n",
            part.folder()
        );
    }
    page + "</body>\n</html>\n"
}

fn head(title: &str) -> String {
    let title = escaped(title);
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n<title>{title}</title>\n\
         <style>{STYLE}</style>\n</head>\n<body>\n<h1>{title}</h1>\n"
    )
}

fn title(results: &Results) -> &str {
    let title = results.runs.first().map(|run| &run.settings.title);
    title.filter(|it| !it.is_empty()).unwrap_or(&results.name)
}

fn about(results: &Results) -> &str {
    results.runs.first().map_or("", |run| &run.settings.about)
}

fn paragraphs(text: &str) -> String {
    let all = text.split("\n\n").map(str::trim).filter(|it| !it.is_empty());
    all.map(|it| format!("<p>{}</p>\n", escaped(it))).collect()
}

/// Each server, placement and setting of the clocks, with the runs that had it.
fn measured_clusters(results: &Results, runs: &[RunDetails]) -> String {
    let clusters = || runs.iter().map(|it| &it.cluster);
    let parts: [(&str, fn(&ClusterState) -> &Vec<String>); 3] = [
        ("Server", |it| &it.server),
        ("Placement", |it| &it.placement),
        ("Clocks", |it| &it.clocks),
    ];
    let mut html = String::new();
    for (title, of) in parts {
        for lines in distinct(clusters().map(of)).into_iter().filter(|it| !it.is_empty()) {
            let own = results.runs.iter().zip(clusters()).filter(|(_, it)| of(it) == lines);
            let own: BTreeSet<_> = own.map(|(run, _)| &run.values).collect();
            let runs = runs_where(results, |run| own.contains(&run.values)).unwrap_or_default();
            html += &format!("<dt>{title}{}</dt>\n", escaped(&runs));
            html.extend(lines.iter().map(|line| format!("<dd>{}</dd>\n", escaped(line))));
        }
    }
    if html.is_empty() {
        html
    } else {
        format!("<h2>The measured cluster</h2>\n<dl class=\"scroll\">\n{html}</dl>\n")
    }
}

fn figure(plot: &Plot) -> String {
    format!("<figure aria-label=\"{}\">{}</figure>\n", escaped(&plot.title), plot.svg)
}

fn details(summary: &str, content: &str) -> String {
    format!("<details><summary>{summary}</summary>\n{content}</details>\n")
}

/// What the checkers found; empty if they did not run.
fn violations(results: &Results) -> String {
    let checked: Vec<&Run> =
        results.runs.iter().filter(|run| run.outcome.violations.is_some()).collect();
    let mut html = String::new();
    for (is_expected, class) in [(false, "unexpected"), (true, "expected")] {
        let runs = checked.iter().filter(|run| run.settings.expect_violations == is_expected);
        let quotes: Vec<String> = runs
            .flat_map(|run| run.outcome.violations.iter().flatten().map(move |text| (run, text)))
            .map(|(run, text)| {
                format!("<pre>{}\n{}</pre>\n", escaped(&run.values.join(", ")), escaped(text))
            })
            .collect();
        if quotes.is_empty() {
            continue;
        }
        let count = quotes.len();
        let noun = if count == 1 { "violation" } else { "violations" };
        let summary = match count > MAX_VIOLATIONS {
            true => format!("The first {MAX_VIOLATIONS}; results.json has them all"),
            false => "What the checkers found".to_owned(),
        };
        html += &format!(
            "<div class=\"violations {class}\"><p><strong>The checkers found {count} {class} {noun}.</strong></p>\n{}</div>\n",
            details(&summary, &quotes[..count.min(MAX_VIOLATIONS)].concat())
        );
    }
    if html.is_empty() && !checked.is_empty() {
        let expects = checked.iter().any(|run| run.settings.expect_violations);
        let although = if expects { ", although the experiment expects one" } else { "" };
        html = format!("<p>The checkers found no violation{although}.</p>\n");
    }
    html
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiments::Protocol;
    use crate::reports::fixtures::{done, results};
    use crate::reports::plots;

    #[test]
    fn violations_say_whether_they_were_expected() {
        let mut results =
            results("expect-violations = [false, true]", |_| vec![done(0, 0, &[1.0])]);
        assert!(!page(&results, &[]).contains("The checkers found"));
        results.runs[0].outcome.violations = Some(Vec::new());
        assert!(page(&results, &[]).contains("The checkers found no violation."));
        results.runs[0].outcome.violations = Some(vec!["a <cycle>".to_owned()]);
        results.runs[1].outcome.violations = Some(vec!["a stale read".to_owned(); 2]);
        let page = page(&results, &[]);
        for part in
            ["found 1 unexpected violation.", "found 2 expected violations.", "a &lt;cycle&gt;"]
        {
            assert!(page.contains(part), "{part}");
        }
    }

    #[test]
    fn the_page_leads_with_plots_and_keeps_text_as_text() {
        let text =
            "title = '<b>T</b>'\nleader = ['<b>a</b>', 'c']\nprotocol = ['two_phase', 'calvin']";
        let results = results(text, |_| vec![done(0, 0, &[1.0]), done(0, 2, &[2.0])]);
        let page = page(&results, &plots(&results).expect("drawn"));
        assert!(!page.contains("<b>") && page.contains("&lt;b&gt;north"));
        let parts =
            ["<svg", Protocol::Calvin.guarantee(), "too few samples", "<h2>Summary", "<details>"];
        assert!(parts.map(|part| page.find(part).expect(part)).is_sorted());
    }
}
