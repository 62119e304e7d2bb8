//! What happened on all nodes during one transaction: as a picture, and for tools that read OpenTelemetry.
//!
//! Each node has a line, time goes to the right, and messages are arrows. A step is a dot with a bar around it: the
//! interval in which the node knew the true time to be. The commit's timestamp is a vertical line; an answer under commit
//! wait comes when the bar has left it behind.

use serde::Serialize;
use serde_json::{Value, json};

use super::escaped;

/// All times are nanoseconds since the transaction began.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Timeline {
    /// What was done.
    pub title: String,
    /// Who has a line: the client first, then the nodes.
    pub lanes: Vec<Lane>,
    /// The messages, as they were sent.
    pub arrows: Vec<Arrow>,
    /// The steps, as they happened.
    pub steps: Vec<Step>,
    /// Where the time of the commit went, one after the other.
    pub phases: Vec<(String, i64)>,
    /// The commit's timestamp, if it has one.
    pub commit: Option<i64>,
    /// When the client was answered.
    pub ended: i64,
    /// When it all began, in nanoseconds since 1970.
    pub began: u64,
}

/// A node's line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Lane {
    /// What it is called.
    pub name: String,
    /// How far the ends of TrueTime's interval are from the true time there.
    pub interval: (i64, i64),
}

/// A message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Arrow {
    /// The sender's place among the lanes.
    pub from: usize,
    /// The receiver's.
    pub to: usize,
    /// When it was sent.
    pub sent: i64,
    /// When it was there.
    pub arrived: i64,
    /// The service that it is for, or from.
    pub service: String,
    /// Whether it is an answer.
    pub answers: bool,
    /// A question and its answer have one number.
    pub exchange: u64,
}

/// Something that a node did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Step {
    /// Its place among the lanes.
    pub lane: usize,
    /// When.
    pub at: i64,
    /// What, as a sentence.
    pub what: String,
}

const WIDTH: f64 = 1_100.0;
const LEFT: f64 = 150.0;
const LANE: f64 = 110.0;
const TOP: f64 = 70.0;

fn millis(nanos: i64) -> f64 {
    #[expect(clippy::cast_precision_loss, reason = "that is less than a nanosecond in a month")]
    let nanos = nanos as f64;
    nanos / 1e6
}

/// A picture that is being drawn.
struct Drawing<'a> {
    of: &'a Timeline,
    /// The last millisecond that is shown.
    last: f64,
    svg: String,
}

impl Drawing<'_> {
    fn x(&self, at: i64) -> f64 {
        self.place(millis(at))
    }

    fn place(&self, millis: f64) -> f64 {
        LEFT + millis / self.last * (WIDTH - LEFT - 40.0)
    }

    #[expect(clippy::cast_precision_loss, reason = "there are few")]
    fn y(lane: usize) -> f64 {
        TOP + 30.0 + LANE * lane as f64
    }

    fn bottom(&self) -> f64 {
        Self::y(self.of.lanes.len())
    }

    fn text(&mut self, (x, y): (f64, f64), style: &str, text: &str) {
        self.svg += &format!("<text x=\"{x:.1}\" y=\"{y:.1}\" {style}>{}</text>\n", escaped(text));
    }

    fn line(&mut self, (x1, y1): (f64, f64), (x2, y2): (f64, f64), style: &str) {
        self.svg += &format!(
            "<line x1=\"{x1:.1}\" y1=\"{y1:.1}\" x2=\"{x2:.1}\" y2=\"{y2:.1}\" {style}/>\n"
        );
    }

    fn dot(&mut self, (x, y): (f64, f64), radius: f64, colour: &str) {
        self.svg +=
            &format!("<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"{radius}\" fill=\"{colour}\"/>\n");
    }

    /// Time, and a line for everybody.
    fn grid(&mut self) {
        let (step, bottom) = (nice(self.last / 8.0), self.bottom());
        let mut tick = 0.0;
        while tick <= self.last {
            let at = self.place(tick);
            self.line((at, TOP), (at, bottom), "stroke=\"#ddd\"");
            let label = format!("{} ms", (tick * 1e3).round() / 1e3);
            self.text((at, TOP - 8.0), "text-anchor=\"middle\" fill=\"#555\"", &label);
            tick += step;
        }
        let of = self.of;
        for (place, lane) in of.lanes.iter().enumerate() {
            let y = Self::y(place);
            self.line((LEFT, y), (WIDTH - 30.0, y), "stroke=\"#333\" stroke-width=\"1.5\"");
            self.text((10.0, y + 4.0), "", &lane.name);
        }
    }

    /// What the client sees: the answer, and the timestamp of the commit.
    fn outcome(&mut self) {
        let (y, end) = (Self::y(0), self.x(self.of.ended));
        self.line((LEFT, y), (end, y), "stroke=\"#148250\" stroke-width=\"7\" opacity=\"0.6\"");
        let answered = format!("answered after {:.3} ms", millis(self.of.ended));
        self.text((self.x(self.of.ended / 2), y - 8.0), "", &answered);
        if let Some(commit) = self.of.commit {
            let (at, bottom) = (self.x(commit), self.bottom());
            let style = "stroke=\"#aa1428\" stroke-width=\"2\" stroke-dasharray=\"8 3\"";
            self.line((at, TOP), (at, bottom), style);
            self.text((at + 5.0, bottom - 6.0), "fill=\"#aa1428\"", "timestamp of the commit");
        }
    }

    fn messages(&mut self) {
        let (of, last) = (self.of, self.last);
        for arrow in of.arrows.iter().filter(|arrow| millis(arrow.sent) <= last) {
            let dash = if arrow.answers { " stroke-dasharray=\"5 4\"" } else { "" };
            let from = (self.x(arrow.sent), Self::y(arrow.from));
            let to = (self.x(arrow.arrived), Self::y(arrow.to));
            self.line(from, to, &format!("stroke=\"#004b91\" stroke-width=\"1.2\"{dash}"));
            self.dot(to, 2.0, "#004b91");
        }
    }

    /// Dots with a number and TrueTime's interval, and below the picture what they mean.
    fn steps(&mut self) {
        let of = self.of;
        let mut below = vec![0_u32; of.lanes.len()];
        for (number, step) in (1_u32..).zip(&of.steps) {
            let Some(lane) = of.lanes.get(step.lane) else { continue };
            let turn = below[step.lane] % 5;
            below[step.lane] += 1;
            let (earliest, latest) = lane.interval;
            let (at, y) = (self.x(step.at), Self::y(step.lane) + 14.0 + 15.0 * f64::from(turn));
            let from = (self.x(step.at + earliest).max(LEFT), y);
            let style = "stroke=\"#e17800\" stroke-width=\"5\" opacity=\"0.45\"";
            self.line(from, (self.x(step.at + latest), y), style);
            self.dot((at, y), 3.5, "#333");
            self.text((at + 6.0, y + 4.0), "font-size=\"11\"", &number.to_string());
            let told = format!("{number}  {:.3} ms, {}: {}", millis(step.at), lane.name, step.what);
            self.text((LEFT, self.bottom() + 30.0 + 18.0 * f64::from(number)), "", &told);
        }
    }
}

