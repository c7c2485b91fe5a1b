// Signing in at the identity provider. The page is itself the address to which the provider returns.
//
// The secret of an attempt never enters an address. It stays in this tab, so that no other page
// can make the tab finish an attempt that is not its own.

import { askSession, sentence } from './identity.js';

/** @import { Answer } from './identity.js' */

/** @typedef {{ host: string, acceptsTokens: boolean }} Provider */
/** @typedef {{ secret: string, state: string, link: string }} Attempt */

/** Makes a new tab go to the provider at once. */
export const SIGN_IN_HASH = '#sign-in';

const ATTEMPT_KEY = `tailwater.sign-in ${location.pathname}`;
const TIMEOUT = 20_000;

const page = () => location.origin + location.pathname;

/**
 * @param {string} path
 * @param {RequestInit} [init]
 */
const call = (path, init) =>
  fetch(new URL(`../api/v1/oidc${path}`, page()), {
    cache: 'no-store',
    redirect: 'manual',
    signal: AbortSignal.timeout(TIMEOUT),
    ...init,
  });

/**
 * The server's provider: null if it has none, and undefined if it does not answer.
 * @returns {Promise<Provider | null | undefined>}
 */
export async function findProvider() {
  try {
    const response = await call('');
    if (response.status === 404) return null;

    const { issuer, accepts_tokens: acceptsTokens } = await response.json();
    return { host: new URL(issuer).host, acceptsTokens };
  } catch {
    return undefined;
  }
}

/**
 * Leaves for the provider, and remembers the link to return to.
 * @param {{ otherAccount: boolean }} options
 * @returns {Promise<string>} what is wrong
 */
export async function goToProvider({ otherAccount }) {
  const body = JSON.stringify({ redirect_uri: page(), other_account: otherAccount });
  const init = { method: 'POST', headers: { 'Content-Type': 'application/json' }, body };
  const answer = await call('/authorize', init)
    .then((response) => response.json())
    .catch(() => ({ error: 'the server is unreachable' }));
  if (!answer.url) return sentence(answer.error);

  const state = new URL(answer.url).searchParams.get('state');
  try {
    sessionStorage.setItem(ATTEMPT_KEY, JSON.stringify({ secret: answer.secret, state, link: location.search }));
  } catch {
    return 'Browser storage is unavailable. Are cookies blocked?';
  }
  location.assign(answer.url);
  return '';
}

/** @returns {Attempt | null} */
function takeAttempt() {
  try {
    const saved = sessionStorage.getItem(ATTEMPT_KEY);
    sessionStorage.removeItem(ATTEMPT_KEY);
    return JSON.parse(saved ?? 'null');
  } catch {
    return null;
  }
}

/**
 * Exchanges the provider's answer in the address for the cookie, and puts the link back that was
 * opened before.
 * @returns {Promise<Answer>}
 */
export async function finishSignIn() {
  const { code, state, iss, error, error_description: why } = Object.fromEntries(new URLSearchParams(location.search));
  const attempt = takeAttempt();
  history.replaceState(null, '', location.pathname + (attempt?.link ?? ''));

  if (!attempt || attempt.state !== state) {
    return { status: 401, problem: 'This sign-in was started in another tab or was already used. Try again.' };
  }
  if (!code) return { status: 401, problem: sentence(`the identity provider did not sign you in: ${why || error}`) };

  return askSession('POST', { code, state, iss, secret: attempt.secret, redirect_uri: page() }, TIMEOUT);
}
