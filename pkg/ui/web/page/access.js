// The page's side of access control. Its code, `../access.js`, loads only for a server that has it.

import { h } from './dom.js';

/** @import { Access } from '../access.js' */

export const access = {
  /**
   * Null until a response shows that the server has access control.
   * @type {Access | null}
   */
  control: null,
  /** The role in the toolbar. */
  button: h('button', { type: 'button', class: 'button role', 'aria-haspopup': 'dialog', hidden: true }),
  /** What the role does not see, in the overview. */
  banner: h('p', { class: 'banner hint', hidden: true }),
};

/** Dispatches `resume` when the same person has signed in again. */
export const accessEvents = new EventTarget();

export const mayStream = () => access.control?.mayStream ?? true;

export const hasTenantChoice = () => access.control?.hasTenantChoice ?? true;
