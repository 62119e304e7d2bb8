/** Requests to the server. */

/** @import { Route, State } from "./types" */

const POLL_INTERVAL_MS = 1000;
const READ_TIMEOUT_MS = 15000;

/**
 * Reads a route, or posts `body` to it. Rejects with the server's message.
 * @template T
 * @param {string} route
 * @param {object} [body]
 * @returns {Promise<T>}
 */
export async function request(route, body) {
  /** @type {RequestInit} */
  const options = body
    ? {
        method: "POST",
        headers: { "Content-Type": "application/json" },
        body: JSON.stringify(body),
      }
    : { signal: AbortSignal.timeout(READ_TIMEOUT_MS) };
  // Unlike the document's URL, this one never has a user name and password, which fetch refuses.
  const response = await fetch(
    new URL(`api/${route}`, location.origin + location.pathname),
    options,
  );
  if (!response.ok) throw new Error((await response.text()).trim() || response.statusText);
  return response.json();
}

/** @type {(error: unknown) => string} */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/** Keeps the state of some routes current while the page is visible. */
export class Poller {
  /** @type {State} */
  state = {};
  /** @type {Route[]} */
  #routes = [];
  /** @type {Map<Route, Promise<void>>} */
  #pending = new Map();
  /** @type {Map<Route, string>} */
  #errors = new Map();
  #onChange;

  /** @param {(error: string | undefined) => void} onChange */
  constructor(onChange) {
    this.#onChange = onChange;
    setInterval(
      () => document.hidden || this.#routes.forEach((it) => this.#read(it)),
      POLL_INTERVAL_MS,
    );
  }

  /** @param {Route[]} routes */
  follow(routes) {
    this.#routes = routes;
    this.#errors.clear();
    return this.refresh();
  }

  /** Resolves when the state is at least as new as this call. */
  async refresh() {
    await Promise.all(
      this.#routes.map(async (route) => {
        await this.#pending.get(route);
        await this.#read(route);
      }),
    );
  }

  /** @param {Route} route */
  #read(route) {
    const pending =
      this.#pending.get(route) ??
      request(route)
        .then(
          (answer) => {
            Object.assign(this.state, { [route]: answer });
            this.#errors.delete(route);
          },
          (error) => void this.#errors.set(route, messageOf(error)),
        )
        .then(() => {
          this.#pending.delete(route);
          this.#onChange(this.#routes.map((it) => this.#errors.get(it)).find(Boolean));
        });
    this.#pending.set(route, pending);
    return pending;
  }
}
