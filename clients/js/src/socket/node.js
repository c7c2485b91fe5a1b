// A socket over the package `ws`. It can pause, and it shows pings and refusals.

import http from 'node:http';
import https from 'node:https';
import { WebSocket } from 'ws';
import { aborted, badResponse, networkError, refusal } from '../errors.js';
import { onAbort } from '../time.js';

/** @import { IncomingMessage } from 'node:http' */
/** @import { Socket as TcpSocket } from 'node:net' */
/** @import { Closure, SocketListener } from './socket.js' */

const MAX_REFUSAL_LENGTH = 1 << 16;
/** Pings that are read so soon after a pause may be old. */
const BACKLOG_MS = 2000;

const OPTIONS = {
  // Only fresh pings are answered.
  autoPong: false,
  closeTimeout: 1000,
  maxPayload: 256 << 20,
  perMessageDeflate: false,
  // An invalid byte becomes U+FFFD. A refused message would come again after each reconnection.
  skipUTF8Validation: true,
};

/**
 * @param {{ url: string, headers: Record<string, string>, token?: string }} target
 * @param {SocketListener} listener
 * @param {AbortSignal} signal
 * @returns {Promise<Closure>}
 */
export function runNodeSocket({ url, headers, token }, listener, signal) {
  return new Promise((resolve, reject) => {
    if (signal.aborted) throw aborted();

    // Without an agent, `ws` would ignore the proxy and the certificates of the global one.
    const agent = url.startsWith('https') ? https.globalAgent : http.globalAgent;
    const socket = new WebSocket(url, { ...OPTIONS, agent, headers });
    let isUpgraded = false;

    /** @param {Error} error */
    function fail(error) {
      forget();
      socket.terminate();
      reject(error);
    }

    /** @param {Error} error */
    function onHandshakeError(error) {
      fail(isUpgraded ? badResponse('the answer is no WebSocket handshake') : networkError(error, token));
    }

    const forget = onAbort(signal, () => fail(aborted()));
    socket.on('error', onHandshakeError);
    socket.on('unexpected-response', (_, response) => readRefusal(response, token).then(fail));
    socket.on('upgrade', (response) => {
      isUpgraded = true;
      socket.on('open', () => {
        forget();
        socket.off('error', onHandshakeError);
        resolve(converse(socket, response.socket, listener, signal));
      });
    });
  });
}

/**
 * @param {IncomingMessage} response
 * @param {string | undefined} token
 * @returns {Promise<Error>}
 */
function readRefusal(response, token) {
  return new Promise((resolve) => {
    const headers = { get: (/** @type {string} */ name) => String(response.headers[name] ?? '') };
    let body = '';

    response.setEncoding('utf8').on('data', (text) => {
      body += text;
      if (body.length > MAX_REFUSAL_LENGTH) response.destroy();
    });
    response.on('close', () => resolve(refusal(response.statusCode ?? 0, body, headers, token)));
  });
}

/**
 * @param {WebSocket} socket
 * @param {TcpSocket} link shows what `ws` hides: parts of long messages, and errors of the network
 * @param {SocketListener} listener
 * @param {AbortSignal} signal
 * @returns {Promise<Closure>}
 */
function converse(socket, link, listener, signal) {
  return new Promise((resolve) => {
    let isOver = false;
    let pausedAt = -Infinity;
    let linkError = '';

    /** @param {Closure} closure */
    function finish(closure) {
      if (isOver) return;
      isOver = true;
      forget();

      socket.close(1000);
      // The server's answer to the close frame may wait behind unread lines.
      socket.resume();
      resolve(closure);
    }

    const forget = onAbort(signal, () => finish({ code: 1000, reason: '' }));
    link.on('data', () => {
      if (!isOver) listener.onActivity();
    });
    link.on('error', (error) => {
      linkError = error.message;
    });

    socket.on('message', (data, isBinary) => {
      if (!isOver && !isBinary) listener.onText(data.toString());
    });
    socket.on('ping', (data) => {
      // A pong to a server that has closed meanwhile causes a reset, and unread lines are lost.
      if (performance.now() - pausedAt > BACKLOG_MS) socket.pong(data);
    });
    socket.on('error', (error) => finish({ code: 1002, reason: error.message }));
    socket.on('close', (code, reason) => finish({ code, reason: code === 1006 ? linkError : reason.toString() }));

    listener.onOpen({
      send: (text) => socket.send(text),
      setPaused(paused) {
        pausedAt = performance.now();
        if (paused) socket.pause();
        else socket.resume();
      },
      seesPings: true,
    });
  });
}
