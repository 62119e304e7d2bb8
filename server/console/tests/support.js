/** Starts the binary under test and a headless Chromium. */

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { chromium } from "playwright-core";

export const BINARY = process.env.MERIDIAN_BINARY;

/** How long anything may take before a test is given up. It is no claim about speed. */
const PATIENCE_MS = 90000;

/** Retries until `attempt` neither throws nor returns a false value. */
export async function eventually(what, attempt) {
  const deadline = Date.now() + PATIENCE_MS;
  for (;;) {
    let cause;
    const value = await Promise.resolve()
      .then(attempt)
      .catch((error) => void (cause = error));
    if (value) return value;
    if (Date.now() > deadline) throw new Error(`gave up waiting: ${what}`, { cause });
    await sleep(100);
  }
}

/** Starts a process that is killed at the end of the test. Returns a function for its output. */
export function start(test, command, args, cwd) {
  const child = spawn(command, args, { cwd });
  const ended = once(child, "exit");
  let output = "";
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (data) => (output += data));
  test.after(() => (child.kill("SIGKILL"), ended));
  return () => output;
}

/** Returns the console's URL. */
export async function startMeridian(test, args, cwd) {
  const output = start(test, BINARY, args, cwd);
  return eventually("the banner", () => output().match(/Web console +(\S+)/)[1]);
}

/** Opens a page. `problems` collects its errors and its requests to other servers. */
export async function openPage(test, url, options = {}) {
  const executablePath =
    process.env.CHROMIUM ?? execFileSync("which", ["chromium"], { encoding: "utf8" }).trim();
  const browser = await chromium.launch({ executablePath });
  test.after(() => browser.close());
  const page = await browser.newPage(options);
  page.setDefaultTimeout(PATIENCE_MS);
  const problems = [];
  page.on("pageerror", (error) => problems.push(error.stack));
  page.on("console", (message) => message.type() === "error" && problems.push(message.text()));
  page.on(
    "request",
    (it) => new URL(it.url()).origin === new URL(url).origin || problems.push(it.url()),
  );
  await page.goto(url);
  return { page, problems };
}

export const psql = (connection, sql) =>
  execFileSync("psql", ["-XAtq", "-v", "ON_ERROR_STOP=1", connection], {
    input: sql,
    encoding: "utf8",
  });
