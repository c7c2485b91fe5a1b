// The requests that change rules and mutes (docs/api.md#rules).
//
// Invariant: a group is written only over the text that its author has seen, or where none is.

import { ApiError, failureOf } from '../common/api.js';
import { loadStates } from '../page/rule-states.js';

/** @import { Api } from '../common/api.js' */

/** @typedef {{ namespace: string, group: string }} Place */

/**
 * The server decodes a name twice. An address would lose `.` and `..`, so dots are encoded too.
 * @param {string} name
 */
const segment = (name) => encodeURIComponent(encodeURIComponent(name).replace(/^\./, '%2E'));

/** @param {Place} place */
const groupPath = ({ namespace, group }) => `loki/api/v1/rules/${segment(namespace)}/${segment(group)}`;

/**
 * The YAML of a group, or null if there is none.
 * @param {Api} api
 * @param {Place} place
 */
export const loadGroup = (api, place) =>
  api
    .text(new URL(`../${groupPath(place)}`, api.page), { headers: api.tenantHeader })
    .catch((error) => (error instanceof ApiError && error.status === 404 ? null : Promise.reject(error)));

/**
 * True if the running rules show that there is no such group. Asking for the group itself would
 * leave an error in the browser's console.
 * @param {Api} api
 * @param {Place} place
 */
async function isVacant(api, { namespace, group }) {
  const filter = new URLSearchParams({ file: namespace, rule_group: group });
  const states = await loadStates(api, `?${filter}`).catch(() => undefined);
  // Rules that cannot be read, do not run or have an unknown state may be missing.
  const isComplete = states?.problems?.every((problem) => !/\bthe rules\b/.test(problem));
  return isComplete && !states?.groups.length;
}

/**
 * @param {Api} api
 * @param {Place} place
 * @param {{ seen: string | null, yaml: string }} texts `seen` is null for a new group
 */
export async function saveGroup(api, place, { seen, yaml }) {
  const isNew = seen === null && (await isVacant(api, place));
  if (!isNew && (await loadGroup(api, place)) !== seen) {
    const taken = `The rule “${place.group}” already exists. Choose another name, or edit that rule under Alerts`;
    const changed = 'Someone else changed or deleted this group. Copy your changes, and reopen the group';
    throw new Error(seen === null ? taken : changed);
  }

  await api.change('POST', `loki/api/v1/rules/${segment(place.namespace)}`, { type: 'application/yaml', body: yaml });
}

/**
 * @param {Api} api
 * @param {Place} place
 */
export const deleteGroup = (api, place) => api.change('DELETE', groupPath(place));

/**
 * @param {Api} api
 * @param {string} name
 * @param {string} length such as `2h`
 */
export const mute = (api, name, length) => api.change('POST', 'api/v1/rules/mute', { params: { name, for: length } });

/**
 * @param {Api} api
 * @param {string} name
 */
export const unmute = (api, name) => api.change('DELETE', 'api/v1/rules/mute', { params: { name } });

/**
 * The reason of a failure, as a sentence.
 * @param {unknown} error
 */
export function reasonOf(error) {
  const { kind, text } = failureOf(error);
  const isTheServers = error instanceof ApiError && kind !== 'lost';
  return `${isTheServers ? 'Server response: ' : ''}${text.replace(/\.?$/, '.')}`;
}
