// The flags that point a command of `tailwater` at the server and the tenant of this page.

/** @import { Api } from '../common/api.js' */

const DEFAULT_SERVER = /^http:\/\/(127\.0\.0\.1|localhost):3100$/;

/** @param {Api} api */
export const serverOf = (api) => new URL('..', api.page).href.slice(0, -1);

/**
 * People paste the command, so a link must not be able to add to it.
 * @param {string} name
 * @param {string} value
 */
const flag = (name, value) => (value ? ` --${name} ${/^[\w.:/-]+$/.test(value) ? value : name.toUpperCase()}` : '');

/** @param {Api} api */
export const serverFlags = (api) =>
  flag('addr', DEFAULT_SERVER.test(serverOf(api)) ? '' : serverOf(api)) + flag('org-id', api.tenant);
