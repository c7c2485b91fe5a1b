// Finding names and values that contain a text, or that it misspells.

/** Longer texts are compared only as they are. */
const MAX_COMPARED_LENGTH = 80;

/**
 * The number of letters to add, drop, replace or swap.
 * @param {string} a
 * @param {string} b
 */
function distance(a, b) {
  const rows = [Array.from({ length: b.length + 1 }, (_, j) => j)];
  for (let i = 1; i <= a.length; i++) {
    const row = [i];
    for (let j = 1; j <= b.length; j++) {
      const isSwap = i > 1 && j > 1 && a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1];
      const replaced = rows[i - 1][j - 1] + Number(a[i - 1] !== b[j - 1]);
      row.push(Math.min(rows[i - 1][j] + 1, row[j - 1] + 1, replaced, isSwap ? rows[i - 2][j - 2] + 1 : Infinity));
    }
    rows.push(row);
  }
  return rows[a.length][b.length];
}

/**
 * The candidates that a text may misspell, nearest first. Another number is no misspelling.
 * @param {string} text
 * @param {Iterable<string>} candidates
 */
export function nearest(text, candidates) {
  const lower = text.toLowerCase();
  const isExact = text.length < 3 || text.length > MAX_COMPARED_LENGTH || !/\p{L}/u.test(text);
  const allowed = isExact ? 0 : Math.min(3, Math.ceil((text.length - 1) / 4));
  return [...new Set(candidates)]
    .filter((candidate) => candidate !== text && Math.abs(candidate.length - text.length) <= allowed)
    .map((candidate) => {
      const other = candidate.toLowerCase();
      return { candidate, slips: isExact ? Number(other !== lower) : distance(lower, other) };
    })
    .filter(({ slips }) => slips <= allowed)
    .sort((a, b) => a.slips - b.slips)
    .map(({ candidate }) => candidate);
}

/**
 * The items that contain a text in any case: first the equal one, then those that begin with it,
 * then those with a word that does. Otherwise their order stays.
 * @template T
 * @param {string} text
 * @param {T[]} items
 * @param {(item: T) => string} textOf
 */
export function containing(text, items, textOf) {
  const lower = text.toLowerCase();
  const ranked = items.flatMap((item) => {
    const own = textOf(item).toLowerCase();
    const at = own.indexOf(lower);
    if (at < 0) return [];
    const beginsWord = !/[\p{L}\d]/u.test(own[at - 1] ?? '');
    return { item, rank: own === lower ? 0 : at === 0 ? 1 : beginsWord ? 2 : 3 };
  });
  return ranked.sort((a, b) => a.rank - b.rank).map(({ item }) => item);
}

/**
 * The names that a wrong one may stand for: `namspace` for `namespace`, `route` for `http_route`.
 * @param {string} name
 * @param {string[]} names
 */
export function nearNames(name, names) {
  const longer = name.length < 2 ? [] : containing(name, names, String).filter((other) => other !== name);
  return [...new Set([...nearest(name, names), ...longer])];
}
