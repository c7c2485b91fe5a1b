// The main thread's side of the worker.

import { spawn } from '../common/spawn.js';
import { now } from '../common/time.js';

/** @import { AlertEvent } from '../window/alert.js' */
/** @import { Status, WindowOptions } from '../window/log-window.js' */
/** @import { Message, Methods, Request, Server } from '../worker.js' */

/**
 * Calls a method of the open window. If the window is closed meanwhile, the call never returns.
 * @typedef {<M extends keyof Methods>(
 *   method: M, ...args: Parameters<Methods[M]> extends [unknown, ...infer A] ? A : never
 * ) => Promise<Awaited<ReturnType<Methods[M]>>>} Call
 */

export class WorkerClient {
  /** @type {Worker | undefined} */
  #worker;
  #isNeeded = false;
  #lastId = 0;
  #window = 0;
  /** @type {Map<number, (reply: { result?: unknown, error?: unknown }) => void>} */
  #calls = new Map();
  /** @type {(status: Status) => void} */
  #onStatus = () => {};
  /** @type {(event: AlertEvent) => void} */
  #onAlert = () => {};

  /**
   * @param {URL} url
   * @param {() => void} onLoadError
   */
  constructor(url, onLoadError) {
    this.url = url;
    this.onLoadError = onLoadError;
  }

  /** Starts the worker unless it runs. A failure is reported only when the worker is needed. */
  start() {
    if (this.#worker) return;

    this.#worker = spawn(this.url);
    this.#worker.onerror = (event) => {
      if (event.message) return;
      this.#worker = undefined;
      if (this.#isNeeded) this.onLoadError();
    };
    this.#worker.onmessage = (/** @type {MessageEvent<Message>} */ { data }) => {
      if (data.kind === 'alert') this.#onAlert(data.event);
      else if (data.kind === 'reply') {
        this.#calls.get(data.id)?.(data);
        this.#calls.delete(data.id);
      } else if (data.window === this.#window) this.#onStatus(data.status);
    };
  }

  /** @param {Request} request */
  #send(request) {
    this.#isNeeded = true;
    this.start();
    this.#worker?.postMessage(request);
  }

  /**
   * Opens a window as soon as its options are known.
   * @param {Server} server
   * @param {Promise<WindowOptions>} options
   * @param {(status: Status) => void} onStatus
   * @returns {Call}
   */
  open({ page, tenant }, options, onStatus) {
    const window = ++this.#window;
    this.#onStatus = onStatus;
    const opened = options.then((known) => {
      if (window === this.#window)
        this.#send({ kind: 'open', window, server: { page, tenant }, time: now(), options: known });
    });
    return (method, ...args) =>
      new Promise((resolve, reject) => {
        opened.then(() => {
          if (window !== this.#window) return;
          const id = ++this.#lastId;
          this.#calls.set(id, ({ result, error }) => (error ? reject(error) : resolve(/** @type {never} */ (result))));
          this.#send({ kind: 'call', id, method, args });
        });
      });
  }

  close() {
    this.#window++;
    this.#calls.clear();
    if (this.#isNeeded) this.#send({ kind: 'close' });
  }

  /**
   * An empty query ends the alert.
   * @param {Server} server
   * @param {string} query
   * @param {(event: AlertEvent) => void} onAlert
   */
  setAlert({ page, tenant }, query, onAlert) {
    this.#onAlert = onAlert;
    this.#send({ kind: 'alert', server: { page, tenant }, query });
  }
}
