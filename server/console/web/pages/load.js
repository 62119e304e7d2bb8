/** The page with throughput, aborts and latency. */

import { card, html, page } from "../dom.js";
import { field, protocolChoice, setOptions, workloadButton } from "../inputs.js";
import { percentileChart, phaseChart, throughputChart } from "../load-charts.js";

/** @import { App, Component, Page, State } from "../types" */

const SECONDS = 120;

/** @type {(app: App) => Component} */
const loadControls = (app) => {
  const chosen = html("select");
  setOptions(chosen, [
    ["transfers", "transfers: two tablets, hot rows"],
    ["updates", "updates: one tablet, no conflicts"],
    ["pairs", "pairs: each protocol in turn"],
  ]);
  const [toggle, protocol] = [workloadButton(app, () => chosen.value), protocolChoice(app)];
  /** @type {State} */
  let last = {};
  chosen.addEventListener("change", () => toggle.update(last));
  return {
    element: card(
      "Workload",
      html("div", { class: "row spread" }, field("Kind", chosen), protocol.element, toggle.element),
    ),
    update(state) {
      const running = state.demo?.workload;
      if (running && running !== last.demo?.workload) chosen.value = running;
      last = { ...state };
      toggle.update(state);
      protocol.update(state);
      protocol.element.hidden = running === "pairs";
    },
  };
};

/** @type {(app: App) => Page} */
export const loadPage = (app) => {
  const [phases, throughput, percentiles] = [
    phaseChart(SECONDS, 220),
    throughputChart(SECONDS),
    percentileChart(SECONDS),
  ];
  const controls = app.about.is_demo ? [loadControls(app)] : [];
  const whose = app.about.is_demo
    ? "of all clients, including psql and pgbench"
    : `of the clients of node ${app.about.local_nodes}`;
  return {
    routes: ["load"],
    element: page(
      "Load",
      `Read-write transactions ${whose}, from their first statement to the answer to their commit.`,
      ...controls.map((it) => it.element),
      card("Mean latency by phase", phases.element),
      html(
        "div",
        { class: "columns" },
        card("Throughput", throughput.element),
        card("Latency percentiles", percentiles.element),
      ),
    ),
    update: (state) =>
      [...controls, phases, throughput, percentiles].forEach((it) => it.update(state)),
  };
};
