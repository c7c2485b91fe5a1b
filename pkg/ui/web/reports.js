// Entry of the viewer's parts that load on demand: summaries, and the help with an empty result.

import { explainNoMatch } from './viewer/no-match.js';
import { openLogql, openProxyHelp } from './viewer/query-dialogs.js';
import { openChartTable, openCountBy, openReader } from './viewer/reports.js';
import { openSearched } from './viewer/searched.js';

export const reports = {
  explainNoMatch,
  openChartTable,
  openCountBy,
  openLogql,
  openProxyHelp,
  openReader,
  openSearched,
};
