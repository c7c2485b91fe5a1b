// The requests about sessions and agents (docs/api.md#sessions).

/** @import { Api } from '../common/api.js' */

/**
 * @typedef {object} Filter
 * @property {string | string[]} [level] a text means this level and worse
 * @property {string} [source]
 * @property {string[]} [sources]
 * @property {string} [pattern]
 * @property {string} [regex]
 */

/**
 * The server leaves out what does not apply, and what the role may not know.
 * @typedef {object} Session
 * @property {string} id
 * @property {'active' | 'waiting' | 'stopped' | 'expired' | 'revoked'} status
 * @property {string} started_at
 * @property {string} expires_at
 * @property {string} [ended_at]
 * @property {string} [agent_id]
 * @property {string} [agent_name]
 * @property {string} [selector]
 * @property {string} [owner]
 * @property {string} [reason]
 * @property {Filter} [filters]
 * @property {number} viewers
 * @property {number} [lines]
 * @property {number} [bytes]
 * @property {number} [bytes_per_hour]
 * @property {boolean} can_change
 */

/**
 * @typedef {object} Rate
 * @property {string} source
 * @property {number} bytes_per_second
 * @property {Record<string, number>} lines_per_second by level
 */

/**
 * @typedef {object} Agent
 * @property {string} id
 * @property {string} name
 * @property {'online' | 'offline'} status
 * @property {string} last_seen
 * @property {Record<string, string>} [labels]
 * @property {boolean} on_demand
 * @property {Rate[]} [rates]
 * @property {number | null} [queue_bytes]
 * @property {number | null} [drops_per_second]
 */

/**
 * `text` is a sentence.
 * @typedef {{ kind: 'lost' | 'signed-out' | 'no-tenant' | 'refused', code: string, text: string }} Problem
 */

/** @param {string} text */
export const sentence = (text) => text.charAt(0).toUpperCase() + text.slice(1).replace(/\.?$/, '.');

/**
 * Errors come from the `Api` of the other entry, so their class tells nothing.
 * @param {unknown} error
 * @returns {Problem}
 */
export function problemOf(error) {
  const { status = 500, message } = /** @type {{ status?: number, message: string }} */ (error);
  if (status === 0 || status === 502) return { kind: 'lost', code: '', text: 'The server is unreachable.' };
  let [code, text] = ['', message];
  try {
    ({ code = '', error: text = message } = JSON.parse(message));
  } catch {
    // It is the text of a proxy, or JSON that was cut for its length.
    text = message.replace(/^\{.*?"error":"/, '');
  }
  if (code === 'no_tenant' || text.startsWith('no org id')) {
    return { kind: 'no-tenant', code, text: 'This server needs a tenant name.' };
  }
  if (status === 401) return { kind: 'signed-out', code, text: 'You are signed out.' };
  // The name of a field keeps its spelling.
  return { kind: 'refused', code, text: /^\w+[_.]\w/.test(text) ? text.replace(/\.?$/, '.') : sentence(text) };
}

/** @param {Session} session */
export const isRunning = ({ status }) => status === 'active' || status === 'waiting';

export class Client {
  /** @param {Api} api */
  constructor(api) {
    this.api = api;
  }

  /**
   * Not `websocket_url`, which lacks the prefix of a proxy.
   * @param {string} path
   * @param {Record<string, string>} [params]
   */
  url(path, params) {
    const url = new URL(`../api/v1/${path}`, this.api.page);
    url.search = `${new URLSearchParams(params)}`;
    return url;
  }

  /**
   * @param {URL} url
   * @param {object} [body] makes it a POST
   */
  async request(url, body) {
    const { api } = this;
    /** @type {Record<string, string>} */
    const headers = api.tenant ? { 'X-Scope-OrgID': api.tenant } : {};
    if (!body) return JSON.parse(await api.text(url, { headers }));
    url.searchParams.set('pass', await api.pass());
    headers['Content-Type'] = 'application/json';
    return JSON.parse(await api.text(url, { method: 'POST', headers, body: JSON.stringify(body) }));
  }

  /**
   * @param {boolean} withEnded
   * @returns {Promise<Session[]>}
   */
  async sessions(withEnded) {
    return (await this.request(this.url('stream/sessions', withEnded ? { all: 'true' } : {}))).sessions;
  }

  /**
   * @param {string} id
   * @returns {Promise<Session>}
   */
  async session(id) {
    return (await this.request(this.url(`stream/sessions/${id}`))).session;
  }

  /** @returns {Promise<Agent[]>} */
  async agents() {
    return (await this.request(this.url('agents'))).agents;
  }

  /**
   * @param {'start' | 'extend' | 'stop'} action
   * @param {object} fields
   * @returns {Promise<Session>}
   */
  async change(action, fields) {
    return (await this.request(this.url(`stream/${action}`), fields)).session;
  }
}
