/** Draws a traced transaction: its phases, its messages and its coordinator's clock, over one time axis. */

import { svg } from "./dom.js";
import { label, millis, phaseColor } from "./format.js";

/** @import { Timeline, Traced } from "./types" */

const [MARGIN, ROW, LANE, CLOCK] = [8, 22, 48, 170];

/** Beyond this number, messages are drawn faintly so that the steps stay visible. */
const MANY_MESSAGES = 60;

/** An SVG picture whose x is time in nanoseconds. Each part is added at `top`, and moves it down. */
class Picture {
  /** @type {SVGElement[]} */
  shapes = [];
  /** Drawn over all shapes. @type {SVGElement[]} */
  texts = [];
  top = 24;

  /** @param {number} width @param {number} end The last time that is shown. */
  constructor(width, end) {
    this.width = width;
    this.end = end;
  }

  /** @param {number} time */
  x(time) {
    return MARGIN + (time / this.end) * (this.width - 2 * MARGIN);
  }

  /** @param {string} tag @param {Record<string, string | number>} attributes @param {string} [tooltip] */
  shape(tag, attributes, tooltip) {
    this.shapes.push(svg(tag, attributes, ...(tooltip ? [svg("title", {}, tooltip)] : [])));
  }

  /** @param {[number, number]} from Time and y. @param {[number, number]} to @param {string} color @param {{ dash?: string, tooltip?: string, opacity?: number }} [options] */
  line([t1, y1], [t2, y2], color, { dash = "none", tooltip, opacity = 1 } = {}) {
    this.shape(
      "line",
      {
        x1: this.x(t1),
        y1,
        x2: this.x(t2),
        y2,
        stroke: `var(--${color})`,
        "stroke-width": 1.3,
        "stroke-dasharray": dash,
        opacity,
      },
      tooltip,
    );
  }

  /** @param {number} from @param {number} to @param {number} y @param {number} height @param {string} color @param {number} [opacity] */
  bar(from, to, y, height, color, opacity = 1) {
    this.shape("rect", {
      x: this.x(from),
      y,
      width: Math.max(2, this.x(to) - this.x(from)),
      height,
      rx: 2,
      fill: `var(--${color})`,
      opacity,
    });
  }

  /** Text that starts at `time`, or further left if it would not fit. @param {number} time @param {number} y @param {string} text */
  text(time, y, text, weight = 400) {
    const x = Math.max(MARGIN, Math.min(this.x(time) + 4, this.width - 7.5 * text.length));
    this.texts.push(svg("text", { x, y, "font-weight": weight }, text));
  }

  /** @param {string} title */
  heading(title) {
    this.text(0, (this.top += 22), title, 700);
    this.top += 8;
  }
}

/** @type {(picture: Picture, timeline: Timeline) => void} */
const drawPhases = (picture, { phases, ended }) => {
  picture.heading("Phases");
  let start = ended - phases.reduce((sum, [, time]) => sum + time, 0);
  for (const [name, time] of phases.filter(([, time]) => time > 0)) {
    picture.text(start, picture.top + 10, `${label(name)}, ${millis(time / 1e6)}`);
    picture.bar(start, start + time, picture.top + 14, 8, phaseColor(name));
    picture.top += ROW + 4;
    start += time;
  }
};

/** @type {(picture: Picture, timeline: Timeline) => void} */
const drawMessages = (picture, { lanes, arrows, steps }) => {
  picture.heading("Messages (responses dashed) and steps");
  const shown = arrows.filter((it) => it.sent <= picture.end);
  const opacity = shown.length > MANY_MESSAGES ? 0.2 : 1;
  const used = new Set([...shown.flatMap((it) => [it.from, it.to]), ...steps.map((it) => it.lane)]);
  const rows = [...used].sort((a, b) => a - b);
  /** @type {(lane: number) => number} */
  const y = (lane) => picture.top + 24 + LANE * rows.indexOf(lane);
  for (const lane of rows) {
    picture.line([0, y(lane)], [picture.end, y(lane)], "muted");
    picture.text(0, y(lane) - 8, lanes[lane]?.name ?? "");
  }
  for (const it of shown) {
    picture.line([it.sent, y(it.from)], [it.arrived, y(it.to)], "replicate", {
      dash: it.answers ? "4 4" : "none",
      tooltip: it.service,
      opacity,
    });
  }
  /** Where the last number on each lane ends, in pixels. @type {Map<number, number>} */
  const taken = new Map();
  steps.forEach(({ lane, at, what }, i) => {
    if (at > picture.end) return;
    const x = Math.max(picture.x(at) - 4, taken.get(lane) ?? 0);
    picture.shape("circle", { cx: picture.x(at), cy: y(lane), r: 4, fill: "var(--text)" }, what);
    picture.texts.push(svg("text", { x, y: y(lane) + 17 }, String(i + 1)));
    taken.set(lane, x + 8 * String(i + 1).length + 4);
  });
  picture.top += LANE * rows.length;
};

