// Cells of CSV files.

/** Without it, spreadsheets guess another encoding than UTF-8. */
export const BYTE_ORDER_MARK = '\ufeff';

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
