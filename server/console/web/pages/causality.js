/** The second guided view: with skewed clocks, plain 2PC reverses transactions and commit wait does not. */

import { clockIntervals } from "../clock-intervals.js";
import { card, html, note, page, show, track } from "../dom.js";
import { label, signedMillis } from "../format.js";
import { button, workloadButton } from "../inputs.js";
import { longestRoundTrip, nodeName } from "../topology.js";

/** @import { App, ClockChange, Cluster, Page, PairCounts } from "../types" */

/** For the clusters that have only one protocol. @type {Record<string, string>} */
const EXPLANATIONS = {
  calvin:
    "Calvin takes its order from its log, so no skew reverses a pair. Start the demo with another protocol to see plain 2PC do so.",
  hlc: "Hybrid clocks order A before B only if a message has carried A's timestamp to B's node. A read that starts after both still sees both; a concurrent read or one in the past may not.",
  oracle:
    "Both timestamps come from one node, so no skew reverses a pair. Each commit pays a round trip to that node.",
};

/**
 * Clocks that stay within their bound, but differ by more than a commit at `ahead` takes.
 * @type {(cluster: Cluster, ahead: number | undefined) => ClockChange[]}
 */
const skewed = (cluster, ahead) => {
  const epsilon_ms = 10 * Math.ceil(Math.max(50, longestRoundTrip(cluster, ahead)) / 10);
  const offset = (epsilon_ms * 9) / 10;
  return cluster.clocks.rows.map(({ node }) => ({
    node,
    epsilon_ms,
    offset_ms: node === ahead ? offset : -offset,
  }));
};

/** @type {(counts: PairCounts, reach: number) => HTMLElement} */
const result = ({ protocol, pairs, reversed, seen, gaps_ms: gaps }, reach) => {
  const rows = gaps
    .slice(-8)
    .reverse()
    .flatMap((gap) => {
      const x = 0.5 + gap / (2 * reach);
      return [
        html("span", {}, signedMillis(gap)),
        track(Math.min(x, 0.5), Math.max(x, 0.5), gap < 0 ? "bad" : "good", 0.5),
      ];
    });
  const axis = html(
    "div",
    { class: "axis" },
    html("span", {}, "B before A"),
    html("span", {}, "B after A"),
  );
  return card(
    `With ${label(protocol)}`,
    html(
      "div",
      { class: `figure ${reversed ? "bad" : "good"}`, "data-protocol": protocol },
      `${reversed} of ${pairs} reversed`,
    ),
    html(
      "p",
      {},
      reversed
        ? `In ${seen} of them, a reader saw B without A.`
        : "B always got the later timestamp.",
    ),
    note("B's timestamp minus A's, newest first:"),
    html("div", { class: "tracks" }, ...rows, html("div"), axis),
  );
};

/** @type {(app: App) => Page} */
export const causalityPage = (app) => {
  const workload = workloadButton(app, () => "pairs");
  /** @type {Cluster | undefined} */
  let cluster;
  /** @type {number[]} */
  let nodes = [];
  /** The uncertainties before the skew, by node. @type {Map<number, number>} */
  const earlier = new Map();
  const skew = button("Skew the clocks", () => {
    if (!cluster) return;
    if (earlier.size === 0)
      cluster.clocks.rows.forEach((it) => earlier.set(it.node, it.epsilon_ms));
    app.control({ action: "set_clocks", clocks: skewed(cluster, nodes[0]) });
  });
  const correct = button("Restore the clocks", () => {
    const clocks = (cluster?.clocks.rows ?? []).map(({ node }) => ({
      node,
      epsilon_ms: earlier.get(node),
      offset_ms: 0,
    }));
    earlier.clear();
    app.control({ action: "set_clocks", clocks });
  });
  const [where, clocks, results] = [
    html("p", { class: "muted" }),
    html("div"),
    html("div", { class: "columns" }),
  ];
  const why =
    EXPLANATIONS[app.about.protocol] ??
    "Plain 2PC acknowledges A while its timestamp is still in the future of B's clock. Commit wait holds A until every correct clock has passed it.";
  const steps = html(
    "div",
    { class: "stack" },
    card("1. Write pairs of rows", where, workload.element),
    card(
      "2. Skew the clocks",
      note(
        "This sets ε to about a commit's time, A's clock ahead and the others behind. All stay within ε of true time.",
      ),
      html("div", { class: "row" }, skew, correct),
    ),
    card("3. Compare", html("p", {}, why), note("The counts restart when a clock is set.")),
  );
  return {
    routes: ["cluster"],
    element: page(
      "What does commit wait buy?",
      "One client inserts row A. After it has its answer, another client inserts row B elsewhere. If B gets the earlier timestamp, a reader can see the effect without its cause.",
      html(
        "div",
        { class: "guided" },
        steps,
        html("div", { class: "stack" }, results, card("TrueTime intervals", clocks)),
      ),
    ),
    update(state) {
      workload.update(state);
      const { cluster: now, demo } = state;
      if (!now || !demo) return;
      cluster = now;
      nodes = demo.pair_nodes ?? now.nodes.rows.slice(0, 2).map((it) => it.node);
      const [a, b = a] = nodes.map((node) => nodeName(now, node));
      show(
        where,
        a === b
          ? "Both rows are written at one node, whose clock cannot reverse them. Start the demo with more nodes."
          : `A is written at ${a}, and B at ${b}.`,
      );
      show(
        clocks,
        clockIntervals(
          now,
          now.clocks.rows.filter((it) => nodes.includes(it.node)),
          "true time",
        ),
      );
      const reach = Math.max(1, ...demo.pairs.flatMap((it) => it.gaps_ms.slice(-8).map(Math.abs)));
      const cards = demo.pairs.map((it) => result(it, reach));
      show(
        results,
        ...(cards.length
          ? cards
          : [card("Results", note("Start the workload to count reversed pairs."))]),
      );
    },
  };
};
