// Levels. The server detects them, so that lines, counts and filters agree.

/** The levels of legends and filters, worst first. An index into this list is a rank. */
export const LEVELS = ['fatal', 'error', 'warn', 'info', 'debug'];
export const ERROR = 1;
export const WARN = 2;
export const INFO = 3;

/** Values of `detected_level` by rank. Every other value counts as info. */
export const DETECTED_LEVELS = [['fatal', 'critical'], ['error'], ['warn'], ['info'], ['debug', 'trace']];

const RANKS = new Map(DETECTED_LEVELS.flatMap((names, rank) => names.map((name) => [name, rank])));

/** @param {string} level */
export const rankOf = (level) => RANKS.get(level) ?? INFO;

/**
 * The word in the level column. A line without a level has none.
 * @param {string} level
 */
export function levelWord(level) {
  if (level === 'critical') return 'CRIT';
  return RANKS.has(level) ? level.toUpperCase() : '';
}
