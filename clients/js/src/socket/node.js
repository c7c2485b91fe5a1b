// A WebSocket client over `node:http`. It can pause, and it shows pings and refusals.

import { createHash, randomBytes } from 'node:crypto';
import http from 'node:http';
import https from 'node:https';
import { aborted, badResponse, networkError, refusal } from '../errors.js';
import { onAbort } from '../time.js';
import { CLOSE, encodeFrame, FrameReader, PING, PONG, TEXT } from './frames.js';

/** @import { Socket as TcpSocket } from 'node:net' */
/** @import { Closure, SocketListener } from './socket.js' */

const ACCEPT_SUFFIX = '258EAFA5-E914-47DA-95CA-C5AB0DC85B11';
const MAX_REFUSAL_LENGTH = 1 << 16;
const CLOSE_TIMEOUT_MS = 1000;
/** Pings that are read so soon after a pause may be old. */
const BACKLOG_MS = 2000;

/**
 * @param {{ url: string, headers: Record<string, string>, token?: string }} target
 * @param {SocketListener} listener
 * @param {AbortSignal} signal
 * @returns {Promise<Closure>}
 */
export function runNodeSocket({ url, headers, token }, listener, signal) {
  return new Promise((resolve, reject) => {
    if (signal.aborted) throw aborted();
    const key = randomBytes(16).toString('base64');
    const upgrade = {
      connection: 'Upgrade',
      upgrade: 'websocket',
      'sec-websocket-version': '13',
      'sec-websocket-key': key,
    };
    const request = (url.startsWith('https') ? https : http).get(url, { headers: { ...headers, ...upgrade } });
    /** @param {Error} error */
    const fail = (error) => {
      forget();
      request.destroy();
      reject(error);
    };
    const forget = onAbort(signal, () => fail(aborted()));
    request.on('error', (error) => fail(networkError(error, token)));
    request.on('response', (response) => {
      let body = '';
      const get = (/** @type {string} */ name) => String(response.headers[name] ?? '');
      response.setEncoding('utf8').on('data', (text) => {
        body += text;
        if (body.length > MAX_REFUSAL_LENGTH) response.destroy();
      });
      response.on('close', () => fail(refusal(response.statusCode ?? 0, body, { get }, token)));
    });
    request.on('upgrade', (response, socket, head) => {
      forget();
      if (
        response.headers['sec-websocket-accept'] ===
        createHash('sha1')
          .update(key + ACCEPT_SUFFIX)
          .digest('base64')
      ) {
        if (head.length) socket.unshift(head);
        resolve(converse(socket, listener, signal));
      } else {
        socket.destroy();
        reject(badResponse('the answer is no WebSocket handshake'));
      }
    });
  });
}

/**
 * @param {TcpSocket} socket
 * @param {SocketListener} listener
 * @param {AbortSignal} signal
 * @returns {Promise<Closure>}
 */
function converse(socket, listener, signal) {
  return new Promise((resolve) => {
    const reader = new FrameReader();
    let isOver = false;
    let pausedAt = -Infinity;

    /** @param {Closure} closure */
    function finish(closure) {
      if (isOver) return;
      isOver = true;
      forget();
      if (socket.writable) socket.end(encodeFrame(CLOSE, Buffer.from([1000 >> 8, 1000 & 0xff])));
      socket.resume().unref();
      setTimeout(() => socket.destroy(), CLOSE_TIMEOUT_MS).unref();
      resolve(closure);
    }

    /** @param {{ opcode: number, payload: Buffer }} frame */
    function handle({ opcode, payload }) {
      if (opcode === TEXT) listener.onText(payload.toString());
      else if (opcode === CLOSE) {
        finish({ code: payload.length < 2 ? 1005 : payload.readUInt16BE(0), reason: payload.toString('utf8', 2) });
      } else if (opcode === PING && performance.now() - pausedAt > BACKLOG_MS) {
        // A pong to a server that has closed meanwhile causes a reset, and unread lines are lost.
        socket.write(encodeFrame(PONG, payload));
      }
    }

    const forget = onAbort(signal, () => finish({ code: 1000, reason: '' }));
    socket.setTimeout(0).setNoDelay(true);
    socket.on('error', (error) => finish({ code: 1006, reason: error.message }));
    socket.on('close', () => finish({ code: 1006, reason: '' }));
    socket.on('end', () => finish({ code: 1006, reason: '' }));
    socket.on('data', (chunk) => {
      if (isOver) return;
      listener.onActivity();
      try {
        for (const frame of reader.read(chunk)) if (!isOver) handle(frame);
      } catch (error) {
        finish({ code: 1002, reason: Object(error).message });
      }
    });
    listener.onOpen({
      send: (text) => socket.write(encodeFrame(TEXT, Buffer.from(text))),
      setPaused(paused) {
        pausedAt = performance.now();
        if (paused) socket.pause();
        else socket.resume();
      },
      seesPings: true,
    });
  });
}
