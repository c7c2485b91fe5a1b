// The one error class, and the rules that tell which errors may pass.

/** Codes for answers in plain text, which have none of their own. */
const STATUS_CODES = new Map([
  [400, 'bad_request'],
  [401, 'unauthorized'],
  [403, 'forbidden'],
  [404, 'not_found'],
  [410, 'session_ended'],
  [413, 'too_large'],
  [422, 'bad_request'],
  [429, 'rate_limited'],
  [502, 'unavailable'],
  [503, 'unavailable'],
  [504, 'timeout'],
]);
const TRANSIENT_CODES = ['network', 'timeout', 'token_unavailable'];
/** A proxy may answer with a whole page. */
const MAX_MESSAGE_LENGTH = 2000;

export class TailwaterError extends Error {
  /** @type {number | undefined} */
  refusedLines;
  /** @type {import('../index.js').Line[] | undefined} */
  lines;

  /**
   * @param {string} message
   * @param {{ code: string, status?: number, retryAfterMs?: number, cause?: unknown }} details
   */
  constructor(message, { code, status, retryAfterMs, cause }) {
    super(message, cause === undefined ? undefined : { cause });
    this.name = 'TailwaterError';
    this.code = code;
    this.status = status;
    this.retryAfterMs = retryAfterMs;
  }
}

/** @param {string} message */
export const badRequest = (message) => new TailwaterError(message, { code: 'bad_request' });

/** @param {string} message */
export const badResponse = (message) => new TailwaterError(message, { code: 'bad_response' });

export const aborted = () => new TailwaterError('the request was aborted', { code: 'aborted' });

/**
 * @param {unknown} error
 * @param {number} status
 */
export const hasStatus = (error, status) => error instanceof TailwaterError && error.status === status;

/**
 * Returns true if a later attempt may succeed.
 * @param {TailwaterError} error
 */
export function isTransient({ status, code }) {
  return status === undefined ? TRANSIENT_CODES.includes(code) : status === 408 || status === 429 || status >= 500;
}

/**
 * Removes a token from a text that others wrote. A proxy may quote the request.
 * @param {string} text
 * @param {string} [token]
 */
export function withoutToken(text, token) {
  return token ? text.replaceAll(token, '[token]').replaceAll(encodeURIComponent(token), '[token]') : text;
}

/**
 * The error for a failed connection. It keeps only the text of the cause, which may hold headers.
 * @param {unknown} cause
 * @param {string} [token]
 */
export function networkError(cause, token) {
  const inner = /** @type {{ message?: string, code?: string } | undefined} */ (Object(cause).cause ?? cause);
  const text = withoutToken(String(inner?.message || inner?.code || inner), token);
  return new TailwaterError(`the connection failed: ${text}`, { code: 'network' });
}

/**
 * The error for an answer that is no success.
 * @param {number} status
 * @param {string} body JSON with `error` and `code`, or plain text
 * @param {{ get(name: string): string | null }} [headers]
 * @param {string} [token]
 */
export function refusal(status, body, headers, token) {
  const json = parseJson(body);
  const text = typeof json?.error === 'string' ? json.error : body.trim();
  const message = withoutToken(text, token).slice(0, MAX_MESSAGE_LENGTH) || `the server answered ${status}`;
  const code = typeof json?.code === 'string' ? json.code : (STATUS_CODES.get(status) ?? 'http_error');
  const error = new TailwaterError(message, {
    code,
    status,
    retryAfterMs: parseRetryAfter(headers?.get('retry-after')),
  });
  const refused = headers?.get('x-tailwater-refused-lines');
  if (refused) error.refusedLines = Number(refused);
  return error;
}

/**
 * @param {string} text
 * @returns {any} undefined if the text is no JSON
 */
export function parseJson(text) {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** @param {string | null | undefined} header seconds or a date */
function parseRetryAfter(header) {
  if (!header) return undefined;
  const ms = /^\d+$/.test(header) ? Number(header) * 1000 : Date.parse(header) - Date.now();
  return Number.isNaN(ms) ? undefined : Math.max(ms, 0);
}
