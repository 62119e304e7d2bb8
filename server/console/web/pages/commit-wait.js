/** The first guided view: latency stays flat until 2ε exceeds the replication time. */

import { Chart } from "../chart.js";
import { card, html, note, page, show, track } from "../dom.js";
import { label, millis } from "../format.js";
import { protocolChoice, workloadButton } from "../inputs.js";
import { phaseChart } from "../load-charts.js";
import { longestRoundTrip } from "../topology.js";

/** @import { App, Component, Load, Page } from "../types" */

/** Sets ε on all nodes while it is dragged. @type {(app: App) => Component & { input: HTMLInputElement }} */
const epsilonSlider = (app) => {
  const input = html("input", {
    type: "range",
    min: 0,
    max: 20,
    step: 1,
    value: 0,
    "aria-label": "Clock uncertainty ε in milliseconds",
  });
  const figure = html("div", { class: "figure" });
  /** @type {number[]} */
  let nodes = [];
  let isSending = false;
  input.addEventListener("input", async () => {
    show(figure, `ε = ${millis(input.valueAsNumber)}`);
    if (isSending) return;
    isSending = true;
    // One request at a time, until the slider's last position has been sent.
    for (let sent = NaN; sent !== input.valueAsNumber;) {
      const epsilon_ms = (sent = input.valueAsNumber);
      await app.control({
        action: "set_clocks",
        clocks: nodes.map((node) => ({ node, epsilon_ms, offset_ms: 0 })),
      });
    }
    isSending = false;
  });
  return {
    input,
    element: html("div", {}, figure, input),
    update({ cluster }) {
      if (!cluster?.clocks.rows.length || isSending) return;
      nodes = cluster.clocks.rows.map((it) => it.node);
      const epsilon = Math.max(...cluster.clocks.rows.map((it) => it.epsilon_ms));
      const reach = Math.max(Number(input.max), epsilon, 1.8 * longestRoundTrip(cluster, nodes[0]));
      input.max = String(10 * Math.ceil(reach / 10));
      input.value = String(epsilon);
      show(figure, `ε = ${millis(epsilon)}`);
    },
  };
};

/** The median over the last seconds, if anything committed. @type {(load: Load) => number | undefined} */
const replicationTime = ({ phases, samples }) => {
  const times = samples
    .slice(-5)
    .flatMap((it) => it.latency?.phases_ms[phases.indexOf("replicate")] ?? []);
  return times.sort((a, b) => a - b)[times.length >> 1];
};

/** @type {(protocol: string, wait: number, replication: number) => string} */
const verdict = (protocol, wait, replication) => {
  if (protocol === "calvin")
    return "Calvin orders transactions by its log, so ε costs nothing. It waits for its epoch and for the other regions' batches instead.";
  if (protocol === "two_phase")
    return "Plain 2PC does not wait, so ε costs nothing. The Causality page shows what it gives up.";
  if (protocol === "hlc")
    return "Hybrid clocks do not wait, so ε costs a commit nothing. A read restarts if it meets a write up to 2ε after its timestamp.";
  if (protocol === "oracle")
    return "A commit asks the oracle for its timestamp instead of waiting. That costs a round trip, whatever ε is.";
  return wait <= replication
    ? `The wait ends before replication does, so it is free. Latency starts to rise at ε = ${millis(replication / 2)}.`
    : `The wait outlasts replication by ${millis(wait - replication)}. Each further millisecond of ε costs two.`;
};

/** @type {(protocol: string, wait: number, replication: number | undefined) => HTMLElement[]} */
const comparison = (protocol, wait, replication) => {
  if (replication === undefined)
    return [note("The measured replication time appears here while this workload commits.")];
  const longest = Math.max(wait, replication);
  const bars = html(
    "div",
    { class: "tracks" },
    html("span", {}, `replication, ${millis(replication)}`),
    track(0, replication / longest, "replicate"),
    html("span", {}, `2ε, ${millis(wait)}`),
    track(0, wait / longest, "commit-wait"),
  );
  return [bars, html("p", {}, verdict(protocol, wait, replication))];
};

