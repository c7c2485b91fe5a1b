// Cells of CSV files.

const FORMULA = /^([\t\r]|[\s\p{Cc}]*[=+\-@＝＋－＠])/u;
const NEEDS_QUOTES = /^[\s\p{Cc}]|[,;\t"\n\r]/u;

/**
 * Spreadsheets run a cell that begins like a formula. An apostrophe makes it text.
 * The commands write the same cells; both pass pkg/text/csv-cells.json.
 * @param {string} value
 */
export function csvCell(value) {
  const text = FORMULA.test(value) ? `'${value}` : value;
  return NEEDS_QUOTES.test(value) ? `"${text.replaceAll('"', '""')}"` : text;
}