impl Timeline {
    /// A picture that stands alone.
    #[must_use]
    pub fn svg(&self) -> String {
        let ends = self.arrows.iter().map(|arrow| arrow.arrived).chain([self.ended]);
        let last = ends.chain(self.commit).max().unwrap_or(1).max(1);
        // What comes after the answer is shown up to the last step.
        let steps = self.steps.iter().map(|step| step.at);
        let last = millis(steps.fold(last.min(self.ended * 5 / 4), i64::max).max(1));
        let mut drawing = Drawing { of: self, last, svg: String::new() };
        drawing.text((LEFT, 24.0), "font-size=\"17\"", &self.title);
        drawing.grid();
        drawing.outcome();
        drawing.messages();
        drawing.steps();
        let key = "solid: requests; dashed: responses; bars: the node's TrueTime interval";
        drawing.text((LEFT, drawing.bottom() + 22.0), "fill=\"#555\"", key);
        #[expect(clippy::cast_precision_loss, reason = "there are few")]
        let height = drawing.bottom() + 50.0 + 18.0 * self.steps.len() as f64;
        format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" font-family=\"sans-serif\" \
             font-size=\"13\">\n<rect width=\"{WIDTH}\" height=\"{height}\" fill=\"white\"/>\n\
             <clipPath id=\"c\"><rect width=\"{}\" height=\"{height}\"/></clipPath>\n\
             <g clip-path=\"url(#c)\">\n{}</g>\n</svg>\n",
            WIDTH - 10.0,
            drawing.svg
        )
    }

    /// The same as a trace in OTLP's JSON, one resource for each line.
    #[must_use]
    pub fn otlp(&self) -> Value {
        let trace = format!("{:032x}", u128::from(self.began) << 32 | 1);
        let span = |number: u64| format!("{number:016x}");
        let time = |at: i64| self.began.saturating_add_signed(at).to_string();
        let text =
            |key: &str, value: &str| json!({ "key": key, "value": { "stringValue": value } });
        let mut spans: Vec<Vec<Value>> = vec![Vec::new(); self.lanes.len()];
        let begin = |id: u64, parent: Option<u64>, name: &str, (from, to): (i64, i64), kind: u8| {
            let mut value = json!({
                "traceId": trace, "spanId": span(id), "name": name, "kind": kind,
                "startTimeUnixNano": time(from), "endTimeUnixNano": time(to),
            });
            if let Some(parent) = parent {
                value["parentSpanId"] = span(parent).into();
            }
            value
        };
        // The client's, below which all others are.
        let root = 1;
        let mut whole = begin(root, None, &self.title, (0, self.ended), 3);
        let commit = self.commit.map_or_default(time);
        whole["attributes"] = json!([text("meridian.commit_timestamp", &commit)]);
        let mut next = 1_u64;
        let mut at = self.ended - self.phases.iter().map(|(_, took)| took).sum::<i64>();
        let mut phases = Vec::new();
        for (name, took) in &self.phases {
            next += 1;
            phases.push(begin(next, Some(root), name, (at, at + took), 1));
            at += took;
        }
        if let Some(first) = spans.first_mut() {
            first.push(whole);
            first.extend(phases);
        }
        for (lane, own) in spans.iter_mut().enumerate() {
            let steps: Vec<&Step> = self.steps.iter().filter(|step| step.lane == lane).collect();
            let (Some(first), Some(last)) = (steps.first(), steps.last()) else { continue };
            let (earliest, latest) = self.lanes[lane].interval;
            let events = steps.iter().map(|step| {
                json!({
                    "timeUnixNano": time(step.at), "name": step.what, "attributes": [
                        text("truetime.earliest", &time(step.at + earliest)),
                        text("truetime.latest", &time(step.at + latest)),
                    ],
                })
            });
            next += 1;
            let mut steps = begin(next, Some(root), "steps", (first.at, last.at), 1);
            steps["events"] = events.collect();
            own.push(steps);
        }
        for arrow in &self.arrows {
            next += 1;
            let to = self.lanes.get(arrow.to).map_or("", |lane| lane.name.as_str());
            let what = if arrow.answers { "answers" } else { "asks" };
            let name = format!("{} {what} {to}", arrow.service);
            let sent = begin(next, Some(root), &name, (arrow.sent, arrow.arrived), 4);
            if let Some(own) = spans.get_mut(arrow.from) {
                own.push(sent);
            }
        }
        let resources = self.lanes.iter().zip(spans).map(|(lane, spans)| {
            json!({
                "resource": { "attributes": [text("service.name", &lane.name)] },
                "scopeSpans": [{ "scope": { "name": "meridian" }, "spans": spans }],
            })
        });
        json!({ "resourceSpans": resources.collect::<Vec<_>>() })
    }
}

