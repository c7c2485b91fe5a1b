// Counting the lines and errors of every container.
//
// A query may return only so many series. One that has more is split by characters of the names,
// which needs no list of them and works for pods in metadata too.

import { addTerms } from '../common/filter.js';
import { SPELLINGS, WORKLOAD_LABELS } from '../common/kubernetes.js';
import { ERROR } from '../common/levels.js';
import { matcher, toLogql } from '../common/logql.js';
import { fieldTerm, minimumLevel, ranksOf } from '../common/terms.js';

/** @import { Api, Count } from '../common/api.js' */
/** @import { FieldTerm, Term } from '../common/filter.js' */
/** @import { Labels } from '../common/line.js' */
/** @import { Schema } from '../common/logql.js' */
/** @import { Ts } from '../common/time.js' */

/**
 * The lines with one set of Kubernetes labels. A hidden pod is metadata, although other streams
 * have a label of that name, so a selector does not find it.
 * @typedef {{ labels: Labels, hasHiddenPod: boolean, lines: number, errors: number }} Tally
 */

/**
 * Streams that are counted together, and the names of their namespace and pod.
 * @typedef {{ terms: FieldTerm[], namespace: string, pod: string, podIsLabel: boolean }} Scope
 */

/** The last class is that of all other characters, and of names that are too short. */
const CLASSES = ['048aeimquy', '159bfjnrvz', '26cgkosw'];
const MAX_QUERIES = 400;
const MAX_DEPTH = 12;

/**
 * Filters that divide all values of a label by one character.
 * @param {string} name
 * @param {number} fromEnd
 */
function divide(name, fromEnd) {
  /** @param {string} characters */
  const pattern = (characters) => [`.*[${characters}]${'.'.repeat(fromEnd)}`];
  return [
    ...CLASSES.map((characters) => fieldTerm(name, pattern(characters), '=~')),
    fieldTerm(name, pattern(CLASSES.join('')), '!~'),
  ];
}

/**
 * The filters of the errors among some lines. Their own filter of levels still holds.
 * @param {Term[]} terms
 */
export const errorsAmong = (terms) =>
  addTerms(terms, [{ kind: 'level', ranks: ranksOf([...terms, minimumLevel(ERROR)]) }]);

export class Census {
  /** Some containers were left out, because they took too many queries. */
  isPartial = false;
  #queries = 0;

  /**
   * @param {Api} api
   * @param {Schema} schema
   * @param {{ start: Ts, end: Ts }} range
   * @param {Term[]} filters those that the counted lines pass
   */
  constructor(api, schema, range, filters) {
    this.filters = filters;
    this.api = api;
    this.range = range;
    const [podLabel] = SPELLINGS.pod;
    /** @param {string[]} names */
    const present = (names) => names.filter((name) => schema.labels.includes(name));
    this.namespaces = present(SPELLINGS.namespace);
    // The agent and OTLP may keep the pod in metadata, where the list of labels does not show it.
    this.pods = [...new Set([...present(SPELLINGS.pod), podLabel, 'k8s_pod_name'])];
    this.by = [...this.namespaces, ...this.pods, ...present([...SPELLINGS.container, ...WORKLOAD_LABELS, 'app'])];
    this.schema = schema;
  }

  /** @returns {Scope[]} */
  #scopes() {
    return this.namespaces.flatMap((namespace, index) => {
      // A stream with two spellings counts under the first.
      const earlier = this.namespaces.slice(0, index).map((name) => fieldTerm(name, ['']));
      const terms = [fieldTerm(namespace, [''], '!='), ...earlier];
      const pod = this.pods.find((name) => name.startsWith(namespace.replace(/namespace.*/, 'pod'))) ?? this.pods[0];
      if (!this.schema.labels.includes(pod)) return { terms, namespace, pod, podIsLabel: false };

      return [
        { terms: [...terms, fieldTerm(pod, [''], '!=')], namespace, pod, podIsLabel: true },
        { terms: [...terms, fieldTerm(pod, [''])], namespace, pod, podIsLabel: false },
      ];
    });
  }

  /** @returns {Promise<Tally[]>} */
  async count() {
    return (await Promise.all(this.#scopes().map((scope) => this.#countScope(scope)))).flat();
  }

  /** @param {Scope} scope */
  async #countScope(scope) {
    const hasHiddenPod = !scope.podIsLabel && this.schema.labels.includes(scope.pod);
    /** @type {Map<string, Tally>} */
    const tallies = new Map();
    /** @param {Labels} labels */
    const tallyOf = (labels) => {
      const key = JSON.stringify(this.by.map((name) => labels[name] ?? ''));
      const tally = tallies.get(key) ?? { labels, hasHiddenPod, lines: 0, errors: 0 };
      tallies.set(key, tally);
      return tally;
    };

    const [errors, lines, unfiltered] = await Promise.all([
      this.#countDivided(scope, errorsAmong(this.filters), []),
      this.#countDivided(scope, this.filters, []),
      this.filters.length ? this.#countDivided(scope, [], []) : [],
    ]);
    // A container without such lines can still be followed, and must be known to be left out.
    for (const { labels } of unfiltered) tallyOf(labels);
    for (const { labels, count } of lines) tallyOf(labels).lines += count;
    for (const { labels, count } of errors) tallyOf(labels).errors += count;
    return [...tallies.values()];
  }

  /**
   * @param {Scope} scope
   * @param {Term[]} filters
   * @param {FieldTerm[]} divisions
   * @returns {Promise<Count[]>}
   */
  async #countDivided(scope, filters, divisions) {
    const depth = divisions.length;
    if (++this.#queries > MAX_QUERIES || depth > MAX_DEPTH) {
      this.isPartial = true;
      return [];
    }

    const selecting = divisions.filter(({ name }) => name !== scope.pod || scope.podIsLabel);
    const stages = divisions.filter((term) => !selecting.includes(term)).map((term) => ` | ${matcher(term)}`);
    const query = toLogql([...scope.terms, ...selecting, ...filters], this.schema) + stages.join('');
    try {
      return await this.api.countBy(query, this.by, this.range.start, this.range.end);
    } catch (error) {
      if (!/maximum .*series/.test(String(error))) throw error;
    }

    // Pods differ most. Those of stateful sets have the same names in many namespaces.
    const round = Math.floor(depth / 3);
    const parts = depth % 3 === 2 ? divide(scope.namespace, round) : divide(scope.pod, 2 * round + (depth % 3));
    const counts = await Promise.all(parts.map((part) => this.#countDivided(scope, filters, [...divisions, part])));
    return counts.flat();
  }
}
