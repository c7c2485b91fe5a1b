// Telling measures, such as durations, sizes and amounts, from numbers that only name something.

/** Last words of the names of numbers that are neither added nor averaged. */
const NAMING_WORD =
  /^([pt]?id|uid|gid|rid|(req|msg|user|order|trace|span|thread|process|session)id|status|code|port|version|level|severity|line|lineno|ts|timestamp|at|date|year|user|order|thread|partition|shard|zip)$/;

/**
 * The words of a name in lower case: `upstreamTime_ms` has three.
 * @param {string} name
 */
export const wordsOf = (name) =>
  name
    .replace(/([a-z\d])([A-Z])/g, '$1_$2')
    .toLowerCase()
    .split(/[^a-z\d]+/)
    .filter(Boolean);

/**
 * True if percentiles of a field with this value mean something. Ten digits are a time or an ID.
 * @param {string} name
 * @param {string} value
 */
export function isMeasure(name, value) {
  if (/^-?(\d+(\.\d+)?([nuµμm]?s|m|h))+$|^\d+(\.\d+)? ?([kmgt]i?)?b$/i.test(value)) return true;
  const last = wordsOf(name).at(-1) ?? '';
  return /^-?\d{1,9}(\.\d+)?(e-?\d+)?$/.test(value) && !NAMING_WORD.test(last);
}

/** @typedef {keyof typeof VALUE_FORMS} ValueForm */

/**
 * The values that `unwrap` can read, as regular expressions of LogQL and JavaScript. Unlike a
 * comparison, such a filter has an exact opposite.
 */
export const VALUE_FORMS = {
  number: String.raw`[-+]?(\d+\.?\d*|\.\d+)([eE][-+]?\d\d?)?`,
  duration: String.raw`-?(\d+(\.\d+)?([nuµμm]?s|m|h))+|0`,
  size: String.raw`\d+(\.\d+)?( ?([kKmMgGtT]i?)?[bB])?`,
};
