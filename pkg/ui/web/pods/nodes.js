// The tree of namespaces, workloads, pods and containers, and the filter for some of its nodes.

import { SPELLINGS, WORKLOAD_LABELS } from '../common/kubernetes.js';
import { matcher } from '../common/logql.js';
import { escapeRegex, fieldTerm } from '../common/terms.js';

/** @import { FieldTerm, Term } from '../common/filter.js' */
/** @import { Labels } from '../common/line.js' */
/** @import { Schema } from '../common/logql.js' */
/** @import { Tally } from './census.js' */

/**
 * @typedef {object} TreeNode
 * @property {string} name
 * @property {number} depth 0 for a namespace, up to 3 for a container
 * @property {TreeNode | null} parent
 * @property {TreeNode[]} children
 * @property {Tally[]} tallies
 * @property {number} lines
 * @property {number} errors
 */

export const KINDS = ['namespace', 'workload', 'pod', 'container'];

/** Kubernetes makes its random suffixes of these characters. */
const RANDOM = '[bcdfghjklmnpqrstvwxz2456789]';
/** Suffixes of deployments and cron jobs, of daemon sets and jobs, and of stateful sets. */
const POD_SUFFIXES = [
  {
    test: new RegExp(`-(${RANDOM}{6,10}|(?=[a-z]*\\d)[a-z\\d]{5,10})-[a-z\\d]{5}$`),
    pattern: '-[a-z0-9]+-[a-z0-9]{5}',
  },
  { test: new RegExp(`-${RANDOM}{5}$`), pattern: '-[a-z0-9]{5}' },
  { test: /-\d+$/, pattern: '-[0-9]+' },
];

/**
 * The first of some labels that is set, as a filter.
 * @param {Labels} labels
 * @param {string[]} names
 */
function conditionOf(labels, names) {
  const name = names.find((other) => labels[other]);
  return name ? fieldTerm(name, [labels[name]]) : fieldTerm(names[0], ['']);
}

/**
 * The name of a workload, and filters that may select it. They also select its pods to come.
 * @param {Labels} labels
 * @returns {{ name: string, conditions: FieldTerm[] }}
 */
function workloadOf(labels) {
  const owner = conditionOf(labels, WORKLOAD_LABELS);
  if (owner.values[0]) return { name: owner.values[0], conditions: [owner] };

  const pod = conditionOf(labels, SPELLINGS.pod);
  const [podName] = pod.values;
  const app = fieldTerm('app', [labels.app ?? '']);
  const suffix = POD_SUFFIXES.find(({ test }) => podName.search(test) > 0);
  if (!suffix) return labels.app ? { name: labels.app, conditions: [app] } : { name: podName, conditions: [pod] };

  const name = podName.replace(suffix.test, '');
  const pods = fieldTerm(pod.name, [escapeRegex(name) + suffix.pattern], '=~');
  return { name, conditions: labels.app === name ? [app, pods] : [pods] };
}

/**
 * The names from the namespace down. Levels that the labels lack at the end are left out.
 * @param {Labels} labels
 */
function pathOf(labels) {
  const [namespace, pod, container] = [SPELLINGS.namespace, SPELLINGS.pod, SPELLINGS.container].map(
    (names) => conditionOf(labels, names).values[0],
  );
  const path = [namespace, workloadOf(labels).name, pod, container];
  return path.slice(0, path.findLastIndex(Boolean) + 1);
}

/**
 * @param {TreeNode[]} nodes
 * @returns {TreeNode[]}
 */
function sorted(nodes) {
  for (const node of nodes) sorted(node.children);
  return nodes.sort((a, b) => b.errors - a.errors || a.name.localeCompare(b.name, 'en', { numeric: true }));
}

/**
 * The namespaces. On each level, most errors come first.
 * @param {Tally[]} tallies
 */
export function buildTree(tallies) {
  /** @type {TreeNode[]} */
  const roots = [];
  /** @type {Map<string, TreeNode>} */
  const nodes = new Map();
  for (const tally of tallies) {
    /** @type {TreeNode | null} */
    let parent = null;
    const path = pathOf(tally.labels);
    for (const [depth, name] of path.entries()) {
      const key = JSON.stringify(path.slice(0, depth + 1));
      /** @type {TreeNode} */
      const node = nodes.get(key) ?? { name, depth, parent, children: [], tallies: [], lines: 0, errors: 0 };
      if (!nodes.has(key)) (parent?.children ?? roots).push(node);
      nodes.set(key, node);

      node.tallies.push(tally);
      node.lines += tally.lines;
      node.errors += tally.errors;
      parent = node;
    }
  }
  return sorted(roots);
}