/** Plots the median latency of the samples during which no setting changed. @type {(app: App, slider: HTMLInputElement) => Component} */
const latencyByEpsilon = (app, slider) => {
  const chart = new Chart({
    title: "Median latency against ε",
    unit: "ms",
    xLabel: "ε (ms)",
    height: 210,
  });
  const { protocols } = app.about;
  /** The latencies by ε, for each protocol. @type {Map<number, number>[]} */
  const points = protocols.map(() => new Map());
  /** @type {import("../chart.js").Series[]} */
  const series = protocols.map((it, i) => ({
    label: label(it),
    color: ["commit-wait", "good", "prepare", "replicate"][i] ?? "text",
    kind: "points",
  }));
  const hasBound = protocols.includes("commit_wait");
  if (hasBound)
    series.push({ label: "the longer of replication and 2ε", color: "muted", kind: "dashed" });
  let steady = { conditions: "", since: 0 };
  /** @type {number | undefined} */
  let replication;
  return {
    element: chart.element,
    update({ load, demo }) {
      const last = load?.samples.at(-1);
      if (!load || !demo || !last) return;
      const { epsilon_ms: epsilon, latency } = last;
      const settings = [demo.protocol, demo.workload, demo.is_running, epsilon, slider.value];
      const conditions = JSON.stringify(settings);
      if (conditions !== steady.conditions) steady = { conditions, since: last.time };
      // The first samples may have the table's creation, or commits that began under other settings.
      const settled = steady.since + 1.5 + (latency?.p50_ms ?? 0) / 1000;
      const isSteady = demo.workload === "updates" && demo.is_running && last.time > settled;
      if (isSteady && latency && typeof epsilon === "number") {
        points[protocols.indexOf(demo.protocol)]?.set(epsilon, latency.p50_ms);
        replication = replicationTime(load);
      }
      const [end, floor] = [Number(slider.max), replication];
      const xs = [
        ...new Set([0, (floor ?? 0) / 2, end, ...points.flatMap((it) => [...it.keys()])]),
      ].sort((a, b) => a - b);
      const values = points.map((own) => xs.map((x) => own.get(x) ?? null));
      if (hasBound)
        values.push(xs.map((x) => (floor === undefined ? null : Math.max(floor, 2 * x))));
      chart.draw(series, [0, end], xs, values);
    },
  };
};

/** @type {(app: App) => Page} */
export const commitWaitPage = (app) => {
  const [workload, slider, protocol] = [
    workloadButton(app, () => "updates"),
    epsilonSlider(app),
    protocolChoice(app),
  ];
  const [phases, curve] = [phaseChart(60, 220), latencyByEpsilon(app, slider.input)];
  const result = html("div", { class: "stack" });
  const steps = html(
    "div",
    { class: "stack" },
    card(
      "1. Start a workload",
      note("Four clients each update a row of their own."),
      workload.element,
    ),
    card("2. Raise ε in steps, 3 s apart", slider.element, result),
    card("3. Compare", protocol.element),
  );
  const charts = html(
    "div",
    { class: "stack" },
    card("Latency by phase", phases.element),
    card("Latency against ε", curve.element),
  );
  return {
    routes: ["cluster", "load"],
    element: page(
      "What does commit wait cost?",
      "A clock knows the time only to within ±ε. Under commit wait, a leader holds each commit for 2ε, until its timestamp has certainly passed. It replicates the commit in the meantime.",
      html("div", { class: "guided" }, steps, charts),
    ),
    update(state) {
      [workload, slider, protocol, phases, curve].forEach((it) => it.update(state));
      if (!state.load || !state.demo) return;
      show(
        result,
        ...comparison(
          state.demo.protocol,
          2 * slider.input.valueAsNumber,
          state.demo.workload === "updates" ? replicationTime(state.load) : undefined,
        ),
      );
    },
  };
};
