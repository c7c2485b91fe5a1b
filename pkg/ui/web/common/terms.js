// The terms of filters, apart from their text. The worker needs only these, and not the parser.

import { INFO, LEVELS, UNKNOWN } from './levels.js';

/** @import { FieldTerm, Term } from './filter.js' */

export const ALL_RANKS = [...LEVELS.keys()];

/**
 * @param {string} name
 * @param {string[]} values
 * @returns {FieldTerm}
 */
export const fieldTerm = (name, values, op = '=') => ({ kind: 'field', name, op, values });

/** @param {string} text */
export const escapeRegex = (text) => text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&');

/**
 * The rank by which filters compare a level. Lines without a level count as info.
 * @param {number} rank
 */
export const severityOf = (rank) => (rank === UNKNOWN ? INFO : rank);

/** @param {number} rank */
export const ranksDownTo = (rank) => ALL_RANKS.filter((other) => severityOf(other) <= rank);

/**
 * The level of this rank and worse ones.
 * @param {number} rank
 * @returns {Term}
 */
export const minimumLevel = (rank) => ({ kind: 'level', ranks: ranksDownTo(rank) });

/**
 * Ranks of the levels that pass all terms.
 * @param {Term[]} terms
 */
export const ranksOf = (terms) =>
  ALL_RANKS.filter((rank) => terms.every((term) => term.kind !== 'level' || term.ranks.includes(rank)));
