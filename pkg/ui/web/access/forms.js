// The contents of the screens and dialogs of access control.

import { button, fill, form, h, icon, setText, textInput } from '../page/dom.js';
import { redactedKinds } from './identity.js';
import { goToProvider, SIGN_IN_HASH } from './provider.js';

/** @import { Child } from '../page/dom.js' */
/** @import { Identity } from './identity.js' */
/** @import { Provider } from './provider.js' */

const DEFAULT_TENANT = 'fake';

/**
 * A screen that stands before the logs.
 * @param {string} title
 * @param {Child} role
 * @param {Child[]} children
 */
export const gateScreen = (title, role, ...children) =>
  h(
    'div',
    'first',
    h('header', 'toolbar', h('span', 'brand', icon('mark'), 'Tailwater'), h('div', 'tools', role)),
    h('main', 'gate', h('h1', '', title), ...children),
  );

/**
 * A form of one field.
 * @param {string} label
 * @param {HTMLInputElement} input
 * @param {string} action
 * @param {string} problem
 * @param {(text: string) => string | Promise<string>} accept returns what is wrong
 */
function oneField(label, input, action, problem, accept) {
  const why = h('p', { class: 'why', role: 'alert' }, problem);
  let isBusy = false;
  const submit = async () => {
    if (isBusy || !input.value.trim()) return;
    isBusy = true;
    setText(why, '');
    setText(why, await accept(input.value.trim()));
    isBusy = false;
    input.select();
  };
  const element = form(submit, h('label', '', label, input), h('button', 'button main', action), why);
  element.className = 'one-field';
  return element;
}

/** Contexts are secure with HTTPS and on loopback, which is where the browser keeps the cookie. */
export const needsHttps = () =>
  h(
    'p',
    '',
    h('b', '', 'Signing in needs HTTPS. '),
    'Over plain HTTP, others on the network could read your token. Open this page with https://, or on the server itself as localhost.',
  );

/**
 * @param {string} problem
 * @param {(token: string) => Promise<string>} signIn returns what is wrong
 */
export function tokenForm(problem, signIn) {
  const input = textInput({ class: 'input', type: 'password', required: true, autofocus: true });
  return oneField('Token', input, 'Sign in', problem, signIn);
}

/**
 * The buttons that take this tab to the provider.
 * @param {Provider} provider
 * @param {string} problem
 */
export function providerButtons({ host }, problem) {
  const why = h('p', { class: 'why', role: 'alert' }, problem);
  /** @param {boolean} otherAccount */
  const go = async (otherAccount) => {
    setText(why, '');
    setText(why, await goToProvider({ otherAccount }));
  };

  return h(
    'div',
    'provider',
    button({ class: 'button main', autofocus: true }, () => go(false), `Sign in with ${host}`),
    button('button edged', () => go(true), 'Use another account'),
    why,
  );
}

/**
 * Signs in at the provider in a new tab, so that the lines of this one stay.
 * @param {Provider} provider
 */
export function providerLink({ host }) {
  const href = location.pathname + location.search + SIGN_IN_HASH;
  const link = h('a', { class: 'button main', href, target: '_blank', rel: 'noopener', autofocus: true });
  return h('div', 'provider', fill(link, `Sign in with ${host}`), h('p', 'hint', 'This opens a new tab.'));
}

/**
 * A token form that stays folded, because most people use the provider.
 * @param {HTMLElement} form
 */
export const tokenInstead = (form) => h('details', 'instead', h('summary', '', 'Use a token instead'), form);

/**
 * @param {Identity} identity
 * @param {string} current
 * @param {(tenant: string) => void} choose
 */
export function tenantChoice({ tenants }, current, choose) {
  if (tenants.includes('*')) {
    const input = textInput({ class: 'input', value: current || DEFAULT_TENANT, required: true, autofocus: true });
    const accept = (/** @type {string} */ tenant) => {
      if (/[^!-~]/.test(tenant)) return 'A tenant name can contain only ASCII letters, digits and punctuation.';
      choose(tenant);
      return '';
    };
    const hint = `You can access all tenants. Logs sent without a tenant are usually in ${DEFAULT_TENANT}.`;
    return h('div', '', oneField('Name', input, 'Show', '', accept), h('p', 'hint', hint));
  }
  const first = tenants.includes(current) ? current : tenants[0];
  return h(
    'div',
    'tenants',
    ...tenants.map((name) =>
      button({ class: 'button edged', autofocus: name === first, 'data-stop': true }, () => choose(name), name),
    ),
  );
}

/**
 * @param {Identity} identity
 * @param {(ms: number) => string} writeTime
 */
export function roleFacts(identity, writeTime) {
  const { name, tenants, select, hides_lines: hidesLines, keep_labels: kept, expires_at: end } = identity;
  const kinds = redactedKinds(identity).join(', ');
  /**
   * @param {string} term
   * @param {Child[]} children
   */
  const fact = (term, ...children) => h('div', '', h('dt', '', term), h('dd', '', ...children));
  return h(
    'dl',
    'facts',
    fact('Signed in as', name),
    fact(
      tenants.length > 1 || tenants[0] === '*' ? 'Tenants' : 'Tenant',
      tenants.includes('*') ? 'all' : tenants.join(', '),
    ),
    fact('Streams', ...(select.length ? select.map((text) => h('p', '', 'only ', h('code', '', text))) : ['all'])),
    fact('Lines', hidesLines ? 'only lines that match the role’s filter' : 'all lines of these streams'),
    fact(
      'Redacted',
      kinds || 'nothing',
      kinds && h('p', 'hint', 'Searches and filters see the replacement, not the hidden text.'),
    ),
    kinds && kept.length > 0 && fact('Not redacted', `the values of ${kept.join(', ')}`),
    end && fact('Valid until', writeTime(Date.parse(end))),
  );
}
