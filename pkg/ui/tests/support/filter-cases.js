// The cases of the filter language. They are JSON, so that any implementation can be held to them.

import { readFileSync } from 'node:fs';

/** @type {{ schema: import('../../web/common/logql.js').Schema, cases: { input: string, accessLog?: boolean, logql: string }[] }} */
export const FILTER_CASES = JSON.parse(readFileSync(new URL('../filter-cases.json', import.meta.url), 'utf8'));
