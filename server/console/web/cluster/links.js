/** The round trips between nodes, and the controls that change and cut links. */

import { card, html, table } from "../dom.js";
import { number } from "../format.js";
import { button, field, form, numberInput, setOptions } from "../inputs.js";
import { nodeName, regionsOf } from "../topology.js";

/** @import { App, Cluster, Component, LinkRow } from "../types" */

/** @type {(link: LinkRow | undefined) => Node | string} */
const cell = (link) => {
  if (!link) return "–";
  if (link.state !== "up" || link.rtt_ms === null)
    return html("span", { class: "bad" }, link.state);
  const time = number(link.rtt_ms);
  return link.loss > 0
    ? html("span", { class: "warn" }, `${time}, ${number(100 * link.loss)}% loss`)
    : time;
};

/** @type {(cluster: Cluster) => HTMLElement} */
export const roundTripTable = (cluster) => {
  const nodes = cluster.nodes.rows.map((it) => it.node);
  const links = new Map(cluster.links.rows.map((it) => [`${it.from_node} ${it.to_node}`, it]));
  return table(
    ["from", ...nodes.map((node) => `to ${node}`)],
    nodes.map((from) => [
      nodeName(cluster, from),
      ...nodes.map((to) => cell(links.get(`${from} ${to}`))),
    ]),
  );
};

/** @type {(app: App) => Component} */
export const linkControls = (app) => {
  const [a, b, roundTrip] = [html("select"), html("select"), numberInput(80, 0, 10000)];
  // An option's value is JSON, which tells a node's number from a region with such a name.
  const ends = () => ({ a: JSON.parse(a.value), b: JSON.parse(b.value) });
  return {
    element: card(
      "Change a link",
      html("div", { class: "row" }, field("Between", a), field("and", b)),
      html(
        "div",
        { class: "row" },
        form(
          "Set round trip",
          () => app.control({ action: "set_latency", ...ends(), rtt_ms: roundTrip.valueAsNumber }),
          field("Round trip (ms)", roundTrip),
        ),
        button("Reset all", () => app.control({ action: "reset_latency" })),
      ),
      html(
        "div",
        { class: "row" },
        button("Partition", () => app.control({ action: "partition", ...ends() })),
        button("Heal all", () => app.control({ action: "heal" })),
      ),
    ),
    update({ cluster }) {
      if (!cluster) return;
      const [regions, nodes] = [regionsOf(cluster), cluster.nodes.rows.map((it) => it.node)];
      const places = [
        ...(regions.length > 1 ? regions : []),
        ...(regions.length < nodes.length ? nodes : []),
      ];
      /** @type {[string, string][]} */
      const options = places.map((it) => [
        JSON.stringify(it),
        typeof it === "number" ? `node ${it}` : it,
      ]);
      setOptions(a, options);
      setOptions(b, options, 1);
      this.element.hidden = options.length < 2;
    },
  };
};
