// Entry of the code for access control: signing in and out, the role, the choice of a tenant.
//
// This entry is linked apart from `main.js`, with copies of what it imports. It therefore imports
// only modules without state, and gets the rest as its `Host`.
//
// A document holds the data of one identity. It is replaced when that changes or signs out.

import { gateScreen, roleFacts, tenantChoice, tokenForm } from './access/forms.js';
import { askSession, isSame, limitsOf, mayRead } from './access/identity.js';
import { closeDialog, openDialog } from './page/dialog.js';
import { button, fill, h, icon, setText, update } from './page/dom.js';

/** @import { Answer, Identity } from './access/identity.js' */

/**
 * @typedef {object} Host
 * @property {HTMLElement} button
 * @property {HTMLElement} banner
 * @property {() => string} tenant the tenant of the address
 * @property {(tenant: string) => void} setTenant
 * @property {() => boolean} needsStream the address is that of sessions
 * @property {() => string} overviewHref
 * @property {(ms: number) => string} writeTime
 * @property {() => void} show builds the screen anew
 * @property {() => void} resume connects the screen again
 * @property {() => void} endAlert
 * @property {() => void} forget removes what the browser stores of the person
 */

/** Screens without a tail learn of a changed role within this time. */
const CHECK_INTERVAL = 60_000;

export class Access {
  #host;
  /**
   * The identity whose data the document may hold.
   * @type {Identity | null}
   */
  #identity = null;
  /**
   * Why the server accepts no credential now.
   * @type {Answer | null}
   */
  #refusal = null;
  /** A screen of `gate` is shown. */
  isGated = false;
  #isLeaving = false;
  #checked = Promise.resolve();
  /** Tabs share the cookie, so they tell each other when it changes. */
  #tabs = new BroadcastChannel(`tailwater.access ${location.pathname}`);

