import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { copyFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { get } from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { test } from "node:test";

import { BINARY, eventually, openPage, psql, start, startMeridian } from "./support.js";

const EXAMPLES = new URL("../../../examples/monitoring/", import.meta.url);
const [SQL_PORT, PROMETHEUS, PASSWORD] = [25460, "127.0.0.1:25469", "scrape-me"];

async function query(expression) {
  const url = `http://${PROMETHEUS}/api/v1/query?query=${encodeURIComponent(expression)}`;
  const answer = await (await fetch(url)).json();
  assert.equal(answer.status, "success", `${expression}: ${answer.error}`);
  return answer.data.result.map(({ value }) => Number(value[1]));
}

for (const protocol of ["commit_wait", "calvin"]) {
  test(`Prometheus scrapes three ${protocol} nodes, and every query of the dashboard has data`, async (t) => {
    const folder = mkdtempSync(join(tmpdir(), "meridian-"));
    const env = { ...process.env, MERIDIAN_PASSWORD: PASSWORD };
    execFileSync(BINARY, ["init", ".", "--port", String(SQL_PORT), "--protocol", protocol], {
      cwd: folder,
      env,
    });
    const urls = await Promise.all(
      [1, 2, 3].map((node) =>
        startMeridian(
          t,
          ["start", "--config", `node${node}.toml`, "--http", `127.0.0.1:844${node}`],
          folder,
        ),
      ),
    );
    const admin = `host=127.0.0.1 port=${SQL_PORT} dbname=meridian user=admin password=${PASSWORD}`;
    await eventually("a login", () => psql(admin, "SELECT 1"));
    psql(
      admin,
      `CREATE USER prometheus PASSWORD '${PASSWORD}'; CREATE TABLE t (k int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0)`,
    );

    copyFileSync(new URL("prometheus.yml", EXAMPLES), join(folder, "prometheus.yml"));
    writeFileSync(join(folder, "prometheus.password"), `${PASSWORD}\n`);
    start(
      t,
      "prometheus",
      [
        "--config.file=prometheus.yml",
        "--storage.tsdb.path=tsdb",
        `--web.listen-address=${PROMETHEUS}`,
      ],
      folder,
    );
    // The clients contend for one row, so there are lock waits or conflicts.
    writeFileSync(join(folder, "load.sql"), "UPDATE t SET v = v + 1 WHERE k = 1");
    start(t, "pgbench", ["-n", "-c", "3", "-T", "600", "-f", "load.sql", admin], folder);

    await eventually("three targets", async () => (await query("sum(up)"))[0] === 3);
    const { panels } = JSON.parse(readFileSync(new URL("dashboard.json", EXAMPLES), "utf8"));
    const queries = panels.flatMap((panel) => panel.targets.map(({ expr }) => expr));
    assert.ok(queries.length >= 15);
    for (const expression of queries) {
      const expanded = expression.replaceAll("$__rate_interval", "1m").replaceAll("$node", ".*");
      await eventually(expanded, async () => (await query(expanded)).some(Number.isFinite));
    }
    for (const url of urls) {
      const options = { ca: readFileSync(join(folder, "ca.crt")), auth: `prometheus:${PASSWORD}` };
      const input = await text(
        await new Promise((resolve) => get(`${url}metrics`, options, resolve)),
      );
      assert.match(input, /^meridian_node_up.* 1$/m);
      execFileSync("promtool", ["check", "metrics"], { input });
    }

    const login = {
      ignoreHTTPSErrors: true,
      httpCredentials: { username: "admin", password: PASSWORD },
    };
    const { page, problems } = await openPage(t, urls[0], login);
    await page.getByRole("cell", { name: "public.t" }).waitFor();
    for (const name of ["Clocks", "Load", "Locks", "Cluster"]) {
      await page.getByRole("link", { name, exact: true }).click();
      await page.getByRole("heading", { name, level: 1 }).waitFor();
      assert.equal(await page.locator("button, input").count(), 0);
    }
    assert.deepEqual(problems, []);
    // It runs after the hooks that end the processes. A failed test keeps its folder.
    t.after(() => rmSync(folder, { recursive: true }));
  });
}
