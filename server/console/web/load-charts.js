/** The charts of the last samples of the load. */

import { Chart } from "./chart.js";
import { label, phaseColor } from "./format.js";

/** @import { Component, Load, Sample } from "./types" */
/** @typedef {import("./chart.js").Series & { value: (sample: Sample) => number | null | undefined }} Measure */

/** @type {(options: import("./chart.js").Options, seconds: number, measures: (load: Load) => Measure[]) => Component} */
const overTime = (options, seconds, measures) => {
  const chart = new Chart(options);
  return {
    element: chart.element,
    update({ load }) {
      if (!load) return;
      const [samples, series] = [load.samples.slice(-seconds), measures(load)];
      const xs = samples.map((_, i) => i + 1 - samples.length);
      const values = series.map(({ value }) => samples.map((sample) => value(sample) ?? null));
      chart.draw(series, [-seconds, 0.5], xs, values);
    },
  };
};

/** @type {Measure} */
const TWO_EPSILON = {
  label: "2ε",
  color: "text",
  kind: "dashed",
  value: (it) => it.epsilon_ms && 2 * it.epsilon_ms,
};

/** @type {(seconds: number, height: number) => Component} */
export const phaseChart = (seconds, height) =>
  overTime({ title: "Mean latency by phase", unit: "ms", height }, seconds, ({ phases }) => [
    ...phases.map(
      (phase, i) =>
        /** @type {Measure} */ ({
          label: label(phase),
          color: phaseColor(phase),
          kind: "stacked",
          value: (it) => it.latency?.phases_ms[i],
        }),
    ),
    TWO_EPSILON,
  ]);

/** @type {(seconds: number) => Component} */
export const throughputChart = (seconds) =>
  overTime({ title: "Commits and aborts", unit: "per second", height: 190 }, seconds, () => [
    { label: "commits", color: "good", kind: "line", value: (it) => it.commits_per_second },
    { label: "aborts", color: "bad", kind: "line", value: (it) => it.aborts_per_second },
  ]);

/** @type {(seconds: number) => Component} */
export const percentileChart = (seconds) =>
  overTime({ title: "Latency percentiles", unit: "ms", height: 190 }, seconds, () => [
    { label: "p50", color: "replicate", kind: "line", value: (it) => it.latency?.p50_ms },
    { label: "p95", color: "prepare", kind: "line", value: (it) => it.latency?.p95_ms },
    { label: "p99", color: "locks", kind: "line", value: (it) => it.latency?.p99_ms },
  ]);
