// Samples in which quiet services show beside loud ones.

import { groupLines } from './shapes.js';
import { fieldTerm } from './terms.js';

/** @import { Api } from './api.js' */
/** @import { Term } from './filter.js' */

/**
 * Yields up to `rounds` samples. Each leaves out the services that had `loudFrom` lines in one
 * before it. `loud` are their lines, and `isAll` says that no line remains.
 * @param {(leftOut: Term[]) => ReturnType<Api['lines']>} load
 * @param {{ service: string, rounds: number, loudFrom: number }} options
 */
export async function* samplesByService(load, { service, rounds, loudFrom }) {
  /** @type {Term[]} */
  const leftOut = [];
  for (let round = 1; round <= rounds; round++) {
    const { lines, cursor } = await load(leftOut);
    const services = groupLines(lines, (line) => line.stream.labels[service] ?? '');
    const loud = services.filter(([, own]) => own.length >= loudFrom);
    const isLast = !cursor || !loud.length || round === rounds;
    yield { lines, loud: loud.flatMap(([, own]) => own), isAll: !cursor, isLast };
    if (isLast) return;

    const names = loud.map(([name]) => name);
    leftOut.push(fieldTerm(service, names, '!='));
  }
}
