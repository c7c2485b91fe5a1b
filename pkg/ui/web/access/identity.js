// Who is signed in, as `/session` tells, and the words for what the role may do.

/**
 * @typedef {object} Identity
 * @property {string} name
 * @property {'token' | 'jwt' | 'oidc'} method
 * @property {string} role
 * @property {string[]} rights
 * @property {string[]} tenants `*` stands for all
 * @property {string | null} expires_at
 * @property {string[]} redacts
 * @property {string[]} select
 * @property {boolean} hides_lines
 * @property {string[]} keep_labels
 * @property {boolean} cookie false if a proxy adds the credential
 */

/**
 * An answer of `/session`. The status is 0 if Tailwater gave none.
 * @typedef {{ status: number, identity?: Identity, problem: string }} Answer
 */

/** @type {Map<string, string>} */
const PATTERN_NAMES = new Map(
  Object.entries({
    credit_card: 'card numbers',
    email: 'e-mail addresses',
    jwt: 'JWTs',
    bearer: 'bearer tokens',
    ip_v4: 'IPv4 addresses',
    ssn: 'social security numbers',
    phone: 'phone numbers',
    ip_v6: 'IPv6 addresses',
    basic: 'basic credentials',
    secret: 'passwords and keys',
    tailwater_token: 'Tailwater tokens',
  }),
);

/** @param {string} text */
export const sentence = (text) => `${text[0].toUpperCase()}${text.slice(1).replace(/\.$/, '')}.`;

/**
 * @param {'GET' | 'POST' | 'DELETE'} method
 * @param {object} [proof] a token, or the answer of the provider
 * @returns {Promise<Answer>}
 */
export async function askSession(method, proof, timeout = 10_000) {
  const page = location.origin + location.pathname;
  const url = new URL('../session', page);
  /** @type {RequestInit} */
  const init = { cache: 'no-store', redirect: 'manual', signal: AbortSignal.timeout(timeout) };
  try {
    if (method !== 'GET')
      url.searchParams.set('pass', (await (await fetch(new URL('pass', page), init)).text()).trim());
    const content = proof && { headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(proof) };
    const response = await fetch(url, { ...init, method, ...content });
    const { status, ok, headers } = response;
    if (status === 204) return { status, problem: '' };
    const body = await response.json();
    if (ok) return { status, identity: body, problem: '' };
    const wait = status === 429 && headers.get('Retry-After');
    const problem = body.code === 'token_missing' ? '' : sentence(body.error);
    return { status, problem: wait ? `${problem} Try again in ${wait} s.` : problem };
  } catch {
    return { status: 0, problem: 'The server is unreachable.' };
  }
}

/**
 * True for the same person with the same view of the logs.
 * @param {Identity} a
 * @param {Identity} b
 */
export const isSame = (a, b) =>
  JSON.stringify({ ...a, expires_at: null }) === JSON.stringify({ ...b, expires_at: null });

/** @param {Identity} identity */
export const mayRead = ({ rights }) => rights.includes('read') || rights.includes('admin');

/** @param {Identity} identity */
export const redactedKinds = ({ redacts }) => redacts.map((name) => PATTERN_NAMES.get(name) ?? name);

/**
 * What the role hides in a sentence or two, or '' for nothing.
 * @param {Identity} identity
 */
export function limitsOf(identity) {
  const { role, select, hides_lines: hidesLines } = identity;
  const kinds = redactedKinds(identity);
  const named = kinds.length > 3 ? [...kinds.slice(0, 2), `${kinds.length - 2} other data types`] : kinds;
  const streams = select.length > 2 ? 'some streams' : select.join(' and ');
  const scope = hidesLines ? `some lines${streams && ` of ${streams}`}` : streams;
  const limits = [
    scope && `sees only ${scope}`,
    named.length && `has ${new Intl.ListFormat('en-GB').format(named)} redacted`,
  ].filter(Boolean);
  return limits.length ? `The role ${role} ${limits.join(', and ')}.` : '';
}
