// Log lines as the API sends them, and their identity.

/** @import { Ts } from './time.js' */

/** @typedef {Record<string, string>} Labels */
/** @typedef {{ labels: Labels, key: string }} Stream */
/** @typedef {[ts: string, text: string, labels?: { structuredMetadata?: Labels, parsed?: Labels }]} ApiValue */
/** @typedef {{ stream: Labels, values: ApiValue[] }} ApiStream */

const MAX_SHARED_STREAMS = 10_000;

/** @type {Map<string, Stream>} */
const sharedStreams = new Map();

const SLAB_BYTES = 1 << 17;
const MAX_PACKED_LENGTH = 4096;
const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', { ignoreBOM: true });
let slab = new Uint8Array(0);
let slabEnd = 0;
let slabCharacters = 0;

export class Line {
  /** @type {string | Uint8Array} */
  #text;
  #start = 0;
  #end = 0;
  #firstCharacter = 0;
  /** Orders the lines of one timestamp. The store assigns it. */
  id = 0;
  /** Number of the last tail that delivered the line, 0 if none has. */
  tail = 0;
  /** Number of the last search that tested the line, negative if it does not match. */
  match = 0;
  /** Milliseconds from the timestamp to the arrival here. Only live lines have it. */
  delay = /** @type {number | null} */ (null);
  /** Labels that the stages of a written query have made. */
  parsed = /** @type {Labels | null} */ (null);

  /**
   * @param {Ts} ts
   * @param {string} text
   * @param {Stream} stream
   * @param {string} level
   * @param {Labels | null} metadata
   */
  constructor(ts, text, stream, level, metadata) {
    this.ts = ts;
    this.#text = text;
    this.length = text.length;
    this.stream = stream;
    this.level = level;
    this.metadata = metadata;
  }

  /** The stage `context` has added the line, which is no match itself. */
  get isContext() {
    return this.metadata?.__context__ !== undefined;
  }

  get text() {
    return typeof this.#text === 'string' ? this.#text : decoder.decode(this.#text.subarray(this.#start, this.#end));
  }

  /**
   * Moves the text into a slab of bytes, which lives as long as any of its lines. The garbage
   * collector lets the heap grow to several times its live size, and slabs are outside of it.
   */
  pack() {
    if (typeof this.#text !== 'string' || this.length > MAX_PACKED_LENGTH) return;
    if (slabEnd + 3 * this.length > slab.length) [slab, slabEnd, slabCharacters] = [new Uint8Array(SLAB_BYTES), 0, 0];
    this.#start = slabEnd;
    slabEnd += encoder.encodeInto(this.#text, slab.subarray(slabEnd)).written;
    this.#end = slabEnd;
    this.#firstCharacter = slabCharacters;
    slabCharacters += this.length;
    this.#text = slab;
  }

  /**
   * The texts of many lines, with each slab decoded once. They must not be kept, since each holds
   * all of its slab.
   * @param {Line[]} lines
   */
  static textsOf(lines) {
    /** @type {Map<Uint8Array, string>} */
    const decoded = new Map();
    return lines.map((line) => {
      if (typeof line.#text === 'string') return line.#text;
      const all = decoded.get(line.#text) ?? decoder.decode(line.#text);
      decoded.set(line.#text, all);
      return all.slice(line.#firstCharacter, line.#firstCharacter + line.length);
    });
  }
}

/** @param {Labels} labels */
const keyOf = (labels) =>
  Object.keys(labels)
    .sort()
    .map((name) => `${name}\0${labels[name]}\0`)
    .join('');

/** @param {Labels} labels */
function shareStream(labels) {
  const json = JSON.stringify(labels);
  let stream = sharedStreams.get(json);
  if (!stream) {
    if (sharedStreams.size >= MAX_SHARED_STREAMS) sharedStreams.clear();
    stream = { labels, key: keyOf(labels) };
    sharedStreams.set(json, stream);
  }
  return stream;
}

/**
 * Most lines have no metadata but their level, and then need no object.
 * @param {Labels | undefined} metadata
 */
function withoutLevel(metadata) {
  /** @type {Labels | null} */
  let rest = null;
  for (const name in metadata) {
    if (name === 'detected_level') continue;
    rest ??= {};
    rest[name] = metadata[name];
  }
  return rest;
}

/**
 * @param {ApiStream[]} streams
 * @param {boolean} [keepsParsed]
 * @param {string[]} [kept] the parsed labels that are kept in any case
 */
export function decodeLines(streams, keepsParsed, kept = []) {
  /** @type {Line[]} */
  const lines = [];
  for (const { stream: labels, values } of streams) {
    const stream = shareStream(labels);
    for (const value of values) {
      const metadata = value[2]?.structuredMetadata;
      const level = metadata?.detected_level ?? labels.detected_level ?? 'unknown';
      const line = new Line(value[0].padStart(19, '0'), value[1], stream, level, withoutLevel(metadata));
      const parsed = value[2]?.parsed ?? null;
      if (keepsParsed) line.parsed = parsed;
      else if (parsed && kept.length)
        line.parsed = Object.fromEntries(Object.entries(parsed).filter(([name]) => kept.includes(name)));
      lines.push(line);
    }
  }
  return lines;
}

/**
 * @param {{ ts: Ts }} a
 * @param {{ ts: Ts }} b
 */
export const byTime = (a, b) => (a.ts > b.ts ? 1 : a.ts < b.ts ? -1 : 0);

/**
 * Characters that a line keeps in memory.
 * @param {Line} line
 */
export function sizeOf({ length, metadata, parsed }) {
  let size = length;
  for (const name in metadata) size += metadata[name].length;
  for (const name in parsed) size += parsed[name].length;
  return size;
}

/**
 * Equal for equal lines of one timestamp.
 * @param {Line} line
 */
export const identityOf = (line) => `${line.stream.key}\0${line.metadata ? keyOf(line.metadata) : ''}\0${line.text}`;

/**
 * The hash in links: FNV-1a of labels and text. Links are kept, so it must not change.
 * @param {Line} line
 */
export function hashOf(line) {
  let hash = 0x811c9dc5;
  for (const byte of encoder.encode(line.stream.key + line.text)) hash = Math.imul(hash ^ byte, 0x01000193);
  return (hash >>> 0).toString(16).padStart(8, '0');
}
