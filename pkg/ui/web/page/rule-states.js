// The rules of a tenant, as the server's status API has them (docs/api.md#rules).
//
// Invariant: a rule is calm only if a recent, complete evaluation has found nothing.

import { MINUTE, now, SECOND } from '../common/time.js';

/** @import { Api } from '../common/api.js' */
/** @import { Labels } from '../common/line.js' */

/**
 * @typedef {object} Alert
 * @property {Labels} labels
 * @property {Labels} annotations
 * @property {'firing' | 'pending'} state
 * @property {string} activeAt
 * @property {string} [firedAt]
 * @property {string} value
 * @property {string} [linesQuery]
 * @property {string} [linesFrom]
 */

/**
 * Lengths of time are seconds.
 * @typedef {object} Rule
 * @property {'alerting' | 'recording'} type
 * @property {string} name
 * @property {string} query
 * @property {string} [expr] as written
 * @property {Labels} labels
 * @property {Labels} [annotations]
 * @property {'unknown' | 'ok' | 'err'} health
 * @property {string} [lastError]
 * @property {string} lastEvaluation
 * @property {string} [state]
 * @property {number} [duration] its `for`
 * @property {number} [keepFiringFor]
 * @property {Alert[]} [alerts]
 * @property {string} [mutedUntil]
 * @property {boolean} [incomplete]
 * @property {boolean} [polled]
 * @property {string} [warning] a lasting reason why it counts fewer lines than its query names
 * @property {number} [lateLines]
 * @property {number} [suggestedQueryOffset]
 */

/**
 * @typedef {object} Group
 * @property {string} name
 * @property {string} file its namespace
 * @property {number} interval
 * @property {number} [queryOffset]
 * @property {string} [member]
 * @property {string} [role]
 * @property {Rule[]} rules
 */

/**
 * A server without a ruler has only `groups`.
 * @typedef {object} States
 * @property {Group[]} groups
 * @property {string[]} [problems]
 * @property {string[]} [receivers]
 * @property {Record<string, Labels>} [receiverLabels] by receiver, the labels that its alerts need
 * @property {boolean} [writable]
 * @property {boolean} [mayMute]
 */

/** @typedef {'firing' | 'pending' | 'failing' | 'unknown' | 'calm'} Verdict */

/** A rule is overdue after three turns and this long, in which its group can change members. */
const HANDOVER = 2 * MINUTE;

/**
 * @param {Api} api
 * @param {string} [filter] the query of the address
 * @returns {Promise<States>}
 */
export async function loadStates(api, filter = '') {
  const url = new URL(`../prometheus/api/v1/rules${filter}`, api.page);
  return JSON.parse(await api.text(url, { headers: api.tenantHeader })).data;
}

/**
 * @param {Rule} rule
 * @param {Group} group
 * @returns {Verdict}
 */
export function verdictOf({ state, health, incomplete, lastEvaluation }, { interval }) {
  if (state === 'firing') return 'firing';
  if (health === 'err' && !incomplete) return 'failing';

  const isOverdue = now() - Date.parse(lastEvaluation) > 3 * interval * SECOND + HANDOVER;
  if (health !== 'ok' || isOverdue) return 'unknown';
  return state === 'pending' ? 'pending' : 'calm';
}

/**
 * The time since which the oldest alert in a state has had it.
 * @param {Rule} rule
 * @param {Alert['state']} state
 */
export const sinceOf = ({ alerts = [] }, state) =>
  alerts
    .filter((alert) => alert.state === state)
    .reduce((oldest, { firedAt, activeAt }) => Math.min(oldest, Date.parse(firedAt ?? activeAt)), Infinity);
