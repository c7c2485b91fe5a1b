import { TailwaterError } from '../errors.js';

/** @import { ClientOptions } from '../../index.js' */

/** The token. It is in private fields only, so that printing a client does not show it. */
export class Credential {
  #source;
  /** @type {Promise<string | undefined> | undefined} Shared by all requests that wait for it. */
  #pending;
  /** @type {string | undefined} */
  #token;

  /** @param {ClientOptions['token']} source */
  constructor(source) {
    this.#source = source;
  }

  async get() {
    if (this.#token) return this.#token;
    this.#pending ??= this.#ask().finally(() => {
      this.#pending = undefined;
    });
    return this.#pending;
  }

  /**
   * Forgets a token that the server has refused. Returns true if there may be another.
   * @param {string | undefined} token
   */
  reject(token) {
    if (token === this.#token) this.#token = undefined;
    return typeof this.#source === 'function';
  }

  /** Gives up a call of the function that does not return, so that the next request calls anew. */
  abandon() {
    this.#pending = undefined;
  }

  async #ask() {
    let token;
    try {
      token = typeof this.#source === 'function' ? await this.#source() : this.#source;
    } catch (cause) {
      throw new TailwaterError('the token function failed', { code: 'token_unavailable', cause });
    }
    // `fetch` would refuse such a header with an error that quotes it.
    if (token && (typeof token !== 'string' || /[^!-~]/.test(token.trim()))) {
      throw new TailwaterError('a token must be a text of visible ASCII characters', { code: 'token_invalid' });
    }
    this.#token = token?.trim() || undefined;
    return this.#token;
  }
}
