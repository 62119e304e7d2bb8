/** Charts, drawn by uPlot in the colours of the style sheet. */

import { html, show, styled } from "./dom.js";
import { number } from "./format.js";

/**
 * @typedef {object} Series
 * @property {string} label
 * @property {string} color The name of a CSS variable.
 * @property {"line" | "dashed" | "points" | "stacked"} kind Stacked series must come first.
 *
 * @typedef {object} Options
 * @property {string} title For screen readers.
 * @property {string} unit Of the values.
 * @property {number} height
 * @property {string} [xLabel] Without it, x is seconds relative to now, and the legend has values.
 *
 * @typedef {(number | null)[]} Values
 */

/** @type {(name: string) => () => string} */
const color = (name) => () =>
  getComputedStyle(document.documentElement).getPropertyValue(`--${name}`);

/** @type {(series: Series) => import("uplot").Series} */
const style = ({ kind, color: name }) => {
  const [paint, points] = [color(name), { show: false }];
  switch (kind) {
    case "stacked":
      return {
        fill: paint,
        width: 0,
        points,
        paths: uPlot.paths.bars?.({ size: [0.9, Infinity] }),
      };
    case "points":
      return { stroke: paint, paths: () => null, points: { show: true, size: 9, fill: paint } };
    default:
      return {
        stroke: paint,
        width: 2,
        points,
        spanGaps: true,
        dash: kind === "dashed" ? [6, 4] : [],
      };
  }
};

export class Chart {
  #canvas;
  #legend = html("div", { class: "legend" });
  #options;
  /** @type {Series[]} */
  #series = [];
  /** @type {Values[]} */
  #values = [];
  /** @type {[number, number]} */
  #range = [0, 1];
  /** @type {import("uplot") | undefined} */
  #plot;

  /** @param {Options} options */
  constructor(options) {
    this.#options = options;
    this.#canvas = html("div", { role: "img", "aria-label": options.title });
    this.element = html("div", {}, this.#canvas, this.#legend);
    new ResizeObserver(() => this.#fit()).observe(this.#canvas);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () =>
      this.#plot?.redraw(),
    );
  }

  /**
   * @param {Series[]} series The same at each call.
   * @param {[number, number]} range Of x.
   * @param {number[]} xs In ascending order.
   * @param {Values[]} values For each series.
   */
  draw(series, range, xs, values) {
    [this.#series, this.#range, this.#values] = [series, range, values];
    const stacked = series.filter((it) => it.kind === "stacked").length;
    /** @type {Values[]} */
    const sums = [];
    for (const own of values.slice(0, stacked)) {
      sums.unshift(own.map((value, i) => (value === null ? null : value + (sums[0]?.[i] ?? 0))));
    }
    // The tallest bars are drawn first, and the others in front of them.
    this.#plot ??= this.#create([...series.slice(0, stacked).reverse(), ...series.slice(stacked)]);
    this.#plot.setData([xs, ...sums, ...values.slice(stacked)]);
    this.#showLegend();
  }

  /** @param {Series[]} series */
  #create(series) {
    const { height, unit, xLabel } = this.#options;
    const line = { stroke: color("line"), width: 1 };
    const axis = {
      stroke: color("muted"),
      grid: line,
      ticks: line,
      font: "12px system-ui, sans-serif",
      labelFont: "12px system-ui, sans-serif",
      labelSize: 18,
    };
    /** @type {(x: number) => string} */
    const xText = (x) => (xLabel ? number(x) : x === 0 ? "now" : `${number(x)} s`);
    return new uPlot(
      {
        width: this.#canvas.clientWidth,
        height,
        legend: { show: false },
        cursor: { y: false, points: { show: false }, drag: { x: false } },
        scales: {
          x: { time: false, range: () => this.#range },
          y: { range: (_plot, _min, max) => [0, (max || 1) * 1.1] },
        },
        axes: [
          { ...axis, size: 30, label: xLabel, values: (_, ticks) => ticks.map(xText) },
          { ...axis, size: 48, label: unit, values: (_, ticks) => ticks.map(number) },
        ],
        series: [{}, ...series.map(style)],
        hooks: { setCursor: [() => this.#showLegend()] },
      },
      [[], ...series.map(() => [])],
      this.#canvas,
    );
  }

  #fit() {
    const width = this.#canvas.clientWidth;
    if (width > 0) this.#plot?.setSize({ width, height: this.#options.height });
  }

  /** The legend has the values under the pointer, or else the newest. */
  #showLegend() {
    const entries = this.#series.map((series, i) => {
      const value = this.#options.xLabel ? null : this.#values[i]?.at(this.#plot?.cursor.idx ?? -1);
      const swatch = styled(html("span", { class: "swatch" }), {
        background: `var(--${series.color})`,
      });
      const figure = typeof value === "number" ? [" ", html("b", {}, number(value))] : [];
      return html("span", { "data-series": series.label }, swatch, series.label, ...figure);
    });
    show(this.#legend, ...entries);
  }
}
