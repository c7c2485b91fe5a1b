// The contents of the screens and dialogs of access control.

import { button, form, h, icon, setText, textInput } from '../page/dom.js';
import { redactedKinds } from './identity.js';

/** @import { Child } from '../page/dom.js' */
/** @import { Identity } from './identity.js' */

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

/**
 * @param {string} problem
 * @param {(token: string) => Promise<string>} signIn returns what is wrong
 */
export function tokenForm(problem, signIn) {
  // Contexts are secure with HTTPS and on loopback, which is where the browser keeps the cookie.
  if (!isSecureContext) {
    return h(
      'p',
      '',
      h('b', '', 'Signing in needs HTTPS. '),
      'Over plain HTTP, others on the network could read your token. Open this page with https://, or on the server itself as localhost.',
    );
  }
  const input = textInput({ class: 'input', type: 'password', required: true, autofocus: true });
  return oneField('Token', input, 'Sign in', problem, signIn);
}

/**
 * @param {Identity} identity
 * @param {string} current
 * @param {(tenant: string) => void} choose
 */
export function tenantChoice({ tenants }, current, choose) {
  if (tenants.includes('*')) {
    const input = textInput({ class: 'input', value: current || DEFAULT_TENANT, required: true, autofocus: true });
    const accept = (/** @type {string} */ tenant) => {
      if (/[^!-~]/.test(tenant)) return 'The name of a tenant has only ASCII letters, digits and signs.';
      choose(tenant);
      return '';
    };
    const hint = `Your token is for all tenants. Lines that were sent without one are usually in ${DEFAULT_TENANT}.`;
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
    fact('Lines', hidesLines ? 'only those that the role’s filter passes' : 'all of these streams'),
    fact(
      'Redacted',
      kinds || 'nothing',
      kinds && h('p', 'hint', 'Searches and filters see the replacement, not the hidden text.'),
    ),
    kinds && kept.length > 0 && fact('Not redacted', `the values of ${kept.join(', ')}`),
    end && fact('Valid until', writeTime(Date.parse(end))),
  );
}
