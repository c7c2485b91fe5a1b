// Levels. The server detects them, so that lines, counts and filters agree.

/**
 * The levels of legends and filters, worst first, and then that of lines without one. An index into
 * this list is a rank.
 */
export const LEVELS = ['fatal', 'error', 'warn', 'info', 'debug', 'unknown'];
export const ERROR = 1;
export const WARN = 2;
export const INFO = 3;
export const DEBUG = 4;
export const UNKNOWN = 5;

/** The levels as people read them. */
export const LEVEL_TITLES = [...LEVELS.slice(0, UNKNOWN), 'no level'];

/** Values of `detected_level` by rank. The last rank has all other values. */
export const DETECTED_LEVELS = [['fatal', 'critical'], ['error'], ['warn'], ['info'], ['debug', 'trace']];

const RANKS = new Map(DETECTED_LEVELS.flatMap((names, rank) => names.map((name) => [name, rank])));

/** @param {string} level */
export const rankOf = (level) => RANKS.get(level) ?? UNKNOWN;

/**
 * The word in the level column. A line without a level has none.
 * @param {string} level
 */
export function levelWord(level) {
  if (level === 'critical') return 'CRIT';
  return RANKS.has(level) ? level.toUpperCase() : '';
}
