/** The page with every node's TrueTime interval. */

import { clockIntervals } from "../clock-intervals.js";
import { card, html, note, page, show, viewContent } from "../dom.js";
import { field, form, numberInput, setOptions } from "../inputs.js";
import { nodeName } from "../topology.js";

/** @import { App, Component, Page } from "../types" */

const MAX_EPSILON_MS = 10000;

/** @type {(app: App) => Component} */
const clockControls = (app) => {
  const chosen = html("select");
  const [epsilon, offset] = [
    numberInput(20, 0, MAX_EPSILON_MS),
    numberInput(0, -MAX_EPSILON_MS, MAX_EPSILON_MS),
  ];
  /** @type {number[]} */
  let nodes = [];
  /** @type {(change: { epsilon_ms: number } | { offset_ms: number }) => Promise<void>} */
  const set = (change) => {
    const targets = chosen.value === "all" ? nodes : [Number(chosen.value)];
    return app.control({
      action: "set_clocks",
      clocks: targets.map((node) => ({ node, ...change })),
    });
  };
  return {
    element: card(
      "Set a clock",
      html(
        "div",
        { class: "row" },
        field("Clock of", chosen),
        form("Set ε", () => set({ epsilon_ms: epsilon.valueAsNumber }), field("ε (ms)", epsilon)),
        form(
          "Set offset",
          () => set({ offset_ms: offset.valueAsNumber }),
          field("Offset (ms)", offset),
        ),
      ),
      note(
        "An offset beyond ε breaks the clock's promise. Even commit wait can then order transactions wrongly.",
      ),
    ),
    update({ cluster }) {
      if (!cluster) return;
      nodes = cluster.clocks.rows.map((it) => it.node);
      setOptions(chosen, [
        ["all", "all nodes"],
        ...nodes.map(
          (node) => /** @type {[string, string]} */ ([String(node), nodeName(cluster, node)]),
        ),
      ]);
    },
  };
};

/** @type {(app: App) => Page} */
export const clocksPage = (app) => {
  const isDemo = app.about.is_demo;
  const [intervals, controls] = [html("div"), isDemo ? [clockControls(app)] : []];
  const summary = isDemo
    ? "Each bar is the interval in which a node believes the true time to be. A correct clock's bar covers the line."
    : "Each bar is the interval in which a node believes the true time to be. True time is unknown on real machines, so the line is the median of the nodes' clocks.";
  return {
    routes: ["cluster"],
    element: page(
      "Clocks",
      summary,
      card("TrueTime intervals", intervals),
      ...controls.map((it) => it.element),
    ),
    update(state) {
      controls.forEach((it) => it.update(state));
      const { cluster } = state;
      if (!cluster) return;
      const draw = () =>
        clockIntervals(cluster, cluster.clocks.rows, isDemo ? "true time" : "median");
      show(intervals, ...viewContent(cluster.clocks, "No node answers.", draw));
    },
  };
};
