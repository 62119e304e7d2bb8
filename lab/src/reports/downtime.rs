//! The downtime of each region.

use std::time::Duration;

use super::{Sheet, float};
use crate::experiments::outcome::{Results, RunDetails};

const NUMBERS: &[(&str, usize)] = &[
    ("downtime_s", 2),
    ("available_percent", 1),
    ("outages", 0),
    ("first_at_s", 2),
    ("longest_stall_s", 2),
    ("failed", 0),
];

/// A row for each run and region, if the experiment has faults or uses running servers.
#[must_use]
pub fn downtime(results: &Results, details: &[RunDetails]) -> Option<Sheet> {
    let mut sheet = Sheet::new(&results.swept, &["region", "at_start", "at_end"], NUMBERS);
    let runs = results.runs.iter().zip(details);
    for (run, details) in
        runs.filter(|(run, _)| run.settings.is_on_server() || !run.settings.faults.is_empty())
    {
        let measured = &run.outcome.measured;
        for own in &details.downtime {
            let total: Duration = own.outages.iter().map(|it| it.end - it.start).sum();
            let state = |at: Duration| {
                let is_down = own.outages.iter().any(|it| (it.start..=it.end).contains(&at));
                if is_down { "down" } else { "up" }.to_owned()
            };
            let failed: u64 =
                measured.done.iter().filter(|it| it.region == own.region).map(|it| it.failed).sum();
            let texts = [
                run.outcome.regions[own.region].clone(),
                state(run.settings.warm_up.0),
                state(run.settings.warm_up.0 + measured.window),
            ];
            let numbers = vec![
                Some(total.as_secs_f64()),
                Some(100.0 * (1.0 - total.div_duration_f64(measured.window))),
                Some(float(own.outages.len())),
                own.outages.first().map(|it| it.start.as_secs_f64()),
                Some(own.longest_stall.as_secs_f64()),
                Some(float(failed)),
            ];
            sheet.rows.push(([&run.values[..], &texts].concat(), numbers));
        }
    }
    (!sheet.rows.is_empty()).then_some(sheet)
}

pub(super) fn html(sheet: &Sheet) -> String {
    format!(
        "<h2>Downtime</h2>\n<p>A region is down while its clients wait, and no transaction of a type succeeds for at least a \
         second and three times its lowest latency. If it is down at the start or the end, its outage is longer than was measured. \
         A Meridian node waits 5 s for the answer of a paused or cut-off node, so these faults can stall clients for longer \
         than the election takes.</p>\n{}",
        sheet.html()
    )
}
