/** Facts about a cluster that several pages derive from its views. */

/** @import { Cluster, NodeRow } from "./types" */

/** @type {(node: NodeRow) => boolean} */
export const isUp = (node) => ["running", "decommissioning"].includes(node.state);

/** @type {(cluster: Cluster) => string[]} */
export const regionsOf = (cluster) => [...new Set(cluster.nodes.rows.map((it) => it.region))];

/** @type {(cluster: Cluster, node: number) => string} */
export const nodeName = (cluster, node) => {
  const region = cluster.nodes.rows.find((it) => it.node === node)?.region;
  return region ? `node ${node} (${region})` : `node ${node}`;
};

/** In milliseconds. @type {(cluster: Cluster, node: number | undefined) => number} */
export const longestRoundTrip = (cluster, node) =>
  Math.max(
    0,
    ...cluster.links.rows.filter((it) => it.from_node === node).map((it) => it.rtt_ms ?? 0),
  );

/**
 * Whether some running voter can exchange messages with a majority of the voters.
 * @type {(cluster: Cluster, voters: number[]) => boolean}
 */
export const hasMajority = (cluster, voters) => {
  const running = voters.filter((node) =>
    cluster.nodes.rows.some((it) => it.node === node && isUp(it)),
  );
  const cut = cluster.links.rows.filter((it) => it.state !== "up");
  /** @type {(a: number, b: number) => boolean} */
  const isCut = (a, b) => cut.some((it) => it.from_node === a && it.to_node === b);
  return running.some(
    (a) => 2 * running.filter((b) => !isCut(a, b) && !isCut(b, a)).length > voters.length,
  );
};
