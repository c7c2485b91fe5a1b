// The requests about sessions and agents.

import { badResponse, TailwaterError } from './errors.js';

/** @import { Agent, Session, StreamOptions } from '../index.js' */
/** @import { Api, Request } from './http/api.js' */

const PATH = '/api/v1/stream';

/** @param {string} id */
export const socketPath = (id) => `${PATH}/ws/${encodeURIComponent(id)}`;

/** @param {Session} session */
export const isRunning = ({ status }) => status === 'active' || status === 'waiting';

export const sessionEnded = () => new TailwaterError('the session has ended', { code: 'session_ended', status: 410 });

/**
 * Sends the request once. After a lost answer, a second one would start a second session.
 * @param {Api} api
 * @param {StreamOptions} options
 */
export function startSession(api, { agentId, selector, timeout, filters, reason, historySeconds, wait, signal }) {
  const json = {
    agent_id: agentId,
    selector,
    timeout_seconds: timeout,
    filters,
    reason,
    history_seconds: historySeconds,
    wait,
  };
  return requestSession(api, { method: 'POST', path: `${PATH}/start`, json, attempts: 1, signal });
}

/**
 * @param {Api} api
 * @param {string} id
 * @param {number} [timeout]
 */
export function extendSession(api, id, timeout) {
  const json = { session_id: id, timeout_seconds: timeout };
  return requestSession(api, { method: 'POST', path: `${PATH}/extend`, json });
}

/**
 * @param {Api} api
 * @param {string} id
 * @param {number} [attempts]
 */
export function stopSession(api, id, attempts) {
  return requestSession(api, { method: 'POST', path: `${PATH}/stop`, json: { session_id: id }, attempts });
}

/**
 * @param {Api} api
 * @param {string} id
 * @param {Pick<Request, 'attempts' | 'signal'>} [options]
 */
export function findSession(api, id, options) {
  return requestSession(api, { method: 'GET', path: `${PATH}/sessions/${encodeURIComponent(id)}`, ...options });
}

/**
 * @param {Api} api
 * @param {string} id
 */
export async function findRunningSession(api, id) {
  const session = await findSession(api, id);
  if (!isRunning(session)) throw sessionEnded();
  return session;
}

/**
 * @param {Api} api
 * @returns {Promise<Session[]>}
 */
export async function listSessions(api) {
  const { sessions } = await api.request({ method: 'GET', path: `${PATH}/sessions` });
  if (!Array.isArray(sessions)) throw badResponse('the answer has no sessions');
  return sessions.map(toSession);
}

/**
 * @param {Api} api
 * @returns {Promise<Agent[]>}
 */
export async function listAgents(api) {
  const { agents } = await api.request({ method: 'GET', path: '/api/v1/agents' });
  if (!Array.isArray(agents)) throw badResponse('the answer has no agents');
  return agents.map(({ id, name, status, last_seen, version }) => ({
    id,
    name,
    status,
    lastSeen: new Date(last_seen),
    version,
  }));
}

/**
 * @param {Api} api
 * @param {Request} request
 */
async function requestSession(api, request) {
  const { session } = await api.request(request);
  if (!session) throw badResponse('the answer has no session');
  return toSession(session);
}

/**
 * @param {any} json
 * @returns {Session}
 */
function toSession(json) {
  return {
    id: json.id,
    ...(json.agent_id && { agentId: json.agent_id }),
    ...(json.agent_name && { agentName: json.agent_name }),
    status: json.status,
    startedAt: new Date(json.started_at),
    expiresAt: new Date(json.expires_at),
    websocketUrl: json.websocket_url,
    owner: json.owner ?? '',
    ...(json.reason && { reason: json.reason }),
    lines: json.lines ?? 0,
    bytes: json.bytes ?? 0,
  };
}
