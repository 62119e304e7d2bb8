/** Each node's TrueTime interval, drawn around true time. */

import { html, track } from "./dom.js";
import { millis, signedMillis } from "./format.js";
import { nodeName } from "./topology.js";

/** @import { ClockRow, Cluster } from "./types" */

/** @type {(cluster: Cluster, clocks: ClockRow[], reference: string) => HTMLElement} */
export const clockIntervals = (cluster, clocks, reference) => {
  const reach =
    1.1 * Math.max(1, ...clocks.map((it) => Math.abs(it.offset_ms ?? 0) + it.epsilon_ms));
  /** @type {(ms: number) => number} */
  const x = (ms) => 0.5 + ms / (2 * reach);
  const rows = clocks.flatMap(({ node, epsilon_ms: epsilon, offset_ms: known }) => {
    const offset = known ?? 0;
    const isWrong = Math.abs(offset) > epsilon;
    const figures = `${known === null ? "unknown offset" : signedMillis(offset)} ± ${millis(epsilon)}`;
    const detail = html(
      "div",
      { class: isWrong ? "bad" : "muted" },
      isWrong ? `${figures}, outside its bound` : figures,
    );
    return [
      html("div", {}, nodeName(cluster, node), detail),
      track(x(offset - epsilon), x(offset + epsilon), isWrong ? "bad" : "replicate", 0.5),
    ];
  });
  const ticks = [signedMillis(-reach), reference, signedMillis(reach)].map((it) =>
    html("span", {}, it),
  );
  return html(
    "div",
    { class: "tracks" },
    ...rows,
    html("div"),
    html("div", { class: "axis" }, ...ticks),
  );
};
