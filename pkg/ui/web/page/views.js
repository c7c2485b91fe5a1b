// Recent and saved views. The browser keeps those of one person, by server and tenant, and the
// server those of the team.

import { now } from '../common/time.js';
import { currentRoute, hrefOf } from './route.js';

/** @import { Api } from '../common/api.js' */
/** @import { Listing } from '../saved-views/content.js' */

/**
 * `search` is the query of the view's address.
 * @typedef {{ search: string, at: number, name?: string }} View
 */
/** @typedef {{ owner?: string, views: (View & { place: string })[] }} Stored */

const STORAGE_KEY = 'tailwater.views';
/** The bounds hold for all tenants together. The oldest recent view makes room. */
const MAX_RECENT = 100;
export const MAX_SAVED = 200;
const MAX_SEARCH_LENGTH = 8000;

const currentPlace = () => `${location.pathname} ${currentRoute().tenant}`;

/** @returns {Stored} */
function read() {
  try {
    const { owner, views } = JSON.parse(localStorage.getItem(STORAGE_KEY) ?? '{}');
    const isValid = (/** @type {View} */ { search, at, name = '' }) =>
      typeof search === 'string' && search[0] === '?' && Number.isFinite(at) && typeof name === 'string';
    return { owner, views: views.filter(isValid) };
  } catch {
    // The storage is empty, disabled or damaged.
    return { views: [] };
  }
}

/**
 * Returns false if the storage is disabled or full.
 * @param {Stored} stored
 */
function write(stored) {
  try {
    localStorage.setItem(STORAGE_KEY, JSON.stringify(stored));
    return true;
  } catch {
    return false;
  }
}

/** The views of this tenant, newest first. The saved ones have a name. */
export function storedViews() {
  const place = currentPlace();
  return read().views.filter((view) => view.place === place);
}

/**
 * Views are the same if they have one name, or without names if they differ only in their range.
 * @param {View} view
 */
const identityOf = ({ name, search }) => (name ? `name ${name}` : search.replace(/&(since|from|to)=[^&]*/g, ''));

/**
 * @param {Stored} stored
 * @param {View} view
 */
function without({ views }, view) {
  const place = currentPlace();
  return views.filter((other) => other.place !== place || identityOf(other) !== identityOf(view));
}

/**
 * Keeps the current view as a recent one, or saves it under a name. Returns false if it cannot.
 * @param {string} [name]
 */
export function keepView(name) {
  const stored = read();
  const view = { search: new URL(hrefOf({})).search, at: now(), name, place: currentPlace() };
  const views = [view, ...without(stored, view)];
  const saved = views.filter((kept) => kept.name);
  const recent = views.filter((kept) => !kept.name).slice(0, MAX_RECENT);
  if (saved.length > MAX_SAVED || view.search.length > MAX_SEARCH_LENGTH) return false;
  return write({ ...stored, views: [...saved, ...recent] });
}

/** @param {View} view */
export function forgetView(view) {
  const stored = read();
  write({ ...stored, views: without(stored, view) });
}

export const forgetViews = () => write({ views: [] });

/**
 * Forgets the views of a person who left without signing out.
 * @param {string} owner the name of the person who is signed in
 */
export function claimViews(owner) {
  const stored = read();
  if (stored.owner !== owner) write({ owner, views: stored.owner === undefined ? stored.views : [] });
}

/**
 * @param {Api} api
 * @returns {Promise<Listing>}
 */
export const loadTeamViews = async (api) =>
  JSON.parse(await api.text(new URL('../api/v1/views', api.page), { headers: api.tenantHeader }));

/**
 * The address that opens a view of the team as it is then.
 * @param {string} name
 */
export function teamViewHref(name) {
  const { tenant } = currentRoute();
  return new URL(`?${new URLSearchParams({ 'view.name': name, ...(tenant && { tenant }) })}`, location.href).href;
}
