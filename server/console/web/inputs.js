/** Inputs, and the controls that several pages have. */

import { html, note, show } from "./dom.js";
import { label } from "./format.js";

/** @import { App, Component } from "./types" */

/** @type {(text: string, onClick: () => unknown, kind?: string) => HTMLButtonElement} */
export const button = (text, onClick, kind = "") => {
  const element = html("button", { type: "button", class: kind }, text);
  element.addEventListener("click", onClick);
  return element;
};

/** @type {(text: string, input: HTMLElement) => HTMLElement} */
export const field = (text, input) =>
  html("label", { class: "field" }, html("span", {}, text), input);

/** @type {(value: number, min: number, max: number) => HTMLInputElement} */
export const numberInput = (value, min, max) =>
  html("input", { type: "number", value, min, max, step: "any", required: "" });

/**
 * A form that Enter submits, after the browser has checked its inputs.
 * @type {(action: string, onSubmit: () => unknown, ...fields: HTMLElement[]) => HTMLFormElement}
 */
export const form = (action, onSubmit, ...fields) => {
  const element = html("form", { class: "row" }, ...fields, html("button", {}, action));
  element.addEventListener("submit", (event) => {
    event.preventDefault();
    onSubmit();
  });
  return element;
};

/**
 * Gives a list its options, as pairs of value and text. It keeps the user's choice.
 * @type {(select: HTMLSelectElement, options: [string, string][], first?: number) => void}
 */
export const setOptions = (select, options, first = 0) => {
  if (options.length === 0) return;
  const chosen = select.value;
  show(select, ...options.map(([value, text]) => html("option", { value }, text)));
  const index = options.findIndex(([value]) => value === chosen);
  const wanted = index >= 0 ? index : Math.min(first, options.length - 1);
  if (select.selectedIndex !== wanted) select.selectedIndex = wanted;
};

/**
 * Starts the chosen workload, or stops it if it runs.
 * @type {(app: App, chosen: () => string) => Component}
 */
export const workloadButton = (app, chosen) => {
  let isStarted = false;
  const toggle = button("Start workload", () =>
    app.control(
      isStarted ? { action: "stop_workload" } : { action: "start_workload", workload: chosen() },
    ),
  );
  const status = html("div", { role: "status" });
  return {
    element: html("div", { class: "stack" }, html("div", {}, toggle), status),
    update({ demo }) {
      if (!demo) return;
      isStarted = demo.workload === chosen();
      show(toggle, isStarted ? "Stop workload" : "Start workload");
      toggle.className = isStarted ? "" : "primary";
      status.hidden = !demo.workload || (isStarted && demo.is_running && !demo.error);
      if (demo.error?.endsWith("(42P01)"))
        show(
          status,
          note("The table is gone. Stop and start the workload to create it again.", "warn"),
        );
      else if (demo.error) show(status, note(`Retrying after an error: ${demo.error}`, "warn"));
      else if (isStarted) show(status, note("Preparing the table…"));
      else show(status, note(`This replaces the running workload, ${demo.workload}.`));
    },
  };
};

/** Chooses the protocol of the console's workloads and traces. @type {(app: App) => Component} */
export const protocolChoice = (app) => {
  if (app.about.protocols.length === 1) {
    return {
      element: note(
        `Protocol: ${label(app.about.protocol)}. It was fixed when the cluster was created.`,
      ),
      update() {},
    };
  }
  let pending = 0;
  const element = html("fieldset", {}, html("legend", {}, "Protocol"));
  const radios = app.about.protocols.map((protocol) => {
    const radio = html("input", { type: "radio", name: "protocol", value: protocol });
    radio.addEventListener("change", async () => {
      pending++;
      await app.control({ action: "set_protocol", protocol });
      pending--;
    });
    element.append(html("label", {}, radio, ` ${label(protocol)}`));
    return radio;
  });
  return {
    element,
    update({ demo }) {
      if (demo && pending === 0)
        radios.forEach((radio) => (radio.checked = radio.value === demo.protocol));
    },
  };
};