  /** @param {Host} host */
  constructor(host) {
    this.#host = host;
    host.button.addEventListener('click', () => (this.#refusal ? this.openSignIn() : this.#openRole()));
    this.#tabs.onmessage = ({ data }) => (data === 'out' ? this.#identity && this.#leave(false) : this.check());
    const checkIfVisible = () => document.hidden || (this.#identity && this.check());
    document.addEventListener('visibilitychange', checkIfVisible);
    setInterval(() => this.#refusal || checkIfVisible(), CHECK_INTERVAL);
    // The browser's Back may restore a document that has slept through a sign-out.
    addEventListener('pageshow', ({ persisted }) => persisted && this.#leave(true));
    document.documentElement.classList.add('with-access');
  }

  get hasTenantChoice() {
    const tenants = this.#identity?.tenants ?? [];
    return tenants.length > 1 || tenants[0] === '*';
  }

  /** True if a token signs in again. Otherwise that is the task of a proxy. */
  get needsToken() {
    return this.#refusal !== null && this.#identity?.cookie !== false;
  }

  get mayPush() {
    return this.#identity?.rights.some((right) => right === 'push' || right === 'admin') ?? false;
  }

  get mayStream() {
    return this.#identity?.rights.some((right) => right === 'stream' || right === 'admin') ?? false;
  }

  /** What the role hides, or ''. */
  get limits() {
    return this.#identity ? limitsOf(this.#identity) : '';
  }

  /** Asks the server who is signed in. Checks run in turn, so that the newest answer holds. */
  check() {
    this.#checked = this.#checked.then(async () => this.#adopt(await askSession('GET')));
    return this.#checked;
  }

  /** Like `check`, but only until the server has answered once. */
  identify() {
    this.#checked = this.#checked.then(async () => {
      if (!this.#identity && !this.#refusal) this.#adopt(await askSession('GET'));
    });
    return this.#checked;
  }

  /** @param {Answer} answer */
  #adopt(answer) {
    const [former, wasRefused, { identity }] = [this.#identity, this.#refusal !== null, answer];
    if (this.#isLeaving || !(identity || [401, 403, 429].includes(answer.status))) return;
    if (identity && former && !isSame(identity, former)) {
      // The filters in the address are the former person's too. The link to a session has none.
      return this.#leave(identity.name === former.name || !mayRead(former) || this.#host.needsStream());
    }
    this.#identity = identity ?? former;
    this.#refusal = identity ? null : answer;
    if (!this.#identity) this.#host.endAlert();
    this.#draw();
    const hasChanged = wasRefused === Boolean(identity);
    // A screen that has lines keeps them when its credential ends.
    if (this.isGated ? hasChanged : !former && this.gate()) this.#host.show();
    else if (hasChanged && identity) this.#host.resume();
  }

  #draw() {
    const { button: role, banner } = this.#host;
    const identity = this.#refusal ? null : this.#identity;
    const limits = identity ? limitsOf(identity) : '';
    update(role, { hidden: !this.#identity, title: limits || undefined });
    fill(
      role,
      icon('person'),
      identity && h('span', 'unseen', 'Role '),
      h('span', '', identity?.role ?? 'Signed out'),
      limits && h('span', 'hint optional', ' (restricted)'),
    );
    document.documentElement.classList.toggle('one-tenant', !this.hasTenantChoice);
    document.documentElement.classList.toggle('no-stream', !this.mayStream);
    banner.hidden = !limits;
    fill(
      banner,
      limits,
      button('', () => this.#openRole(), 'Details'),
    );
  }

  /** The screen that has to come before the logs, if any. */
  gate() {
    const screen = this.#gateScreen();
    this.isGated = screen !== null;
    return screen;
  }

  #gateScreen() {
    const [identity, { button: role, tenant, setTenant }] = [this.#identity, this.#host];
    if (this.#isLeaving) return h('p', 'empty hint', 'Loading …');
    if (this.#refusal) {
      return gateScreen(
        'Sign in',
        null,
        this.#tokenForm(this.#refusal.problem),
        isSecureContext && h('p', 'hint', 'You get a token from whoever runs this server. The page does not store it.'),
      );
    }
    if (!identity) return null;
    if (!mayRead(identity)) {
      return gateScreen(
        'This token may not read',
        role,
        h('p', '', `The role ${identity.role} has no right to see logs.`, identity.cookie && ' Use another token.'),
        identity.cookie && this.#tokenForm(''),
      );
    }
    if (this.#host.needsStream() && !this.mayStream) {
      return gateScreen(
        'This token may not see sessions',
        role,
        h('p', '', `The role ${identity.role} lacks the right stream.`, identity.cookie && ' Use another token.'),
        identity.cookie && this.#tokenForm(''),
        h('p', '', h('a', { href: this.#host.overviewHref() }, 'Go to the overview')),
      );
    }
    const lacking = tenant()
      .split('|')
      .find((name) => name && !identity.tenants.includes(name) && !identity.tenants.includes('*'));
    if (!lacking && (tenant() || !this.hasTenantChoice)) return null;
    return gateScreen(
      'Choose a tenant',
      role,
      lacking && h('p', '', `Your token is not for the tenant ${lacking}.`),
      tenantChoice(identity, '', (name) => setTenant(this.hasTenantChoice ? name : '')),
    );
  }

  /** @param {string} problem */
  #tokenForm(problem) {
    return tokenForm(problem, async (token) => {
      const answer = await askSession('POST', token);
      if (!answer.identity) return answer.problem;
      this.#tabs.postMessage('in');
      await this.check();
      if (this.#isLeaving) return '';
      if (this.#refusal) return 'The token is right, but the browser does not send its cookie. Are cookies blocked?';
      closeDialog();
      return mayRead(answer.identity) ? '' : `The role ${answer.identity.role} may not read.`;
    });
  }

  openSignIn() {
    openDialog(
      'Sign in',
      'medium',
      this.#tokenForm(this.#refusal?.problem ?? ''),
      this.#signOutFooter('The lines stay if your name and role are the same.', 'Drop the lines'),
    );
  }

  openTenant() {
    const { tenant, setTenant } = this.#host;
    if (this.#identity) openDialog('Tenant', '', tenantChoice(this.#identity, tenant(), setTenant));
  }

  #openRole() {
    const identity = this.#identity;
    if (!identity) return;
    openDialog(
      `Role ${identity.role}`,
      'medium',
      roleFacts(identity, this.#host.writeTime),
      identity.cookie ? this.#signOutFooter('', 'Sign out') : h('footer', '', 'A proxy signs you in.'),
    );
  }

  /**
   * @param {string} hint
   * @param {string} action
   */
  #signOutFooter(hint, action) {
    const note = h('span', { role: 'status' }, hint);
    const signOut = async () => {
      const { status, problem } = await askSession('DELETE');
      if (status !== 204 && status !== 401) return setText(note, `You are not signed out. ${problem}`);
      this.#tabs.postMessage('out');
      this.#leave(false);
    };
    return h('footer', '', note, button('button edged', signOut, action));
  }

  /**
   * Replaces the document, and with it the worker and all that both have loaded.
   * @param {boolean} keepsAddress
   */
  #leave(keepsAddress) {
    this.#isLeaving = true;
    this.#host.show();
    if (!keepsAddress) {
      this.#host.forget();
      history.replaceState(null, '', location.pathname);
    }
    location.reload();
  }
}
