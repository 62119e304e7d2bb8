/** A card for each region, with its nodes. */

import { card, html, show } from "../dom.js";
import { millis } from "../format.js";
import { button } from "../inputs.js";
import { isUp, regionsOf } from "../topology.js";

/** @import { App, Cluster, Component, TabletRow } from "../types" */

/** @type {(cluster: Cluster, tablets: TabletRow[], node: number) => string} */
const duties = (cluster, tablets, node) => {
  const led = [...tablets, ...cluster.sequencers].filter((it) => it.leader === node).length;
  const lag = cluster.safe_times.find((it) => it.node === node)?.lag_ms;
  const kind = cluster.sequencers.length ? "sequencer" : "tablet";
  const leads = led ? [`leads ${led} ${kind}${led > 1 ? "s" : ""}`] : [];
  return [...leads, ...(lag === undefined ? [] : [`safe time ${millis(lag)} ago`])].join(", ");
};

/** @type {(app: App, node: number) => Component & { node: number }} */
const nodeRow = (app, node) => {
  let isStopped = false;
  const text = html("div");
  const toggle = button("", () =>
    app.control({ action: isStopped ? "start_node" : "stop_node", node }),
  );
  return {
    node,
    element: html("div", { class: "node" }, text, ...(app.about.is_demo ? [toggle] : [])),
    update({ cluster, tablets }) {
      const row = cluster?.nodes.rows.find((it) => it.node === node);
      if (!cluster || !row) return;
      isStopped = !isUp(row) && row.state !== "paused";
      const action = isStopped ? "Start" : "Stop";
      show(toggle, action);
      toggle.ariaLabel = `${action} node ${node}`;
      show(
        text,
        html("b", {}, `node ${node} `),
        html("span", { class: isUp(row) ? "good" : "bad" }, row.state),
        html("small", {}, row.sql_address ?? ""),
        html("small", {}, duties(cluster, tablets?.tablets.rows ?? [], node) || "\u00a0"),
      );
    },
  };
};

/** @type {(app: App) => Component} */
export const nodeCards = (app) => {
  const element = html("div", { class: "regions" });
  /** @type {ReturnType<typeof nodeRow>[]} */
  let rows = [];
  return {
    element,
    update(state) {
      const { cluster } = state;
      if (!cluster) return;
      const nodes = cluster.nodes.rows;
      if (String(nodes.map((it) => it.node)) !== String(rows.map((it) => it.node))) {
        rows = nodes.map((it) => nodeRow(app, it.node));
        /** @type {(region: string) => HTMLElement[]} */
        const within = (region) =>
          rows.filter((_, i) => nodes[i]?.region === region).map((it) => it.element);
        element.replaceChildren(
          ...regionsOf(cluster).map((region) => card(region, ...within(region))),
        );
      }
      rows.forEach((it) => it.update(state));
    },
  };
};
