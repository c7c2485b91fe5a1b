// Opens a WebSocket with a credential, by the means that the platform has.

import { badResponse, hasStatus, TailwaterError } from '../errors.js';
import { runStandardSocket } from './standard.js';

/** @import { Api, Parameters } from '../http/api.js' */

/**
 * @typedef {object} Socket
 * @property {(text: string) => void} send
 * @property {(paused: boolean) => void} [setPaused] absent if the platform cannot stop reading
 * @property {boolean} seesPings
 */

/**
 * @typedef {object} SocketListener
 * @property {(socket: Socket) => void} onOpen
 * @property {(text: string) => void} onText
 * @property {() => void} onActivity anything has arrived
 */

/** @typedef {{ code: number, reason: string }} Closure */

/**
 * Resolves when the socket has closed or the signal aborts. Rejects if the upgrade fails.
 * @param {Api} api
 * @param {{ path: string, parameters: Parameters }} target
 * @param {SocketListener} listener
 * @param {AbortSignal} signal
 * @returns {Promise<Closure>}
 */
export async function runSocket(api, { path, parameters }, listener, signal) {
  const runNodeSocket = api.WebSocket ? undefined : await loadNodeSocket();
  return api.withToken(async (token) => {
    const ticket = await requestTicket(api, token, signal);
    if (runNodeSocket) {
      const headers = api.headers(ticket ? undefined : token);
      return runNodeSocket({ url: api.url(path, { ...parameters, ticket }), headers, token }, listener, signal);
    }
    const url = api.url(path, { ...parameters, tenant: api.tenant, ...(ticket ? { ticket } : { token }) });
    const closure = await runStandardSocket(api.WebSocket ?? globalThis.WebSocket, url, listener, signal);
    if (closure) return closure;
    // A script does not see why an upgrade failed. A plain request gets the same refusal.
    await api.send({ method: 'GET', path, parameters, signal }, token).catch((error) => {
      if (!asksForUpgrade(error)) throw error;
    });
    throw new TailwaterError('the WebSocket could not be opened', { code: 'network' });
  }, signal);
}

/** The package `ws` is preferred to Node's `WebSocket`, which cannot pause and hides pings. */
async function loadNodeSocket() {
  const versions = globalThis.process?.versions;
  if (!versions?.node || versions.bun || versions.deno) return undefined;
  // Bundlers for browsers replace this module with an empty one.
  return (await import('./node.js')).runNodeSocket;
}

/**
 * @param {Api} api
 * @param {string | undefined} token
 * @param {AbortSignal} signal
 * @returns {Promise<string | undefined>} undefined if the server has no access control
 */
async function requestTicket(api, token, signal) {
  try {
    const { ticket } = await api.send({ method: 'POST', path: '/api/v1/ticket', signal }, token);
    if (typeof ticket !== 'string') throw badResponse('the answer has no ticket');
    return ticket;
  } catch (error) {
    if (hasStatus(error, 404)) return undefined;
    throw error;
  }
}

/**
 * Returns true if a request lacked nothing but the headers of a WebSocket.
 * @param {TailwaterError} error
 */
const asksForUpgrade = ({ status, message }) => status === 426 || (status === 400 && /upgrade/i.test(message));
