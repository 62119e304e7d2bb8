/** Starts the console, and shows the page that the URL's fragment names. */

import { Poller, messageOf, request } from "./api.js";
import { html, show } from "./dom.js";
import { causalityPage } from "./pages/causality.js";
import { clocksPage } from "./pages/clocks.js";
import { clusterPage } from "./pages/cluster.js";
import { commitWaitPage } from "./pages/commit-wait.js";
import { loadPage } from "./pages/load.js";
import { locksPage } from "./pages/locks.js";
import { statementsPage } from "./pages/statements.js";
import { transactionPage } from "./pages/transaction.js";
import { statementLog } from "./statement-log.js";

/** @import { About, App, Page } from "./types" */

/** @type {{ id: string, title: string, create: (app: App) => Page, needsDemo?: boolean }[]} */
const PAGES = [
  { id: "commit-wait", title: "Commit wait", create: commitWaitPage, needsDemo: true },
  { id: "causality", title: "Causality", create: causalityPage, needsDemo: true },
  { id: "cluster", title: "Cluster", create: clusterPage },
  { id: "clocks", title: "Clocks", create: clocksPage },
  { id: "load", title: "Load", create: loadPage },
  { id: "statements", title: "Statements", create: statementsPage },
  { id: "transaction", title: "Transaction", create: transactionPage, needsDemo: true },
  { id: "locks", title: "Locks", create: locksPage },
];

/** @type {(id: string) => HTMLElement} */
const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @param {string | undefined} error */
function showConnection(error) {
  byId("connection").hidden = !error;
  show(
    byId("connection"),
    error ? `The server does not answer, so this page is out of date: ${error}` : "",
  );
}

/** @param {About} about */
function start(about) {
  /** @type {Page | undefined} */
  let current;
  const log = statementLog();
  const poller = new Poller((error) => {
    showConnection(error);
    current?.update(poller.state);
    log.update(poller.state);
  });
  /** @type {App} */
  const app = {
    about,
    async control(control) {
      log.setFailure(
        await request("control", control).then(
          () => "",
          (error) => `The last control failed: ${messageOf(error)}`,
        ),
      );
      await poller.refresh();
    },
  };
  const pages = PAGES.filter((it) => about.is_demo || !it.needsDemo).map(
    ({ id, title, create }) => ({
      title,
      page: create(app),
      link: html("a", { href: `#${id}` }, title),
    }),
  );
  const navigate = () => {
    const chosen = pages.find(({ link }) => link.hash === location.hash) ?? pages[0];
    if (!chosen) return;
    for (const { link } of pages) link.ariaCurrent = link === chosen.link ? "page" : null;
    document.title = `${chosen.title} · Meridian`;
    current = chosen.page;
    byId("page").replaceChildren(current.element);
    current.update(poller.state);
    poller.follow(about.is_demo ? [...current.routes, "demo"] : current.routes);
  };
  byId("pages").append(...pages.map(({ link }) => link));
  show(
    byId("about"),
    `${about.version}, ${about.is_demo ? "demo" : `node ${about.local_nodes}, read-only`}`,
  );
  if (about.is_demo) document.body.append(log.element);
  addEventListener("hashchange", navigate);
  navigate();
}

request("about").then(start, (error) => showConnection(messageOf(error)));
