// Keeps a socket open: it reconnects after failures and notices a silent link.

import { isTransient, TailwaterError } from '../errors.js';
import { runSocket } from '../socket/socket.js';
import { pauseAfter, sleep } from '../time.js';

/** @import { Api, Parameters } from '../http/api.js' */
/** @import { Closure, Socket, SocketListener } from '../socket/socket.js' */

/**
 * What differs between tails and sessions.
 * @typedef {object} Protocol
 * @property {() => { path: string, parameters: Parameters }} target
 * @property {() => void} onOpen
 * @property {(json: any) => void} onMessage
 * @property {(closure: Closure) => TailwaterError | undefined} onClose returns the refusal
 * @property {(error: TailwaterError) => boolean | Promise<boolean>} onFailure true forces a retry
 * @property {() => boolean} expectsMessages whether silence is a failure even if pings are hidden
 * @property {() => number} timeLeft no pause is longer than this many milliseconds
 */

/**
 * @typedef {object} ConnectionListener
 * @property {(attempt: number, cause: TailwaterError) => void} onRetry
 * @property {(error: TailwaterError) => void} onFatal
 */

const TICK_MS = 1000;
/** The server sends something every second. */
const MIN_SILENT_TICKS = 3;
/** A socket that stayed open so long was a success, however it ended. */
const STABLE_MS = 15_000;

export class Connection {
  #api;
  #protocol;
  #listener;
  #closed = false;
  #paused = false;
  #failures = 0;
  #silentTicks = 0;
  /** Ends the present attempt, socket or wait. */
  #step = new AbortController();
  /** @type {Socket | undefined} */
  #socket;
  /** @type {ReturnType<typeof setInterval> | undefined} */
  #watchdog;
  /** @type {(() => void) | undefined} */
  #wake;

  /**
   * @param {Api} api
   * @param {Protocol} protocol
   * @param {ConnectionListener} listener
   */
  constructor(api, protocol, listener) {
    this.#api = api;
    this.#protocol = protocol;
    this.#listener = listener;
  }

  get isOpen() {
    return this.#socket !== undefined;
  }

  /** Runs until `close` or a fatal error. */
  async run() {
    while (!this.#closed) {
      if (this.#paused) {
        await new Promise((resolve) => {
          this.#wake = () => resolve(undefined);
        });
        continue;
      }
      const error = await this.#connect();
      if (!error || this.#closed) continue;
      const retries = (await this.#protocol.onFailure(error)) || isTransient(error);
      if (this.#closed) return;
      if (!retries) return this.#listener.onFatal(error);
      this.#step = new AbortController();
      this.#listener.onRetry(++this.#failures, error);
      await sleep(Math.min(pauseAfter(this.#failures, error), this.#protocol.timeLeft()), this.#step.signal);
    }
  }

  /** @param {string} text is dropped while no socket is open */
  send(text) {
    this.#socket?.send(text);
  }

  /**
   * Stops reading. A socket that cannot do that is closed, and its successor resumes.
   * @param {boolean} paused
   */
  setPaused(paused) {
    if (paused === this.#paused) return;
    this.#paused = paused;
    if (!paused) this.#wake?.();
    if (this.#socket) this.#applyPause(this.#socket);
  }

  close() {
    this.#closed = true;
    this.#disconnect();
    this.#wake?.();
  }

  /** @returns {Promise<TailwaterError | undefined>} undefined if this side has left on purpose */
  async #connect() {
    this.#step = new AbortController();
    const { signal } = this.#step;
    let [openedAt, hasMessages] = [Infinity, false];
    /** @type {SocketListener} */
    const listener = {
      onOpen: (socket) => {
        [this.#socket, this.#silentTicks, openedAt] = [socket, 0, performance.now()];
        this.#protocol.onOpen();
        if (this.#paused) this.#applyPause(socket);
      },
      onText: (text) => {
        hasMessages = true;
        this.#receive(text);
      },
      onActivity: () => {
        this.#silentTicks = 0;
      },
    };
    this.#watch(true);
    let error;
    try {
      const closure = await runSocket(this.#api, this.#protocol.target(), listener, signal);
      this.#socket = undefined;
      // A server that fails right after its first message must not be asked twice a second.
      if ((hasMessages && closure.code !== 1011) || performance.now() - openedAt > STABLE_MS) this.#failures = 0;
      if (!signal.aborted) error = this.#protocol.onClose(closure) ?? connectionLost(closure);
    } catch (cause) {
      error = cause instanceof TailwaterError ? cause : new TailwaterError(String(cause), { code: 'internal', cause });
    }
    this.#watch(false);
    if (!signal.aborted) return error;
    return signal.reason instanceof TailwaterError ? signal.reason : undefined;
  }

  /** @param {string} text */
  #receive(text) {
    try {
      this.#protocol.onMessage(JSON.parse(text));
    } catch (cause) {
      this.#disconnect(new TailwaterError('a message cannot be read', { code: 'bad_response', cause }));
    }
  }

  /** @param {Socket} socket */
  #applyPause(socket) {
    if (!socket.setPaused) return this.#disconnect();
    socket.setPaused(this.#paused);
    this.#watch(!this.#paused);
  }

  /** @param {TailwaterError} [error] */
  #disconnect(error) {
    this.#socket = undefined;
    this.#step.abort(error);
  }

  /**
   * Counts ticks instead of time. A blocked thread has not read the socket, and ticks only once.
   * @param {boolean} on
   */
  #watch(on) {
    clearInterval(this.#watchdog);
    this.#silentTicks = 0;
    if (!on) return;
    const limit = Math.max(this.#api.timeoutMs / TICK_MS, MIN_SILENT_TICKS);
    this.#watchdog = setInterval(() => {
      if (this.#socket && !this.#socket.seesPings && !this.#protocol.expectsMessages()) return;
      if (++this.#silentTicks > limit) this.#disconnect(new TailwaterError('the link is silent', { code: 'timeout' }));
    }, TICK_MS);
  }
}

/** @param {Closure} closure */
function connectionLost({ code, reason }) {
  return new TailwaterError(`the connection ended: ${reason || `code ${code}`}`, { code: 'network' });
}
