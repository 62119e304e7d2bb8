/** Numbers and names as the page shows them. */

/** @type {(value: number) => string} */
export const number = (value) => {
  const digits = Math.abs(value) >= 100 ? 0 : Math.abs(value) >= 1 ? 1 : 2;
  return String(Number(value.toFixed(digits))).replace("-", "−");
};

/** @type {(ms: number) => string} */
export const millis = (ms) => `${number(ms)} ms`;

/** @type {(ms: number) => string} */
export const signedMillis = (ms) => (ms >= 0.005 ? "+" : "") + millis(ms);

/** @type {(count: number) => string} */
export const bytes = (count) => {
  const power = Math.min(3, Math.floor(Math.log2(Math.max(count, 1)) / 10));
  return `${number(count / 1024 ** power)} ${["B", "KiB", "MiB", "GiB"][power]}`;
};

/** The elements of an array such as `{1,2}`. @type {(text: string | null) => string[]} */
export const elements = (text) => text?.match(/[^{},]+/g) ?? [];

/** @type {Record<string, string>} */
const NAMES = {
  commit_wait: "commit wait",
  two_phase: "plain 2PC",
  calvin: "Calvin",
  optimistic: "optimistic control",
  hlc: "hybrid clocks",
  oracle: "timestamp oracle",
  replicate: "replication",
};

/** The name of a protocol or a phase. @type {(name: string) => string} */
export const label = (name) => NAMES[name] ?? name.replaceAll("_", " ");

/** @type {Record<string, string>} */
const COLORS = { gateway: "network", notify: "network", reconnaissance: "statements" };

/** The CSS variable with a phase's colour. @type {(phase: string) => string} */
export const phaseColor = (phase) => COLORS[phase] ?? phase.replace(/[_ ]/g, "-");
