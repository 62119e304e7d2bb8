/** The bar at the bottom of the demo's page, with the statements that the controls have run. */

import { html, scroller, show } from "./dom.js";

/** @import { Component, Executed } from "./types" */

/** @type {(executed: Executed) => HTMLElement[]} */
const lines = ({ sql, notices, error }) => [
  html("code", {}, sql.includes(" -- ") ? sql : `${sql};`),
  ...notices.map((notice) => html("code", { class: "warn" }, notice)),
  ...(error ? [html("code", { class: "bad" }, `ERROR: ${error}`)] : []),
];

/** @returns {Component & { setFailure(message: string): void }} */
export function statementLog() {
  const latest = html("div", { class: "latest", role: "status", "aria-label": "Last statement" });
  const failure = html("p", { class: "bad", role: "alert" });
  const history = scroller("Earlier statements");
  const earlier = html("details", {}, html("summary", {}, "Earlier statements"), history);
  return {
    element: html("footer", {}, failure, latest, earlier),
    setFailure: (message) => show(failure, message),
    update({ demo }) {
      const [newest, ...others] = [...(demo?.log ?? [])].reverse();
      const hint = html(
        "code",
        { class: "muted" },
        "-- Each control runs SQL, which appears here.",
      );
      show(latest, ...(newest ? lines(newest) : [hint]));
      show(history, ...others.flatMap(lines));
      earlier.hidden = others.length === 0;
    },
  };
}
