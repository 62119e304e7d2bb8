/** The page with running transactions and who waits for whom. */

import { card, html, page, scroller, show, table, viewContent } from "../dom.js";
import { elements } from "../format.js";

/** @import { App, LockRow, Page, TransactionRow } from "../types" */

/** Transaction ids, shortened to their last digits. @type {(all: string[]) => HTMLElement} */
const ids = (all) =>
  html(
    "code",
    { title: all.join(", ") },
    all.map((id) => id.replace(/-\d+(\d{4})$/, "-…$1")).join(", "),
  );

/** @type {(lock: LockRow) => HTMLElement} */
const keys = (lock) =>
  html(
    "code",
    {},
    lock.range_end === null ? lock.range_start : `${lock.range_start} to ${lock.range_end}`,
  );

/** @type {(row: TransactionRow) => (string | Node)[]} */
const transactionCells = (row) => [
  ids([row.transaction]),
  html("span", { class: row.state === "waiting" ? "warn" : "" }, row.state),
  `node ${row.gateway}`,
  row.began,
  String(row.tablets),
  String(row.locks),
];

/** @type {(app: App) => Page} */
export const locksPage = (app) => {
  const [waits, transactions, held] = [
    scroller("Waits"),
    scroller("Transactions"),
    scroller("Held locks"),
  ];
  const summary =
    app.about.protocol === "calvin"
      ? "Under Calvin, sessions take no locks and never wait for each other. A conflict makes the later commit fail instead."
      : app.about.protocol === "optimistic"
        ? "An optimistic transaction locks rows only while it commits, and a conflict makes the later commit fail. After three failed attempts, a session uses locks."
        : `A transaction waits for a lock that another one holds. In a deadlock, the youngest is aborted.${app.about.is_demo ? " The workload transfers, on the Load page, has such conflicts." : ""}`;
  return {
    routes: ["locks"],
    element: page(
      "Locks",
      summary,
      card("Transactions with locks", transactions),
      card("Who waits for whom", waits),
      card("Held locks", held),
    ),
    update({ locks: answer }) {
      if (!answer) return;
      const wanted = answer.locks.rows.filter((it) => !it.granted);
      const granted = answer.locks.rows.filter((it) => it.granted);
      show(
        transactions,
        ...viewContent(answer.transactions, "No transaction has locks.", () =>
          table(
            ["transaction", "state", "gateway", "began", "tablets", "locks"],
            answer.transactions.rows.map(transactionCells),
          ),
        ),
      );
      show(
        waits,
        ...viewContent(
          { error: answer.locks.error, rows: wanted },
          "No transaction is waiting.",
          () =>
            table(
              ["transaction", "waits for", "mode", "table", "keys"],
              wanted.map((it) => [
                ids([it.transaction]),
                ids(elements(it.waits_for)),
                it.mode,
                it.table_name ?? "",
                keys(it),
              ]),
            ),
        ),
      );
      show(
        held,
        ...viewContent({ ...answer.locks, rows: granted }, "No lock is held.", () =>
          table(
            ["transaction", "mode", "table", "keys"],
            granted.map((it) => [ids([it.transaction]), it.mode, it.table_name ?? "", keys(it)]),
          ),
        ),
      );
    },
  };
};
