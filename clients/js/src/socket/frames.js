// WebSocket frames (RFC 6455) as a client writes and reads them. For Node only.

import { randomFillSync } from 'node:crypto';

export const [CONTINUATION, TEXT, CLOSE, PING, PONG] = [0, 1, 8, 9, 10];
const MAX_MESSAGE_BYTES = 256 << 20;

/**
 * @param {number} opcode
 * @param {Buffer} payload
 */
export function encodeFrame(opcode, payload) {
  const { length } = payload;
  const lengthBytes = length < 126 ? 0 : length < 65_536 ? 2 : 8;
  const start = 2 + lengthBytes + 4;
  const frame = Buffer.alloc(start + length);
  frame[0] = 0x80 | opcode;
  frame[1] = 0x80 | (lengthBytes === 0 ? length : lengthBytes === 2 ? 126 : 127);
  if (lengthBytes === 2) frame.writeUInt16BE(length, 2);
  if (lengthBytes === 8) frame.writeBigUInt64BE(BigInt(length), 2);
  const mask = randomFillSync(frame.subarray(start - 4, start));
  for (let index = 0; index < length; index++) frame[start + index] = payload[index] ^ mask[index % 4];
  return frame;
}

/** Turns bytes into control frames and whole messages. */
export class FrameReader {
  /** @type {Buffer[]} */
  #chunks = [];
  #buffered = 0;
  /** Chunks are joined only once this many bytes are there, so a long frame is copied once. */
  #needed = 2;
  /** @type {{ opcode: number, parts: Buffer[], bytes: number } | undefined} */
  #message;

  /**
   * @param {Buffer} chunk
   * @returns {Generator<{ opcode: number, payload: Buffer }>}
   * @throws if the peer violates the protocol
   */
  *read(chunk) {
    this.#chunks.push(chunk);
    this.#buffered += chunk.length;
    while (this.#buffered >= this.#needed) {
      if (this.#chunks.length > 1) this.#chunks = [Buffer.concat(this.#chunks)];
      const [bytes] = this.#chunks;
      const { start, end } = measure(bytes);
      if (end + (this.#message?.bytes ?? 0) > MAX_MESSAGE_BYTES) throw new Error('a message is too long');
      this.#needed = end;
      if (bytes.length < end) return;
      this.#chunks = bytes.length > end ? [bytes.subarray(end)] : [];
      this.#buffered -= end;
      this.#needed = 2;
      const whole = this.#assemble(bytes[0] & 0x0f, bytes[0] >= 0x80, bytes.subarray(start, end));
      if (whole) yield whole;
    }
  }

  /**
   * @param {number} opcode
   * @param {boolean} isLast
   * @param {Buffer} payload
   */
  #assemble(opcode, isLast, payload) {
    if (opcode >= CLOSE) return { opcode, payload };
    if ((opcode === CONTINUATION) !== Boolean(this.#message)) throw new Error('fragments are out of order');
    if (isLast && !this.#message) return { opcode, payload };
    const message = this.#message ?? { opcode, parts: [], bytes: 0 };
    message.parts.push(payload);
    message.bytes += payload.length;
    this.#message = isLast ? undefined : message;
    return isLast ? { opcode: message.opcode, payload: Buffer.concat(message.parts) } : undefined;
  }
}

/**
 * Where the payload of the first frame lies. For an incomplete header, `end` is the header's end.
 * @param {Buffer} bytes at least two
 */
function measure(bytes) {
  if (bytes[0] & 0x70 || bytes[1] & 0x80) throw new Error('a frame has a mask or reserved bits');
  const short = bytes[1];
  const start = short < 126 ? 2 : short === 126 ? 4 : 10;
  if (bytes.length < start) return { start, end: start };
  const length = short < 126 ? short : short === 126 ? bytes.readUInt16BE(2) : Number(bytes.readBigUInt64BE(2));
  return { start, end: start + length };
}
