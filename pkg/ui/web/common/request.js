// The request in a line of an access log, as the server's `| detect` finds it. Both pass
// pkg/meaning/tests/cases.json.

import { bestField } from './names.js';

/** @import { Field } from './fields.js' */

/** @typedef {{ method: string, path: string, status: string }} Request */

export const REQUEST_FIELDS = ['method', 'path', 'status'];
/** The path without its query and IDs. Only the server knows its values. */
export const ROUTE = 'detected_route';
/** The seconds that a line reports. Only the server knows its values. */
export const DURATION = 'detected_duration';

const METHOD_NAMES = 'method requestmethod httpmethod httprequestmethod reqmethod verb'.split(' ');
const PATH_NAMES = [
  ...'path uri url requestpath requesturi requesturl'.split(' '),
  ...'originalurl urlpath urloriginal httptarget httpurl httppath'.split(' '),
];
const STATUS_NAMES = [
  ...'status statuscode responsecode downstreamstatus responsestatus'.split(' '),
  ...'httpstatus httpstatuscode httpresponsestatuscode'.split(' '),
];
const MAX_METHOD_OFFSET = 400;

const METHODS = 'GET|POST|PUT|DELETE|PATCH|HEAD|OPTIONS|CONNECT|TRACE|PROPFIND|MKCOL|COPY|MOVE|PRI';
const METHOD = new RegExp(`^(${METHODS})$`);
const REQUEST_LINE = new RegExp(String.raw`^(${METHODS})(?:\s+(\S*)|$)`);
const TARGET = new RegExp(String.raw`(?<![A-Za-z\d])(${METHODS})(?:[ \t]+"?|")((?:https?:/)?/[^ "\t]*)`);
const STATUS_AFTER =
  /^(?:[ "\t]+(?:HTTP\/[^ "\t]*|-|[-=]>|-->|\||status:?|responded|returned)){0,3}[ "\t]+(?:status=)?([1-5]\d\d),?(?![^ "\t])/;
/** Proxies write the status after their timers, and routers between bars. */
const STATUS_BEFORE = /(?<!\S)(?:\||-1|[\d.+-]*\/[\d/.+-]*|[\d+-]*\.[\d+-]*) +([1-5]\d\d)(?!\S)/;
const COMMON_FORMAT = /^(.*?)" ([1-5]\d\d) [\d-]/;

/**
 * @param {Field[]} fields
 * @returns {Request | null}
 */
export function requestInFields(fields) {
  const status = bestField(fields, STATUS_NAMES, ([, value]) => /^[1-5]\d\d$/.test(value))?.[1];
  if (!status) return null;
  const method = bestField(fields, METHOD_NAMES, ([, value]) => METHOD.test(value))?.[1];
  const path = bestField(fields, PATH_NAMES, ([, value]) => value !== 'null')?.[1];
  if (method && path !== undefined) return { method, path, status };
  const written = REQUEST_LINE.exec(bestField(fields, ['request'])?.[1] ?? '');
  return written && { method: written[1], path: written[2] ?? '', status };
}

/**
 * @param {string} text without colours
 * @returns {Request | null}
 */
export function requestInText(text) {
  const [line] = text.split(/\r?\n/, 1);
  const target = TARGET.exec(line);
  if (target && target.index < MAX_METHOD_OFFSET) {
    const after = STATUS_AFTER.exec(line.slice(target.index + target[0].length));
    const status = (after ?? STATUS_BEFORE.exec(line.slice(0, target.index)))?.[1];
    return status ? { method: target[1], path: target[2], status } : null;
  }
  // A server also logs requests that it could not read.
  const start = line.slice(0, MAX_METHOD_OFFSET).indexOf('] "');
  const [, request, status] = (start >= 0 && COMMON_FORMAT.exec(line.slice(start + 3))) || [];
  if (!status) return null;
  const written = REQUEST_LINE.exec(request);
  return written ? { method: written[1], path: written[2] ?? '', status } : { method: '', path: request, status };
}

/**
 * True for a field that has only a part of the request.
 * @param {Field} field
 * @param {Request} request
 */
export const isOfRequest = (field, request) =>
  Object.values(request).includes(field[1]) &&
  bestField([field], [...METHOD_NAMES, ...PATH_NAMES, ...STATUS_NAMES]) !== undefined;