/**
 * @param {FieldTerm[]} conditions
 * @returns {(tally: Tally) => boolean}
 */
function testOf(conditions) {
  const tests = conditions.map(({ name, op, values }) => {
    const pattern = op === '=~' ? new RegExp(`^(?:${values[0]})$`) : null;
    const wanted = new Set(values);
    return (/** @type {Labels} */ labels) => pattern?.test(labels[name] ?? '') ?? wanted.has(labels[name] ?? '');
  });
  return ({ labels }) => tests.every((test) => test(labels));
}

/**
 * Filters that together select the lines of a node and no others. A node has several if its lines
 * come with several spellings, or if only the names of its pods tell it from its neighbours.
 * @param {TreeNode} node
 * @returns {FieldTerm[][]}
 */
function alternativesOf(node) {
  let root = node;
  while (root.parent) root = root.parent;
  const own = new Set(node.tallies);
  const others = root.tallies.filter((tally) => !own.has(tally));

  /** @type {FieldTerm[][]} */
  const alternatives = [];
  for (let open = node.tallies; open.length;) {
    const { labels } = open[0];
    const namespace = conditionOf(labels, SPELLINGS.namespace);
    const pod = conditionOf(labels, SPELLINGS.pod);
    const container = conditionOf(labels, SPELLINGS.container);
    const workloads = workloadOf(labels).conditions;
    const candidates = [
      [[namespace]],
      [...workloads.map((workload) => [namespace, workload]), [namespace, pod]],
      [[namespace, pod]],
      [[namespace, pod, container]],
    ][node.depth];
    const exact = candidates.find((conditions) => !others.some(testOf(conditions)));
    const chosen = exact ?? [...candidates[candidates.length - 1], workloads[0]];
    alternatives.push(chosen);

    const isCovered = testOf(chosen);
    open = open.slice(1).filter((tally) => !isCovered(tally));
  }
  return alternatives;
}

/**
 * One filter per label with the values of all alternatives, or null if they use different labels.
 * @param {FieldTerm[][]} alternatives
 */
function merge(alternatives) {
  const shapes = new Set(alternatives.map((conditions) => `${conditions.map(({ name }) => name)}`));
  if (shapes.size > 1) return null;

  return alternatives[0].map(({ name }, index) => {
    const conditions = alternatives.map((alternative) => alternative[index]);
    if (conditions.every(({ op }) => op === '=')) {
      return fieldTerm(name, [...new Set(conditions.map(({ values }) => values[0]))]);
    }
    const patterns = conditions.map(({ op, values }) => (op === '=' ? escapeRegex(values[0]) : values[0]));
    return fieldTerm(name, [[...new Set(patterns)].join('|')], '=~');
  });
}

/**
 * The filters for the lines of some nodes. Plain filters can only be combined by "and", so where
 * they would select more, the result is a query.
 * @param {TreeNode[]} nodes
 * @param {Tally[]} all
 * @param {Schema} schema
 * @returns {Term[]}
 */
export function termsOf(nodes, all, schema) {
  const alternatives = nodes.flatMap(alternativesOf);
  const wanted = new Set(nodes.flatMap((node) => node.tallies));
  const merged = merge(alternatives);
  const needsStage =
    [...wanted].some((tally) => tally.hasHiddenPod) && merged?.some(({ name }) => SPELLINGS.pod.includes(name));
  if (merged && !needsStage && all.filter(testOf(merged)).every((tally) => wanted.has(tally))) return merged;

  /** @type {Map<string, FieldTerm[][]>} */
  const groups = new Map();
  for (const conditions of alternatives) {
    // Alternatives that differ only in their last value become one.
    const key = JSON.stringify([conditions.slice(0, -1), conditions.at(-1)?.name]);
    groups.set(key, [...(groups.get(key) ?? []), conditions]);
  }
  const choices = [...groups.values()].map((group) => `(${merge(group)?.map(matcher).join(' and ')})`);
  const [namespaces] = merge(alternatives.map((conditions) => conditions.slice(0, 1))) ?? [];
  const selector = namespaces ? matcher(namespaces) : `${schema.service}=~".+"`;
  return [{ kind: 'logql', value: `{${selector}} | ${choices.join(' or ')}`, not: false }];
}
