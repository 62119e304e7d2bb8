/** The tables of tablets and of sequencers, with their replicas. */

import { html, table } from "../dom.js";
import { bytes, elements } from "../format.js";
import { hasMajority, isUp, nodeName } from "../topology.js";

/** @import { Cluster, TabletRow, Tablets } from "../types" */

const SYSTEM_TABLET = 1;

/** Under load, a distant replica is always a few entries behind. */
export const LAGGING_ENTRIES = 50;

/**
 * Bounds are texts that do not sort as keys do, so each tablet is followed by the one that starts at its end.
 * @type {(tablets: TabletRow[]) => TabletRow[]}
 */
const inKeyOrder = (tablets) => {
  /** @type {(tablet: TabletRow, bound: string) => string} */
  const key = (tablet, bound) => JSON.stringify([tablet.table_name, bound]);
  const byStart = new Map(tablets.map((it) => [key(it, it.range_start), it]));
  const ends = new Set(tablets.map((it) => key(it, it.range_end)));
  const firsts = tablets.filter((it) => !ends.has(key(it, it.range_start)));
  /** @type {Set<TabletRow>} */
  const ordered = new Set();
  for (const first of [...firsts, ...tablets]) {
    /** @type {TabletRow | undefined} */
    let next = first;
    for (; next && !ordered.has(next); next = byStart.get(key(next, next.range_end)))
      ordered.add(next);
  }
  return [...ordered];
};

/** @type {(cluster: Cluster, node: number, leader: number | null, lag?: number, role?: string) => HTMLElement} */
const replica = (cluster, node, leader, lag = 0, role = "") => {
  const isDown = !cluster.nodes.rows.some((it) => it.node === node && isUp(it));
  const [kind, remark] = isDown
    ? ["bad", " down"]
    : lag >= LAGGING_ENTRIES
      ? ["warn", ` ${lag} behind`]
      : [node === leader ? "leader" : "", role];
  return html("span", { class: `chip ${kind}` }, `${node}${remark}`);
};

/** @type {(tablet: TabletRow) => number[]} */
export const votersOf = (tablet) =>
  elements(tablet.replicas)
    .filter((it) => !elements(tablet.read_only).includes(it))
    .map(Number);

/** @type {(cluster: Cluster, voters: number[], leader: number | null, otherwise: string) => Node | string} */
const leaderCell = (cluster, voters, leader, otherwise) => {
  if (!hasMajority(cluster, voters)) return html("span", { class: "bad" }, "no majority");
  return leader === null ? html("span", { class: "warn" }, otherwise) : nodeName(cluster, leader);
};

/** @type {(cluster: Cluster, views: Tablets, hasLeaders: boolean) => HTMLElement} */
export const tabletTable = (cluster, views, hasLeaders) => {
  const lags = new Map(views.replicas.rows.map((it) => [`${it.tablet} ${it.node}`, it.lag]));
  const rows = inKeyOrder(views.tablets.rows).map((it) => {
    const replicas = elements(it.replicas)
      .sort((a, b) => Number(a) - Number(b))
      .map((node) =>
        replica(
          cluster,
          Number(node),
          it.leader,
          lags.get(`${it.tablet} ${node}`),
          elements(it.read_only).includes(node) ? " read-only" : "",
        ),
      );
    return [
      it.table_name ?? (it.tablet === SYSTEM_TABLET ? "(system)" : "(dropped table)"),
      ...(hasLeaders ? [leaderCell(cluster, votersOf(it), it.leader, "none")] : []),
      html("span", {}, ...replicas),
      html("code", {}, it.range_start),
      html("code", {}, it.range_end),
      String(it.tablet),
      bytes(it.size_bytes ?? 0),
    ];
  });
  return table(
    [
      "table",
      ...(hasLeaders ? ["leader"] : []),
      "replicas on nodes",
      "from key",
      "to key",
      "tablet",
      "size",
    ],
    rows,
  );
};

/** @type {(cluster: Cluster) => HTMLElement} */
export const sequencerTable = (cluster) =>
  table(
    ["sequencer", "leader", "replicas on nodes"],
    cluster.sequencers.map(({ leader, voters }, i) => [
      String(i + 1),
      leaderCell(cluster, voters, leader, "not known"),
      html("span", {}, ...voters.map((node) => replica(cluster, node, leader))),
    ]),
  );
