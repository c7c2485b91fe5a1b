// The rows of the tree, with the keys of ARIA's pattern. Only unfolded nodes have elements.

import { arrange, closest, h, icon, update } from '../page/dom.js';
import { counted, number } from '../page/format.js';
import { KINDS } from './nodes.js';

/** @import { TreeNode } from './nodes.js' */

/** More rows than these are reached by narrowing the tree. */
const MAX_ROWS = 2000;
const PAGE_ROWS = 12;

/**
 * @param {TreeNode} node
 * @returns {TreeNode[]}
 */
const ancestorsOf = ({ parent }) => (parent ? [parent, ...ancestorsOf(parent)] : []);

export class TreeView {
  element = h('div', { class: 'tree', role: 'tree', 'aria-label': 'Pods', 'aria-multiselectable': 'true' });
  /**
   * No node is in here together with one of its ancestors.
   * @type {Set<TreeNode>}
   */
  chosen = new Set();
  /** @type {TreeNode[]} */
  shown = [];
  /** Rows beyond the bound. */
  omitted = 0;
  /** @type {Set<TreeNode>} */
  #unfolded = new Set();
  /**
   * The nodes that the typed words leave, or null without any.
   * @type {Set<TreeNode> | null}
   */
  #kept = null;
  /** @type {Map<TreeNode, HTMLElement>} */
  #rows = new Map();

