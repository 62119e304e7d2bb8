/** The page with the statements of `pg_stat_statements`, and what they wait for. */

import { card, html, page, scroller, show, styled, table, viewContent } from "../dom.js";
import { number } from "../format.js";

/** @import { NodeStatements, Page, StatementRow } from "../types" */

/** The heading, the column and the colour of each wait. */
const WAITS = /** @type {const} */ ([
  ["network", "network_time", "network"],
  ["lock wait", "lock_wait_time", "locks"],
  ["replication", "replication_time", "replicate"],
  ["commit wait", "commit_wait_time", "commit-wait"],
  ["epoch wait", "epoch_wait_time", "execute"],
]);
const PARTS = [
  ...WAITS.map(([name, , color]) => ({ name, color })),
  { name: "other", color: "statements" },
];

/** The mean of each part. @type {(row: StatementRow) => number[]} */
const means = (row) => {
  const waits = WAITS.map(([, column]) => row[column] / row.calls);
  return [
    ...waits,
    Math.max(
      0,
      waits.reduce((rest, it) => rest - it, row.mean_exec_time),
    ),
  ];
};

/** @type {(row: StatementRow, longest: number) => (string | Node)[]} */
const cells = (row, longest) => {
  const bars = means(row).map((time, i) =>
    styled(html("span"), {
      width: `${(100 * time) / longest}%`,
      background: `var(--${PARTS[i]?.color})`,
    }),
  );
  return [
    html(
      "div",
      { class: "statement" },
      html("code", { title: row.query }, row.query),
      html("div", {}, ...bars),
    ),
    String(row.calls),
    ...[row.mean_exec_time, ...means(row), row.cross_region_round_trips / row.calls].map(number),
  ];
};

/** @type {(own: NodeStatements) => (string | Node)[]} */
const content = ({ statements }) => {
  const longest = Math.max(...statements.rows.map((it) => it.mean_exec_time));
  const headers = [
    "statement",
    "calls",
    "mean",
    ...PARTS.map((it) => it.name),
    "cross-region trips",
  ];
  return viewContent(statements, "No client has run a statement here.", () =>
    table(
      headers,
      statements.rows.map((it) => cells(it, longest)),
    ),
  );
};

/** @type {() => Page} */
export const statementsPage = () => {
  const cards = html("div", { class: "stack" });
  /** The table of each node, which keeps its scroll position. @type {Map<number, HTMLElement>} */
  const tables = new Map();
  const legend = PARTS.map(({ name, color }) =>
    html(
      "span",
      {},
      styled(html("span", { class: "swatch" }), { background: `var(--${color})` }),
      name,
    ),
  );
  return {
    routes: ["statements"],
    element: page(
      "Statements",
      "Means for one call in milliseconds, with the largest total time first. They count from the node's start, or from pg_stat_statements_reset().",
      html("div", { class: "legend" }, ...legend),
      cards,
    ),
    update({ statements: nodes }) {
      if (!nodes) return;
      if (String(nodes.map((it) => it.node)) !== String([...tables.keys()])) {
        tables.clear();
        cards.replaceChildren();
      }
      for (const own of nodes) {
        const title = `Clients of node ${own.node} (${own.region})`;
        const target = tables.get(own.node) ?? scroller(title);
        if (!tables.has(own.node)) cards.append(card(title, target));
        tables.set(own.node, target);
        show(target, ...content(own));
      }
    },
  };
};
