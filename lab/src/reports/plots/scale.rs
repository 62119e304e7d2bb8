//! Axes: linear, logarithmic, or with named positions.

use std::ops::Range;

use plotters::coord::ranged1d::{KeyPointHint, NoDefaultFormatting, Ranged, ValueFormatter};
use plotters::coord::types::RangedCoordf64;

use super::text::{TICK, shortened, width};
use crate::reports::float;

#[derive(Clone, Debug)]
pub(super) struct Scale {
    pub label: String,
    /// The ends of the axis; `from` is the left or lower one.
    pub from: f64,
    pub to: f64,
    pub is_log: bool,
    is_named: bool,
    pub ticks: Vec<(f64, String)>,
}

/// The smallest and the largest value; `(0, 0)` if there are none.
pub(super) fn bounds(values: &[f64]) -> (f64, f64) {
    let extreme = |of: fn(f64, f64) -> f64| values.iter().copied().reduce(of).unwrap_or(0.0);
    (extreme(f64::min), extreme(f64::max))
}

fn tick(value: f64) -> (f64, String) {
    // Adding zero turns -0 into 0.
    (value, ((value * 1e6).round() / 1e6 + 0.0).to_string())
}

impl Scale {
    /// A linear axis from zero.
    pub fn linear(label: &str, values: &[f64]) -> Self {
        let most = Some(bounds(values).1).filter(|most| *most > 0.0).unwrap_or(1.0);
        let ticks = RangedCoordf64::from(0.0..most * 1.06).key_points(7_usize);
        Self {
            label: label.to_owned(),
            from: 0.0,
            to: most * 1.06,
            is_log: false,
            is_named: false,
            ticks: ticks.into_iter().map(tick).collect(),
        }
    }

    /// A logarithmic axis if the values are positive and span at least `ratio`, else a linear one.
    pub fn fitting(label: &str, values: &[f64], ratio: f64) -> Self {
        let (least, most) = bounds(values);
        if least <= 0.0 || most < least * ratio {
            return Self::linear(label, values);
        }
        let margin = (most / least).powf(0.06);
        let (from, to) = (least / margin, most * margin);
        let steps: &[f64] = if most / least > 300.0 { &[1.0] } else { &[1.0, 2.0, 5.0] };
        let ticks =
            (-6..12).flat_map(|power| steps.iter().map(move |step| step * 10_f64.powi(power)));
        Self {
            label: format!("{label}, log scale"),
            from,
            to,
            is_log: true,
            is_named: false,
            ticks: ticks.filter(|value| (from..=to).contains(value)).map(tick).collect(),
        }
    }

    /// The axis of a swept number. A geometric sweep is logarithmic, with ticks at its values.
    pub fn swept(label: &str, values: &[f64], may_be_log: bool) -> Self {
        let mut values = values.to_vec();
        values.sort_by(f64::total_cmp);
        values.dedup();
        let (least, most) = bounds(&values);
        let is_geometric =
            values.len() > 2 && values[(values.len() - 1) / 2] < most / 4.0 + least / 2.0;
        let ratio = if may_be_log && is_geometric { 16.0 } else { f64::INFINITY };
        let mut scale = Self::fitting(label, &values, ratio).padded();
        if scale.is_log || (values.len() <= 4 && values.iter().all(|value| value.fract() == 0.0)) {
            scale.ticks = values.into_iter().map(tick).collect();
        }
        scale
    }

    /// An axis with these names at 0, 1, 2 and so on.
    pub fn named(label: &str, names: &[String]) -> Self {
        Self {
            label: label.to_owned(),
            from: -0.5,
            to: float(names.len()) - 0.5,
            is_log: false,
            is_named: true,
            ticks: names.iter().enumerate().map(|(at, name)| (float(at), name.clone())).collect(),
        }
    }

    /// An axis for shares from 0 to 1, labelled in percent.
    pub fn percent(label: &str) -> Self {
        let ticks = [0.0, 0.25, 0.5, 0.75, 1.0].map(|share| (share, format!("{}%", share * 100.0)));
        Self { ticks: ticks.into(), ..Self::linear(label, &[1.0]) }.padded()
    }

    /// Leaves room for markers at zero.
    pub fn padded(mut self) -> Self {
        if !self.is_log {
            self.from = -0.05 * self.to;
        }
        self
    }

    pub fn reversed(self) -> Self {
        Self { from: self.to, to: self.from, ..self }
    }

    /// Shortens or drops labels so that they do not overlap on a horizontal axis of this length.
    pub fn spaced(&self, pixels: i32) -> Self {
        let mut scale = self.clone();
        if self.is_named {
            let room =
                (pixels / i32::try_from(self.ticks.len().max(1)).unwrap_or(i32::MAX)).max(50);
            scale.ticks.iter_mut().for_each(|(_, name)| *name = shortened(name, TICK, room - 8));
        }
        let fits = |step: &usize| {
            let kept: Vec<_> = scale.ticks.iter().step_by(*step).collect();
            kept.windows(2).all(|pair| {
                let distance =
                    self.map(&pair[1].0, (0, pixels)) - self.map(&pair[0].0, (0, pixels));
                distance >= i32::midpoint(width(&pair[0].1, TICK), width(&pair[1].1, TICK)) + 5
            })
        };
        let step = (1..=scale.ticks.len()).find(fits).unwrap_or(1);
        scale.ticks = scale.ticks.into_iter().step_by(step).collect();
        scale
    }
}

impl Ranged for Scale {
    type FormatOption = NoDefaultFormatting;
    type ValueType = f64;

    /// Values beyond the axis are drawn at its end.
    fn map(&self, value: &f64, limit: (i32, i32)) -> i32 {
        let along = |value: f64| if self.is_log { value.max(self.from).ln() } else { value };
        let share = (along(*value) - along(self.from)) / (along(self.to) - along(self.from));
        RangedCoordf64::from(0.0..1.0).map(&share.clamp(0.0, 1.0), limit)
    }

    fn key_points<Hint: KeyPointHint>(&self, hint: Hint) -> Vec<f64> {
        let ticks = self.ticks.iter().filter(|_| !hint.weight().allow_light_points());
        ticks.map(|(value, _)| *value).collect()
    }

    fn range(&self) -> Range<f64> {
        self.from..self.to
    }
}

impl ValueFormatter<f64> for Scale {
    fn format_ext(&self, value: &f64) -> String {
        let tick = self.ticks.iter().find(|(at, _)| at.total_cmp(value).is_eq());
        tick.map_or_default(|(_, label)| label.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_geometric_sweeps_are_logarithmic() {
        let is_log = |values: &[f64]| Scale::swept("", values, true).is_log;
        assert!(is_log(&[1000.0, 100.0, 10.0, 1.0]) && is_log(&[1.0, 2.0, 4.0, 8.0, 16.0, 32.0]));
        assert!(
            !is_log(&[0.0, 10.0, 100.0]) && !is_log(&[1.0, 50.0, 100.0]) && !is_log(&[1.0, 100.0])
        );
    }

    #[test]
    fn crowded_labels_are_thinned() {
        let scale = Scale::linear("", &[60_000.0]);
        assert_eq!((scale.spaced(800).ticks.len(), scale.spaced(180).ticks.len()), (7, 4));
    }
}
