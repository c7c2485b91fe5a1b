// The ids of requests and traces in a line. The rules are those of pkg/meaning, whose cases.json
// they pass.

import { MAX_PARSED_LENGTH, stripColours } from './fields.js';
import { plainName } from './names.js';

/** @import { Line } from './line.js' */

/** In the order of their precedence. */
const NAMES = [
  ...'requestid reqid rid correlationid traceid'.split(' '),
  ...'xrequestid xcorrelationid httpxrequestid awsrequestid oteltraceid'.split(' '),
];
const TRACE_RANK = NAMES.indexOf('traceid');
const MAX_HEADER_LENGTH = 128;
const MAX_MATCHES = 32;

const UUID = String.raw`[\da-fA-F]{8}(?:-[\da-fA-F]{4}){3}-[\da-fA-F]{12}`;
const TRACE = String.raw`[\da-fA-F]{32}`;
const NAMED =
  /(?<![\w-])([\w-]{1,18}(?:\.|": ?\{")?id|(?<=")@tr)(?:(\\?["']\s*:|=(?! ))| [=:]|[: ])[ \\[]{0,3}["']?[ \\[]{0,2}(?=([\w.-]{6,130}))/gi;
const IN_PATH = new RegExp(String.raw`/traces/(${TRACE})(?![\w-])`, 'g');
const TRACEPARENT = new RegExp(String.raw`00-(${TRACE})-[\da-f]{16}-[\da-f]{2}`, 'g');
/** A number is a process if a time follows, and may be the time itself. */
const NUMBER = String.raw`(?![1-3]\d{9}(?:\d{3})*\]|\d+\].{0,40}\d:\d\d:\d\d)\d+`;
/** Tracers put their ids beside others: `[shop,TRACE,SPAN]`. Dates and threads are no ids. */
const IN_BRACKETS = new RegExp(
  String.raw`\[(?:(req-[\w.-]+)|(?:[^\]]{0,95}?[, -])??(${TRACE})[\], -]|(${UUID})(?![\w-])|(?<=^\[)(${NUMBER}|(?=[^\]]*[A-Za-z])[\w.-]+)\])`,
  'g',
);
/** An id after a plain word belongs to the message. */
const IN_COLUMN = new RegExp(String.raw`(?<!(?:^|[ \t|])[A-Z]?[a-z]+)[ \t|](${UUID}|req-[\w.-]+)(?=[ \t|])`, 'g');
const IN_ACCESS_LOG = new RegExp(String.raw`^[^"\n]*"[^"\n]* HTTP/[\d.]+(?=").*?[ "](${TRACE}|${UUID})(?![^\s"])`, 'g');
const ANY_UUID = new RegExp(`(${UUID})`, 'g');

/**
 * Tracers write zeros where there is no trace.
 * @param {string} text
 */
const isId = (text) => /^[\w.-]{6,128}$/.test(text) && /\d/.test(text) && /[^0]/.test(text);

/**
 * The ids that a line has, the most reliable first.
 * @param {Line} line
 */
export function idsOf(line) {
  const text = stripColours(line.text.slice(0, MAX_PARSED_LENGTH));
  /** @type {[rank: number, id: string][]} */
  const found = [];
  for (const [name, value] of Object.entries({ ...line.stream.labels, ...line.metadata })) {
    const rank = NAMES.indexOf(plainName(name));
    if (rank >= 0) found.push([name === 'correlation_id' ? -Infinity : rank - NAMES.length, value]);
  }
  for (const [, name, isField, word] of text.matchAll(NAMED)) {
    const rank = name === '@tr' ? TRACE_RANK : NAMES.indexOf(plainName(name));
    // A full stop ends the sentence.
    if (rank >= 0) found.push([isField ? rank : NAMES.length + 1 + rank, word.replace(/\.$/, '')]);
  }
  /**
   * @param {RegExp} pattern
   * @param {number} rank
   */
  const collect = (pattern, rank, maxOffset = Infinity) => {
    let count = 0;
    for (const match of text.slice(0, 2 * maxOffset).matchAll(pattern)) {
      if (match.index >= maxOffset || count++ === MAX_MATCHES) break;
      found.push([rank, match.slice(1).join('')]);
    }
  };
  const unnamed = 2 * NAMES.length + 1;
  collect(IN_PATH, TRACE_RANK);
  collect(TRACEPARENT, NAMES.length);
  collect(IN_BRACKETS, unnamed, MAX_HEADER_LENGTH);
  collect(IN_COLUMN, unnamed, MAX_HEADER_LENGTH);
  collect(IN_ACCESS_LOG, unnamed, 16 * MAX_HEADER_LENGTH);
  collect(ANY_UUID, unnamed);
  return [...new Set(found.sort((a, b) => a[0] - b[0]).map(([, id]) => id))].filter(isId);
}
