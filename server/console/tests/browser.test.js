import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";

import { eventually, openPage, psql, startMeridian } from "./support.js";

const PORT = 25450;

const openDemo = async (t, ...options) =>
  openPage(t, await startMeridian(t, ["--ephemeral", "--port", String(PORT), ...options]));

/** Operates a control by keyboard alone: Tab until it has the focus, then the keys. */
async function operate(page, role, name, ...keys) {
  const control = page.getByRole(role, { name, exact: role !== "slider" });
  await eventually(`the focus on ${name}`, async () => {
    await page.keyboard.press("Tab");
    return control.evaluate((element) => element === document.activeElement);
  });
  for (const key of keys.length ? keys : ["Enter"]) await page.keyboard.press(key);
}

const legend = async (page, series) =>
  Number(await page.locator(`[data-series="${series}"] b`).innerText());
const shows = (page, text) => page.getByText(text).first().waitFor();

test("commit wait rises with ε, and another node takes over from a stopped leader", async (t) => {
  const { page, problems } = await openDemo(t);
  await operate(page, "button", "Start workload");
  await shows(page, "so it is free");
  await operate(page, "slider", "Clock uncertainty", "PageUp");
  await eventually("the new ε", async () => (await legend(page, "2ε")) === 32);
  await eventually("no commit wait", async () => (await legend(page, "commit wait")) < 5);

  await page.keyboard.press("End");
  await shows(page, "SELECT meridian.set_clock(3, epsilon => '120ms'");
  await eventually("commit wait", async () => (await legend(page, "commit wait")) > 120);
  await shows(page, "The wait outlasts replication");
  await operate(page, "radio", "commit wait", "ArrowRight");
  await shows(page, "SET meridian.commit_protocol = 'two_phase'");
  await eventually("no wait under plain 2PC", async () => (await legend(page, "commit wait")) < 5);

  await operate(page, "link", "Statements");
  await shows(page, "Clients of node 3 (eu-west)");
  await page
    .getByRole("row", { name: /console_demo.counters.*\$1/ })
    .first()
    .waitFor();

  await operate(page, "link", "Cluster");
  const leader = page.getByRole("row", { name: "console_demo.counters" }).locator(".chip.leader");
  const first = await leader.innerText();
  await operate(page, "button", `Stop node ${first}`);
  await shows(page, "1 node is down");
  await eventually("another leader", async () => (await leader.innerText()) !== first);
  // The button has kept the focus through the refreshes.
  await page.keyboard.press("Enter");
  await shows(page, "All nodes and links are up");
  await operate(page, "button", "Partition");
  await page.getByRole("cell", { name: "partitioned" }).first().waitFor();
  await operate(page, "button", "Heal all");
  await operate(page, "spinbutton", "Round trip (ms)", "Control+A", "9", "1", "Enter");
  await page.getByRole("cell", { name: "91", exact: true }).first().waitFor();
  assert.deepEqual(problems, []);
});

test("skewed clocks reverse pairs under plain 2PC only", async (t) => {
  const { page, problems } = await openDemo(t);
  await operate(page, "link", "Causality");
  await operate(page, "button", "Start workload");
  await shows(page, /^0 of [1-9]/);
  await operate(page, "button", "Skew the clocks");
  await shows(page, /In [3-9] of them, a reader saw B without A/);
  assert.match(await page.locator('[data-protocol="commit_wait"]').innerText(), /^0 of [1-9]/);
  assert.equal(await page.getByText("outside its bound").count(), 0);

  await operate(page, "link", "Clocks");
  await operate(page, "spinbutton", "Offset (ms)", "Control+A", "5", "0", "0", "Enter");
  await shows(page, "outside its bound");
  await shows(page, "WARNING: the clock of node");
  assert.deepEqual(problems, []);
});

test("Calvin has its own phases, sequencers and trace", async (t) => {
  const { page, problems } = await openDemo(t, "--protocol", "calvin");
  await operate(page, "button", "Start workload");
  await eventually("the epoch wait", async () => (await legend(page, "epoch wait")) > 0);
  await operate(page, "link", "Cluster");
  await page.getByRole("group", { name: "Sequencers" }).locator(".chip.leader").first().waitFor();
  await operate(page, "button", "Stop node 2");
  await operate(page, "button", "Stop node 3");
  await shows(page, "2 nodes are down. 3 Raft groups are without a majority.");
  await operate(page, "link", "Transaction");
  await operate(page, "button", "Trace");
  await page.getByRole("img", { name: "Waterfall" }).getByText("replication").waitFor();
  assert.deepEqual(problems, []);
});

for (const [protocol, name, reversed] of [
  ["parallel_commit", "parallel commit", /^0 of [3-9]/],
  ["hlc", "hybrid clocks", /^[1-9]/],
  ["oracle", "timestamp oracle", /^0 of [3-9]/],
]) {
  test(`${protocol} has its own pairs and trace`, async (t) => {
    const { page, problems } = await openDemo(t, "--protocol", protocol);
    await shows(page, name);
    await operate(page, "link", "Causality");
    await shows(page, "A is written at");
    await operate(page, "button", "Skew the clocks");
    await operate(page, "button", "Start workload");
    await page.locator(`[data-protocol="${protocol}"]`, { hasText: reversed }).waitFor();
    await operate(page, "link", "Transaction");
    await operate(page, "button", "Trace");
    await page
      .getByRole("img", { name: "Waterfall" })
      .getByText(/^prepare, /)
      .waitFor();
    assert.deepEqual(problems, []);
  });
}

test("names of regions and tables stay text", async (t) => {
  const [region, table] = ["<img src=x>'s", "<script>x</script>"];
  const folder = mkdtempSync(join(tmpdir(), "meridian-"));
  t.after(() => rmSync(folder, { recursive: true }));
  const topology = join(folder, "topology.csv");
  writeFileSync(topology, `region,${region},b,c\n${region},0,2,2\nb,2,0,2\nc,2,2,0\n`);
  const { page, problems } = await openDemo(t, "--topology", topology);
  psql(`host=127.0.0.1 port=${PORT}`, `CREATE TABLE "${table}" (k text PRIMARY KEY)`);
  await operate(page, "link", "Transaction");
  await operate(page, "button", "Trace");
  await shows(page, `TrueTime interval of n1 (${region})`);
  await operate(page, "link", "Cluster");
  await shows(page, `public.${table}`);
  await operate(page, "button", "Partition");
  await shows(page, `SELECT meridian.partition('<img src=x>''s', 'b');`);
  await shows(page, "2 one-way links are down");
  assert.equal(await page.locator("main img, main script, footer img").count(), 0);
  assert.deepEqual(problems, []);
});