  /**
   * @param {TreeNode[]} roots
   * @param {{
   *   follow: (nodes: TreeNode[], onlyErrors: boolean) => void,
   *   leave: () => void,
   *   changed: () => void,
   * }} actions
   */
  constructor(roots, actions) {
    this.roots = roots;
    this.actions = actions;
    /** @type {TreeNode | undefined} */
    this.current = roots[0];
    this.element.addEventListener('keydown', (event) => this.#onKey(event));
    this.element.addEventListener('click', (event) => this.#onClick(event));
  }

  /**
   * Keeps the nodes whose path has all words, and unfolds the way to them.
   * @param {string} text
   */
  narrow(text) {
    const words = text
      .toLowerCase()
      .split(/[\s/]+/)
      .filter(Boolean);
    /** @type {TreeNode[]} */
    const found = [];
    const kept = new Set();
    /**
     * @param {TreeNode} node
     * @param {string[]} missing
     * @param {boolean} isInside
     */
    const visit = (node, missing, isInside) => {
      const rest = missing.filter((word) => !node.name.toLowerCase().includes(word));
      if (!rest.length) kept.add(node);
      if (!rest.length && !isInside) found.push(node);
      for (const child of node.children) visit(child, rest, !rest.length);
    };
    for (const root of this.roots) visit(root, words, false);

    this.#unfolded = new Set(found.flatMap(ancestorsOf));
    if (!words.length && this.roots.length === 1) this.#unfolded.add(this.roots[0]);
    this.#kept = words.length ? new Set([...kept, ...this.#unfolded]) : null;
    this.current = found.find((node) => node.name.toLowerCase() === words.at(-1)) ?? found[0];
    this.#draw();
  }

  focus() {
    if (this.current) this.#rows.get(this.current)?.focus();
  }

  /**
   * Follows the ticked nodes, or else the current one.
   * @param {boolean} onlyErrors
   */
  follow(onlyErrors) {
    const nodes = this.chosen.size ? [...this.chosen] : this.current ? [this.current] : [];
    if (nodes.length) this.actions.follow(nodes, onlyErrors);
  }

  /** @param {TreeNode[]} nodes */
  #keptOf(nodes) {
    return nodes.filter((node) => this.#kept?.has(node) ?? true);
  }

  #draw() {
    /** @type {{ node: TreeNode, position: number, size: number }[]} */
    const all = [];
    /** @param {TreeNode[]} nodes */
    const add = (nodes) => {
      const kept = this.#keptOf(nodes);
      for (const [index, node] of kept.entries()) {
        all.push({ node, position: index + 1, size: kept.length });
        if (this.#unfolded.has(node)) add(node.children);
      }
    };
    add(this.roots);
    const items = all.slice(0, MAX_ROWS);
    this.omitted = all.length - items.length;
    this.shown = items.map(({ node }) => node);
    if (!this.current || !this.shown.includes(this.current)) this.current = this.shown[0];

    const partly = new Set([...this.chosen].flatMap(ancestorsOf));
    const rows = new Map(items.map(({ node }) => [node, this.#rows.get(node) ?? rowOf(node)]));
    for (const { node, position, size } of items) {
      update(/** @type {HTMLElement} */ (rows.get(node)), {
        tabindex: node === this.current ? 0 : -1,
        'aria-posinset': position,
        'aria-setsize': size,
        'aria-expanded': node.children.length > 0 && String(this.#unfolded.has(node)),
        'aria-checked': partly.has(node) ? 'mixed' : String(this.#chosenAbove(node) !== undefined),
      });
    }
    this.#rows = rows;
    arrange(this.element, [...rows.values()]);
    this.element.hidden = !items.length;
    this.actions.changed();
  }

  /**
   * The ticked node that includes a node.
   * @param {TreeNode} node
   */
  #chosenAbove(node) {
    return [node, ...ancestorsOf(node)].find((other) => this.chosen.has(other));
  }

  /** @param {TreeNode} node */
  #tick(node) {
    const above = this.#chosenAbove(node);
    if (!above) {
      for (const other of this.chosen) if (ancestorsOf(other).includes(node)) this.chosen.delete(other);
      this.chosen.add(node);
      return;
    }

    // All else below the ticked ancestor stays ticked.
    this.chosen.delete(above);
    for (let step = node; step !== above && step.parent; step = step.parent) {
      for (const sibling of step.parent.children) if (sibling !== step) this.chosen.add(sibling);
    }
  }

  /** @param {TreeNode | null | undefined} node */
  #moveTo(node) {
    if (!node || !this.current) return;
    this.#rows.get(this.current)?.setAttribute('tabindex', '-1');
    this.#rows.get(node)?.setAttribute('tabindex', '0');
    this.current = node;
    this.focus();
    this.actions.changed();
  }

  /** @param {TreeNode} node */
  #toggle(node) {
    if (!this.#unfolded.delete(node)) this.#unfolded.add(node);
    this.#draw();
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    const { shown, current: node } = this;
    if (!node || event.ctrlKey || event.metaKey || event.altKey) return;
    const index = shown.indexOf(node);
    const isOpen = this.#unfolded.has(node) && node.children.length > 0;
    /** @type {Record<string, () => unknown>} */
    const keys = {
      ArrowDown: () => this.#moveTo(shown[index + 1]),
      ArrowUp: () => (index ? this.#moveTo(shown[index - 1]) : this.actions.leave()),
      PageDown: () => this.#moveTo(shown[index + PAGE_ROWS] ?? shown.at(-1)),
      PageUp: () => this.#moveTo(shown[index - PAGE_ROWS] ?? shown[0]),
      Home: () => this.#moveTo(shown[0]),
      End: () => this.#moveTo(shown.at(-1)),
      ArrowRight: () => (isOpen ? this.#moveTo(shown[index + 1]) : this.#toggle(node)),
      ArrowLeft: () => (isOpen ? this.#toggle(node) : this.#moveTo(node.parent)),
      Enter: () => this.follow(event.shiftKey),
      ' ': () => {
        this.#tick(node);
        this.#draw();
      },
    };
    if (Object.hasOwn(keys, event.key)) {
      event.preventDefault();
      keys[event.key]();
    } else if (event.key.length === 1) {
      // The letter goes to the field.
      this.actions.leave();
    }
  }

  /** @param {MouseEvent} event */
  #onClick(event) {
    const row = closest(event, '[role=treeitem]');
    const node = this.shown.find((other) => this.#rows.get(other) === row);
    if (!node) return;
    this.#moveTo(node);

    if (closest(event, '.tick')) {
      this.#tick(node);
      this.#draw();
    } else if (closest(event, '.name, .bad')) {
      this.actions.follow([node], closest(event, '.bad') !== null);
    } else {
      this.#toggle(node);
    }
  }
}

/** @param {TreeNode} node */
function rowOf({ name, depth, children, lines, errors }) {
  const title = name || `without ${KINDS[depth]}`;
  const description = `${KINDS[depth]}, ${counted(errors, 'error')}, ${counted(lines, 'line')}`;
  const row = h(
    'div',
    { role: 'treeitem', 'aria-level': depth + 1, 'aria-description': description },
    h('span', 'fold', children.length > 0 && icon('down')),
    h('span', 'tick'),
    h(
      'span',
      'title',
      h('span', { class: 'name', title: `Follow ${title}` }, title),
      ' ',
      children.length > 0 && h('span', 'hint optional', counted(children.length, KINDS[depth + 1])),
    ),
    h(
      'span',
      { class: errors ? 'figure bad' : 'figure hint', title: errors > 0 && 'Follow its errors' },
      number(errors),
    ),
    h('span', 'figure', number(lines)),
  );
  row.style.setProperty('--depth', `${depth}`);
  return row;
}
