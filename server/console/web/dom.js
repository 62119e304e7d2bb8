/** Builds elements. Strings always become text nodes, never markup. */

/** @import { View } from "./types" */
/** @typedef {Node | string} Child */

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Record<string, string | number>} [attributes]
 * @param {...Child} children
 * @returns {HTMLElementTagNameMap[Tag]}
 */
export function html(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/** @type {(tag: string, attributes: Record<string, string | number>, ...children: Child[]) => SVGElement} */
export const svg = (tag, attributes, ...children) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

/**
 * @template {Element} E
 * @param {E} element
 * @param {Record<string, string | number>} attributes
 * @param {Child[]} children
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, String(value));
  element.append(...children);
  return element;
}

/**
 * Sets styles through the DOM, because the content security policy forbids the `style` attribute.
 * @type {(element: HTMLElement, style: Partial<CSSStyleDeclaration>) => HTMLElement}
 */
export const styled = (element, style) => {
  Object.assign(element.style, style);
  return element;
};

/**
 * Replaces the children unless they are the same, so that a selection survives a refresh.
 * @type {(parent: Element, ...children: Child[]) => void}
 */
export const show = (parent, ...children) => {
  const next = [...html("div", {}, ...children).childNodes];
  const old = parent.childNodes;
  const isSame = next.length === old.length && next.every((it, i) => it.isEqualNode(old.item(i)));
  if (!isSame) parent.replaceChildren(...next);
};

/** @type {(text: string, kind?: string) => HTMLElement} */
export const note = (text, kind = "muted") => html("p", { class: kind }, text);

/** @type {(title: string, ...children: Child[]) => HTMLElement} */
export const card = (title, ...children) =>
  html("section", { class: "card" }, html("h2", {}, title), ...children);

/** @type {(title: string, summary: string, ...children: Child[]) => HTMLElement} */
export const page = (title, summary, ...children) =>
  html(
    "div",
    { class: "stack" },
    html("div", {}, html("h1", {}, title), note(summary)),
    ...children,
  );

/** @type {(label: string) => HTMLElement} */
export const scroller = (label) =>
  html("div", { class: "scroll", tabindex: 0, role: "group", "aria-label": label });

/** @type {(headers: string[], rows: Child[][]) => HTMLElement} */
export const table = (headers, rows) =>
  html(
    "table",
    {},
    html("thead", {}, html("tr", {}, ...headers.map((it) => html("th", { scope: "col" }, it)))),
    html("tbody", {}, ...rows.map((row) => html("tr", {}, ...row.map((it) => html("td", {}, it))))),
  );

/**
 * A view's `content`, or why there is none.
 * @type {(view: View<unknown>, whenEmpty: string, content: () => Child) => Child[]}
 */
export const viewContent = (view, whenEmpty, content) => {
  if (view.error) return [note(`Not available: ${view.error}`, "warn")];
  if (view.rows.length === 0) return [note(whenEmpty)];
  return view.is_truncated
    ? [note(`Only the first ${view.rows.length} are shown.`, "warn"), content()]
    : [content()];
};

/**
 * A horizontal bar between two fractions of its track, with an optional vertical mark.
 * @type {(from: number, to: number, color: string, mark?: number) => HTMLElement}
 */
export const track = (from, to, color, mark) => {
  const bar = styled(html("div", { class: "bar" }), {
    left: `${100 * from}%`,
    width: `${100 * (to - from)}%`,
    background: `var(--${color})`,
  });
  const marks =
    mark === undefined ? [] : [styled(html("div", { class: "mark" }), { left: `${100 * mark}%` })];
  return html("div", { class: "track" }, bar, ...marks);
};
