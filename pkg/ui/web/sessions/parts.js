// Small parts that the screens of sessions and the list of rules share.

import { button, fill, h, icon } from '../page/dom.js';
import { openTenant } from '../page/pickers.js';

/** @import { Screen } from '../main.js' */
/** @import { Child } from '../page/dom.js' */

/**
 * The content of each element that `redraw` has filled.
 * @type {WeakMap<Element, string>}
 */
const drawn = new WeakMap();

/**
 * Like `fill`, but equal content stays, and with it the selection and the focus.
 * @param {Element} element
 * @param {Child[]} children
 */
export function redraw(element, ...children) {
  const content = JSON.stringify(children.map((child) => (child instanceof Element ? child.outerHTML : child)));
  if (drawn.get(element) !== content) fill(element, ...children);
  drawn.set(element, content);
}

/**
 * @param {string} style
 * @param {string} label
 * @param {[name: string, style: string][]} columns
 * @param {HTMLElement} body
 */
export function table(style, label, columns, body) {
  const names = columns.map(([name, kind]) =>
    h('th', { scope: 'col', class: kind }, kind === 'actions' ? h('span', 'unseen', name) : name),
  );
  const head = h('thead', '', h('tr', '', ...names));
  return h('table', { class: `roster ${style}`, 'aria-label': label, hidden: true }, head, body);
}

/**
 * The right end of the toolbar.
 * @param {Screen} screen
 * @param {Child[]} children
 */
export const tools = ({ alerts, route }, ...children) =>
  h(
    'div',
    'tools',
    alerts.element,
    route.tenant && button('button tenant', openTenant, route.tenant, icon('down')),
    ...children,
  );

/**
 * Runs a task again and again while the tab is visible. The result runs it at once.
 * @param {AbortSignal} signal
 * @param {(isCurrent: () => boolean) => Promise<number>} task returns the time until its next run
 */
export function repeat(signal, task) {
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  let timer;
  let [runs, isOverdue] = [0, false];
  const run = async () => {
    clearTimeout(timer);
    isOverdue = false;
    const number = ++runs;
    // A slow answer must not replace a newer one.
    const isCurrent = () => number === runs && !signal.aborted;
    const delay = await task(isCurrent);
    if (isCurrent()) timer = setTimeout(onDue, delay);
  };
  const onDue = () => {
    isOverdue = true;
    if (!document.hidden) run();
  };
  document.addEventListener('visibilitychange', () => isOverdue && onDue(), { signal });
  signal.addEventListener('abort', () => clearTimeout(timer));
  return run;
}
