// A line in which a value is chosen: by a click, by selecting text, or from a list with the keys.

import { CONTROL } from '../common/controls.js';
import { fill, h } from '../page/dom.js';
import { tidied, valuesIn, wordsIn } from './expression.js';

/** @import { Part } from './expression.js' */

const MAX_OPTION_LENGTH = 60;

export class ValuePicker {
  line = h('pre', { class: 'sample', tabindex: 0, role: 'group', 'aria-label': 'The line' });
  list = h('select', 'input');
  /** @type {Map<Node | null, Part>} */
  #pieces = new Map();
  /** @type {Part[]} */
  #options = [];

  /**
   * @param {string} text
   * @param {(part: Part) => void} onChoice
   * @param {AbortSignal} signal
   */
  constructor(text, onChoice, signal) {
    this.text = text;
    this.words = wordsIn(text);
    this.onChoice = onChoice;
    this.#drawLine(null);
    this.#drawList(null);

    this.list.addEventListener('change', () => this.choose(this.#options[Number(this.list.value)]));
    this.line.addEventListener('click', ({ target }) => {
      const piece = this.#pieces.get(/** @type {Node} */ (target));
      const part = this.#selected() ?? (piece && this.#wordAt(piece.start));
      if (part) this.choose(part);
    });
    // The handles of a phone move without a click. Drawing the line now would end the selection.
    document.addEventListener(
      'selectionchange',
      () => {
        const part = this.#selected();
        if (!part) return;
        this.line.classList.add('selecting');
        this.#drawList(part);
        onChoice(part);
      },
      { signal },
    );
  }

  /** @param {Part} part */
  choose(part) {
    this.#drawLine(part);
    this.#drawList(part);
    this.line.querySelector('.picked')?.scrollIntoView({ block: 'nearest' });
    this.onChoice(part);
  }

  /** @param {number} place */
  #wordAt(place) {
    return this.words.find(({ start, end }) => start <= place && place < end);
  }

  #selected() {
    const selection = getSelection();
    if (selection?.type !== 'Range') return null;

    const range = selection.getRangeAt(0);
    const first = this.#pieces.get(range.startContainer.parentNode);
    const last = this.#pieces.get(range.endContainer.parentNode);
    if (!first || !last) return null;
    const start = Math.min(first.start + range.startOffset, first.end);
    return tidied(this.text, { start, end: Math.min(last.start + range.endOffset, last.end) });
  }

  /**
   * A control character is shown as a longer code, so it ends its piece.
   * @param {Part | null} chosen
   */
  #drawLine(chosen) {
    const { text } = this;
    const edges = [...this.words, ...(chosen ? [chosen] : [])].flatMap(({ start, end }) => [start, end]);
    const controls = [...text.matchAll(CONTROL)].map(({ index }) => index + 1);
    const cuts = [...new Set([0, ...edges, ...controls, text.length])].sort((a, b) => a - b);

    this.#pieces.clear();
    for (const [index, end] of cuts.slice(1).entries()) {
      const start = cuts[index];
      const piece = h('span', this.#wordAt(start) ? 'word' : '', text.slice(start, end));
      piece.classList.toggle('picked', chosen !== null && chosen.start <= start && end <= chosen.end);
      this.#pieces.set(piece, { start, end });
    }
    fill(this.line, ...this.#pieces.keys()).classList.remove('selecting');
  }

  /** @param {Part | null} chosen */
  #drawList(chosen) {
    // A new list would forget the letters that were typed to find an option.
    if (chosen && chosen === this.#options[Number(this.list.value)]) return;

    const others = valuesIn(this.text).filter(({ start, end }) => start !== chosen?.start || end !== chosen.end);
    this.#options = [...others, ...(chosen ? [chosen] : [])].sort((a, b) => a.start - b.start);
    const options = this.#options.map((part, value) =>
      h(
        'option',
        { value, selected: part === chosen },
        this.text.slice(part.start, part.end).slice(0, MAX_OPTION_LENGTH),
      ),
    );
    fill(this.list, !chosen && h('option', { value: -1, disabled: true, selected: true }, 'Choose one'), ...options);
  }
}
