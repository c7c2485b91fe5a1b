// Names for streams without a service.

import { LEVEL_NAMES } from './fields.js';

/** @import { Labels, Stream } from './line.js' */

/** The server's name for a stream that has no label which names a service. */
const UNKNOWN_SERVICE = /^(unknown_service(:.*)?)?$/;
/** The labels that name a stream best come first. */
const PREFERRED = ['filename', 'file', 'path', 'unit', 'pod', 'k8s_pod_name', 'host', 'hostname', 'instance'];
const MAX_STREAMS = 1000;

/**
 * The end of a path that tells it from the others.
 * @param {string} path
 * @param {string[]} others
 */
function shortPath(path, others) {
  const parts = path.split('/');
  for (let start = parts.length - 1; start > 0; start--) {
    const end = parts.slice(start).join('/');
    if (end && !others.some((other) => other !== path && `/${other}`.endsWith(`/${end}`))) return end;
  }
  return path;
}

export class Sources {
  /** @type {Map<string, Labels>} */
  #unnamed = new Map();
  /** The label that differs most among the streams without a service. */
  #fallback = '';
  /** @type {string[]} */
  #values = [];

  /** @param {string[]} labels the first of these that a stream has names it */
  constructor(labels) {
    this.labels = labels;
  }

  /** @param {Labels} labels */
  #ownName(labels) {
    return this.labels.map((name) => labels[name]).find(Boolean) ?? '';
  }

  /** @param {{ stream: Stream }[]} lines that are about to be named */
  notice(lines) {
    const known = this.#unnamed.size;
    for (const { stream } of lines) {
      if (this.#unnamed.size >= MAX_STREAMS) break;
      if (UNKNOWN_SERVICE.test(this.#ownName(stream.labels))) this.#unnamed.set(stream.key, stream.labels);
    }
    if (this.#unnamed.size === known) return;

    const streams = [...this.#unnamed.values()];
    const present = new Set(streams.flatMap(Object.keys));
    const candidates = [...new Set([...PREFERRED, ...present])]
      .filter((name) => present.has(name) && this.#mayName(name))
      .map((name) => ({ name, values: [...new Set(streams.map((labels) => labels[name] ?? ''))] }));
    const [best] = candidates.sort((a, b) => b.values.length - a.values.length);
    this.#fallback = best?.name ?? '';
    this.#values = best?.values ?? [];
  }

  /** @param {string} name */
  #mayName(name) {
    return !this.labels.includes(name) && !LEVEL_NAMES.test(name) && !/^(detected_level|stream|__.*)$/.test(name);
  }

  /** @param {{ stream: Stream }} line */
  nameOf({ stream: { labels } }) {
    const own = this.#ownName(labels);
    if (!UNKNOWN_SERVICE.test(own)) return own;

    const label = [this.#fallback, ...PREFERRED, ...Object.keys(labels)].find(
      (name) => labels[name] && this.#mayName(name),
    );
    return label ? shortPath(labels[label], this.#values) : own;
  }
}
