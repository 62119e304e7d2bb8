/** The page that traces one transaction. */

import { messageOf, request } from "../api.js";
import { card, html, note, page, scroller, show, table } from "../dom.js";
import { millis } from "../format.js";
import { field, form, protocolChoice, setOptions } from "../inputs.js";
import { regionsOf } from "../topology.js";
import { clockSummary, waterfall } from "../waterfall.js";

/** @import { App, Page, Traced } from "../types" */

/** @type {(app: App) => Page} */
export const transactionPage = (app) => {
  const [region, tablets, protocol] = [html("select"), html("select"), protocolChoice(app)];
  setOptions(
    tablets,
    [
      ["1", "one tablet"],
      ["2", "two tablets"],
      ["3", "three tablets"],
    ],
    1,
  );
  const [status, caption, picture, steps] = [
    html("div", { role: "status" }),
    html("div"),
    html("div"),
    scroller("Steps"),
  ];
  const result = html(
    "div",
    { class: "stack", hidden: "" },
    card("Waterfall", caption, picture),
    card("Steps", steps),
  );
  /** @type {Traced | undefined} */
  let traced;
  let isTracing = false;
  const draw = () =>
    traced && picture.clientWidth > 0 && show(picture, waterfall(traced, picture.clientWidth));
  new ResizeObserver(() => requestAnimationFrame(draw)).observe(picture);

  const trace = async () => {
    if (isTracing) return;
    isTracing = true;
    show(status, note("Tracing…"));
    try {
      traced = /** @type {Traced} */ (
        await request("trace", { region: region.value, participants: Number(tablets.value) })
      );
      const { timeline } = traced;
      show(
        status,
        html(
          "p",
          {},
          `The client had its answer after ${millis(timeline.ended / 1e6)}. ${clockSummary(traced)}`,
        ),
      );
      const isCalvin = app.about.protocol === "calvin";
      const remark = isCalvin
        ? [note("Most messages replicate the empty batches of other epochs.")]
        : [];
      show(caption, html("code", {}, timeline.title), ...remark);
      const rows = timeline.steps.map((it, i) => [
        String(i + 1),
        millis(it.at / 1e6),
        timeline.lanes[it.lane]?.name ?? "",
        it.what,
      ]);
      show(steps, table(["step", "time", "node", "event"], rows));
      result.hidden = false;
      draw();
    } catch (error) {
      show(status, note(messageOf(error), "bad"));
    }
    isTracing = false;
  };
  const inputs = form("Trace", trace, field("Client in", region), field("Inserts into", tablets));
  return {
    routes: ["cluster"],
    element: page(
      "One transaction",
      "The transaction runs in virtual time on an idle copy of this cluster, with its current latencies and clocks. The regions lead the tablets in turn.",
      card("Trace a transaction", protocol.element, inputs, status),
      result,
    ),
    update(state) {
      protocol.update(state);
      if (state.cluster)
        setOptions(
          region,
          regionsOf(state.cluster).map((it) => [it, it]),
        );
    },
  };
};
