// Making and updating elements. Text enters the document only as text nodes, with its control
// characters written as codes.

import { escapeControls } from '../common/controls.js';

/** @typedef {Node | string | false | null | undefined} Child */
/** @typedef {Record<string, string | number | boolean | undefined>} Attributes */

const ICONS = {
  back: 'M10 3 5 8l5 5',
  down: 'm4 6 4 4 4-4',
  up: 'm4 10 4-4 4 4',
  close: 'm4.5 4.5 7 7m0-7-7 7',
  plus: 'M8 3.5v9M3.5 8h9',
  more: 'M2.8 8h.4M7.8 8h.4M12.8 8h.4',
  pause: 'M5.5 3.5v9m5-9v9',
  play: 'M5 3.2v9.6L12.5 8Z',
  stop: 'M4.5 4.5h7v7h-7Z',
  search: 'M7 11.5a4.5 4.5 0 1 0 0-9 4.5 4.5 0 0 0 0 9Zm3.3-1.2 3.2 3.2',
  mark: 'M1.5 9.5h13M4 7.5v-2m4 2v-6m4 6v-3',
  bell: 'M3 11.5h10l-1.5-2V6a3.5 3.5 0 0 0-7 0v3.5Zm4 2.5h2',
  person: 'M8 7.5a2.5 2.5 0 1 0 0-5 2.5 2.5 0 0 0 0 5Zm-5 6c.5-4.7 9.5-4.7 10 0',
};

/** @typedef {keyof typeof ICONS} Icon */

/**
 * Sets attributes that differ. `false` and `undefined` remove one.
 * @param {Element} element
 * @param {Attributes} attributes
 */
export function update(element, attributes) {
  for (const [name, value] of Object.entries(attributes)) {
    const text = value === true ? '' : String(value);
    if (value === false || value === undefined) element.removeAttribute(name);
    else if (element.getAttribute(name) !== text) element.setAttribute(name, text);
  }
}

/**
 * Replaces the children.
 * @template {Element} E
 * @param {E} element
 * @param {Child[]} children
 */
export function fill(element, ...children) {
  element.replaceChildren(
    ...children.flatMap((child) => (child && typeof child === 'string' ? escapeControls(child) : child || [])),
  );
  return element;
}

/**
 * @template {keyof HTMLElementTagNameMap} T
 * @param {T} tag
 * @param {string | Attributes} attributes a string is the class
 * @param {Child[]} children
 */
export function h(tag, attributes = '', ...children) {
  const element = document.createElement(tag);
  update(element, typeof attributes === 'string' ? { class: attributes || undefined } : attributes);
  return fill(element, ...children);
}

/**
 * @template {keyof SVGElementTagNameMap} T
 * @param {T} tag
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
export function svg(tag, attributes, ...children) {
  const element = document.createElementNS('http://www.w3.org/2000/svg', tag);
  update(element, attributes);
  return fill(element, ...children);
}

/**
 * Keeps the text node, so that frequent updates leave no garbage.
 * @param {Element} element
 * @param {string} text
 */
export function setText(element, text) {
  const [node, safe] = [element.firstChild, escapeControls(text)];
  if (!(node instanceof Text)) element.prepend(safe);
  else if (node.data !== safe) node.data = safe;
}

/**
 * Replaces the children. Those that stay in order keep focus and selection.
 * @param {Element} parent
 * @param {Element[]} children
 */
export function arrange(parent, children) {
  const wanted = new Set(children);
  for (const child of [...parent.children]) if (!wanted.has(child)) child.remove();
  let next = parent.firstElementChild;
  for (const child of children) {
    if (child === next) next = next.nextElementSibling;
    else parent.insertBefore(child, next);
  }
}

/** @param {Icon} name */
export const icon = (name) =>
  svg('svg', { class: 'icon', viewBox: '0 0 16 16', 'aria-hidden': 'true' }, svg('path', { d: ICONS[name] }));

/**
 * @param {string | Attributes} attributes
 * @param {(button: HTMLElement) => unknown} action
 * @param {Child[]} children
 */
export function button(attributes, action, ...children) {
  const element = h('button', attributes, ...children);
  element.type = 'button';
  element.addEventListener('click', () => action(element));
  return element;
}

/**
 * @param {string} style
 * @param {Icon} name
 * @param {string} label
 * @param {(button: HTMLElement) => unknown} action
 */
export const iconButton = (style, name, label, action) =>
  button({ class: style, 'aria-label': label, title: label }, action, icon(name));

/**
 * @param {() => unknown} action
 * @param {Child[]} children
 */
export function form(action, ...children) {
  const element = h('form', '', ...children);
  element.addEventListener('submit', (event) => {
    event.preventDefault();
    action();
  });
  return element;
}

/** @param {Attributes} attributes */
export const textInput = (attributes) =>
  h('input', { type: 'text', autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false', ...attributes });

/**
 * The nearest element around the target of an event.
 * @param {Event} event
 * @param {string} selector
 * @returns {HTMLElement | null}
 */
export const closest = ({ target }, selector) => (target instanceof Element ? target.closest(selector) : null);

/**
 * Focuses the next or previous of some elements.
 * @param {Element} parent
 * @param {string} selector
 * @param {number} step
 */
export function moveFocus(parent, selector, step) {
  const stops = [...parent.querySelectorAll(selector)].filter((stop) => stop instanceof HTMLElement);
  stops.at(Math.max(-1, stops.findIndex((stop) => stop.matches(':focus')) + step) % stops.length)?.focus();
}
