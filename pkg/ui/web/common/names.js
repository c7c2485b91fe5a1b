// Names of fields. Loggers spell one name in many ways, so only its letters and digits count.

/** @import { Field } from './fields.js' */

/** @param {string} name */
export const plainName = (name) => name.replace(/[^A-Za-z\d]/g, '').toLowerCase();

/**
 * The first of the fields whose key is earliest among the names.
 * @param {Field[]} fields
 * @param {string[]} names
 * @param {(field: Field) => unknown} [accepts]
 */
export function bestField(fields, names, accepts = () => true) {
  let best;
  let bestRank = names.length;
  for (const field of fields) {
    const rank = names.indexOf(plainName(field[2]));
    if (rank >= 0 && rank < bestRank && accepts(field)) [best, bestRank] = [field, rank];
  }
  return best;
}
