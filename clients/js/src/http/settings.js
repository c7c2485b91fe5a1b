// The options of a client, completed from the environment.

import { badRequest } from '../errors.js';
import { MAX_TIMER_MS } from '../time.js';

/** @import { ClientOptions } from '../../index.js' */

const DEFAULT_URL = 'http://127.0.0.1:3100';
const DEFAULT_TIMEOUT_MS = 30_000;

/** @param {ClientOptions} options */
export function settingsOf({ token, url, tenant, timeoutMs = DEFAULT_TIMEOUT_MS }) {
  const env = globalThis.process?.env ?? {};
  if (!(timeoutMs > 0)) throw badRequest('timeoutMs must be above 0');
  if (tenant && /[^!-~]/.test(tenant)) throw badRequest('tenant must consist of visible ASCII characters');
  return {
    token: token ?? (env.TAILWATER_TOKEN || env.LOKI_BEARER_TOKEN),
    base: baseOf(url ?? (env.TAILWATER_ADDR || env.LOKI_ADDR || globalThis.location?.origin || DEFAULT_URL)),
    tenant,
    timeoutMs: Math.min(timeoutMs, MAX_TIMER_MS),
  };
}

/**
 * Returns origin and path without a slash at the end. Errors do not quote a possible password.
 * @param {string} address
 */
function baseOf(address) {
  let url;
  try {
    url = new URL(address, globalThis.location?.href);
  } catch {}
  if (!url || !/^https?:$/.test(url.protocol)) throw badRequest('the address must begin with http:// or https://');
  if (url.username || url.password) throw badRequest('the address must not have a user or password; use `token`');
  return url.origin + url.pathname.replace(/\/+$/, '');
}
