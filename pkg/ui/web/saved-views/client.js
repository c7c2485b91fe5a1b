// The requests that change the views of a team (docs/api.md#views).

import { ApiError, failureOf } from '../common/api.js';
import { moment } from '../page/format.js';

/** @import { Api } from '../common/api.js' */
/** @import { Listed, Listing, SavedView } from './content.js' */

/** @param {string} name */
const pathOf = (name) => `api/v1/views/${encodeURIComponent(name)}`;

/**
 * Replaces the view of a name if that has the revision of `view`. Without one, it creates it.
 * @param {Api} api
 * @param {string} name
 * @param {SavedView} view
 * @returns {Promise<Listed>}
 */
export async function saveView(api, name, view, takesDefault = false) {
  const params = { take_default: String(takesDefault) };
  return JSON.parse(
    await api.change('PUT', pathOf(name), { params, type: 'application/json', body: JSON.stringify(view) }),
  );
}

/**
 * @param {Api} api
 * @param {SavedView} view
 */
export const deleteView = (api, { name, revision = '' }) =>
  api.change('DELETE', pathOf(name), { params: { revision } });

/** @param {string} text */
const asSentence = (text) => text.charAt(0).toUpperCase() + text.slice(1).replace(/\.?$/, '.');

/**
 * The code of a failure, or '', and its reason as a sentence.
 * @param {unknown} error
 * @returns {{ code: string, reason: string }}
 */
export function refusalOf(error) {
  const { text } = failureOf(error);
  try {
    const answer = JSON.parse(text);
    return { code: answer.code, reason: asSentence(answer.error) };
  } catch {
    const isUnknown = error instanceof ApiError && error.status === 404;
    const reason = isUnknown
      ? 'This server does not support shared views, possibly because an upgrade is in progress'
      : text;
    return { code: '', reason: asSentence(reason) };
  }
}

/**
 * The limits under which the caller saves views, as a sentence, or ''.
 * @param {Listing} listing
 */
export function limitOf({ writable, warning }) {
  if (warning) return asSentence(warning);
  return writable ? '' : 'Changing shared views requires the “views” permission.';
}

/**
 * @param {Listing | null} listing
 * @param {string | undefined} name
 */
export const findView = (listing, name) => listing?.views.find(({ view }) => view.name === name);

/** @param {Listed} listed */
export const lastChange = ({ changed_at, changed_by }) =>
  `saved ${changed_by ? `by ${changed_by} ` : ''}at ${moment(Date.parse(changed_at), undefined, 5)}`;
