/** The page with regions, nodes, links and tablets. */

import { card, html, note, page, scroller, show, viewContent } from "../dom.js";
import { linkControls, roundTripTable } from "../cluster/links.js";
import { nodeCards } from "../cluster/nodes.js";
import { LAGGING_ENTRIES, sequencerTable, tabletTable, votersOf } from "../cluster/tablets.js";
import { hasMajority, isUp } from "../topology.js";

/** @import { App, Cluster, Page, Tablets } from "../types" */

/** @type {(cluster: Cluster, views: Tablets | undefined, hasLeaders: boolean) => HTMLElement} */
const health = (cluster, views, hasLeaders) => {
  if (cluster.nodes.error) return note(`The nodes cannot be listed: ${cluster.nodes.error}`, "bad");
  const groups = hasLeaders ? (views?.tablets.rows ?? []) : [];
  const voters = [...groups.map(votersOf), ...cluster.sequencers.map((it) => it.voters)];
  /** @type {[string, string, number][]} */
  const counts = [
    ["node", "down", cluster.nodes.rows.filter((it) => !isUp(it)).length],
    ["one-way link", "down", cluster.links.rows.filter((it) => it.state !== "up").length],
    ["Raft group", "without a majority", voters.filter((it) => !hasMajority(cluster, it)).length],
    [
      "tablet",
      "without a leader",
      groups.filter((it) => it.leader === null && hasMajority(cluster, votersOf(it))).length,
    ],
    [
      "replica",
      "lagging",
      views?.replicas.rows.filter((it) => it.lag >= LAGGING_ENTRIES).length ?? 0,
    ],
  ];
  const problems = counts
    .filter(([, , count]) => count > 0)
    .map(([what, state, count]) => `${count} ${what}${count > 1 ? "s are" : " is"} ${state}.`);
  return problems.length
    ? note(problems.join(" "), "bad")
    : note("All nodes and links are up.", "good");
};

/** @type {(app: App) => Page} */
export const clusterPage = (app) => {
  const hasLeaders = app.about.protocol !== "calvin";
  const [status, nodes] = [html("div", { role: "status" }), nodeCards(app)];
  const [links, tablets, sequencers] = [
    scroller("Round trips"),
    scroller("Tablets"),
    scroller("Sequencers"),
  ];
  tablets.append(note("Reading…"));
  const controls = app.about.is_demo ? [linkControls(app)] : [];
  return {
    routes: ["cluster", "tablets"],
    element: page(
      "Cluster",
      hasLeaders
        ? "Each tablet is a range of keys that Raft replicates."
        : "Each region's sequencer is a Raft group. Tablets have no leaders.",
      status,
      nodes.element,
      html(
        "div",
        { class: "columns" },
        card("Round trips between nodes (ms)", links),
        ...controls.map((it) => it.element),
      ),
      ...(hasLeaders ? [] : [card("Sequencers", sequencers)]),
      card("Tablets", tablets),
    ),
    update(state) {
      [nodes, ...controls].forEach((it) => it.update(state));
      const { cluster, tablets: views } = state;
      if (!cluster) return;
      show(status, health(cluster, views, hasLeaders));
      show(
        links,
        ...viewContent(cluster.links, "A single node has no links.", () => roundTripTable(cluster)),
      );
      if (views)
        show(
          tablets,
          ...viewContent(views.tablets, "There are no tablets.", () =>
            tabletTable(cluster, views, hasLeaders),
          ),
        );
      show(sequencers, sequencerTable(cluster));
    },
  };
};