/**
 * The commit timestamp, and the true times at which the ends of the coordinator's interval reach it.
 * @param {Traced} traced
 */
function coordinatorClock({ timeline: { lanes, commit }, coordinator }) {
  const lane = coordinator === null ? undefined : lanes[coordinator];
  if (!lane || commit === null) return undefined;
  const [earliest, latest] = lane.interval;
  return {
    name: lane.name,
    commit,
    earliest,
    latest,
    possible: commit - latest,
    certain: commit - earliest,
  };
}

/** @type {(picture: Picture, clock: NonNullable<ReturnType<typeof coordinatorClock>>) => void} */
const drawClock = (picture, { name, commit, earliest, latest, possible, certain }) => {
  picture.heading(`TrueTime interval of ${name}`);
  const { top, end } = picture;
  /** @type {(reading: number) => number} */
  const y = (reading) => top + CLOCK * (1 - (reading - earliest) / (end + latest - earliest));
  const corners = [
    [0, earliest],
    [end, end + earliest],
    [end, end + latest],
    [0, latest],
  ];
  const points = corners
    .map(([time = 0, reading = 0]) => `${picture.x(time)},${y(reading)}`)
    .join(" ");
  picture.shape("polygon", {
    points,
    fill: "var(--replicate)",
    "fill-opacity": 0.25,
    stroke: "var(--replicate)",
  });
  picture.line([0, y(commit)], [end, y(commit)], "bad", { dash: "6 3" });
  picture.bar(Math.max(0, possible), Math.min(end, certain), y(commit) - 4, 8, "commit-wait");
  picture.text(Math.max(0, possible), y(commit) - 10, "timestamp not certainly past");
  picture.text(end, y(commit) + 20, "commit timestamp");
  picture.text(0.72 * end, y(0.72 * end + latest) - 10, "latest");
  picture.text(0.2 * end, y(0.2 * end + earliest) + 16, "earliest");
  picture.top += CLOCK + 12;
};

/** The ticks of the time axis, behind everything else. @type {(picture: Picture) => void} */
const drawAxis = (picture) => {
  const least = picture.end / (picture.width / 90);
  const power = 10 ** Math.floor(Math.log10(least));
  const step = power * ([1, 2, 5].find((it) => it * power >= least) ?? 10);
  const front = picture.shapes.splice(0);
  for (let time = 0; picture.x(time) < picture.width - 55; time += step) {
    picture.line([time, 4], [time, picture.top], "line");
    picture.text(time, 14, millis(time / 1e6));
  }
  picture.shapes.push(...front);
};

/** @type {(traced: Traced, width: number) => SVGElement} */
export const waterfall = (traced, width) => {
  const { timeline } = traced;
  const picture = new Picture(width, Math.max(1.2 * timeline.ended, 1e5));
  const clock = coordinatorClock(traced);
  drawPhases(picture, timeline);
  drawMessages(picture, timeline);
  if (clock) drawClock(picture, clock);
  picture.line([timeline.ended, 20], [timeline.ended, picture.top], "good");
  picture.text(timeline.ended, 32, "answer");
  if (timeline.commit !== null && timeline.commit >= 0 && timeline.commit <= picture.end) {
    picture.line([timeline.commit, 20], [timeline.commit, picture.top + 16], "bad", {
      dash: "6 3",
    });
    picture.text(timeline.commit, picture.top + 14, "commit timestamp in true time");
  }
  drawAxis(picture);
  const attributes = {
    width,
    height: picture.top + 20,
    role: "img",
    "aria-label": "Waterfall of the transaction; the table of steps follows",
  };
  return svg("svg", attributes, ...picture.shapes, ...picture.texts);
};

/** @type {(traced: Traced) => string} */
export const clockSummary = (traced) => {
  const clock = coordinatorClock(traced);
  if (!clock) return "";
  return `Its timestamp is at ${millis(clock.commit / 1e6)}, and ${clock.name} is certain from ${millis(clock.certain / 1e6)} on that it has passed.`;
};