/// The next of 1, 2 and 5 times a power of ten.
fn nice(least: f64) -> f64 {
    let power = 10_f64.powf(least.max(1e-6).log10().floor());
    let steps = [1.0, 2.0, 5.0, 10.0].map(|step| step * power);
    steps.into_iter().find(|step| *step >= least).unwrap_or(power * 10.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeline() -> Timeline {
        let lane = |name: &str| Lane { name: name.to_owned(), interval: (-4_000_000, 4_000_000) };
        let arrow = |from, to, sent: i64, answers| Arrow {
            from,
            to,
            sent,
            arrived: sent + 32_000_000,
            service: "tablets".to_owned(),
            answers,
            exchange: 7,
        };
        Timeline {
            title: "INSERT <one>".to_owned(),
            lanes: vec![lane("client"), lane("n1 (us-east)"), lane("n2 (eu-west)")],
            arrows: vec![arrow(1, 2, 0, false), arrow(2, 1, 32_000_000, true)],
            steps: vec![Step { lane: 2, at: 32_000_000, what: "votes".to_owned() }],
            phases: vec![("replicate".to_owned(), 64_000_000)],
            commit: Some(4_000_000),
            ended: 64_000_000,
            began: 1_767_225_600_000_000_000,
        }
    }

    #[test]
    fn the_picture_has_all_lanes_and_steps() {
        let svg = timeline().svg();
        for part in
            ["INSERT &lt;one&gt;", "n2 (eu-west): votes", "timestamp of the commit", "10 ms"]
        {
            assert!(svg.contains(part), "{part} in {svg}");
        }
        assert_eq!((nice(0.3), nice(2.1), nice(8.0)), (0.5, 5.0, 10.0));
    }

    #[test]
    fn the_trace_has_a_resource_for_each_lane_and_one_root() {
        let otlp = timeline().otlp();
        let resources = otlp["resourceSpans"].as_array().expect("a list");
        assert_eq!(resources.len(), 3);
        let spans = resources.iter().flat_map(|resource| {
            resource["scopeSpans"][0]["spans"].as_array().expect("a list").clone()
        });
        let spans: Vec<Value> = spans.collect();
        assert_eq!(spans.iter().filter(|span| span.get("parentSpanId").is_none()).count(), 1);
        let ids: std::collections::BTreeSet<_> =
            spans.iter().map(|span| span["spanId"].to_string()).collect();
        assert_eq!(ids.len(), spans.len());
        assert_eq!(spans[0]["endTimeUnixNano"], "1767225600064000000");
    }
}
