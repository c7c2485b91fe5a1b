// A reverse proxy with faults. Like nginx, it strips a prefix and rewrites `Host`.

import { once } from 'node:events';
import { createServer, request } from 'node:http';
import { connect } from 'node:net';

/** @import { IncomingMessage, ServerResponse } from 'node:http' */
/** @import { Duplex } from 'node:stream' */
/** @import { Server } from './server.js' */

const PREFIX = '/a/b';
/** The answer of a cluster in which a member does not know a stage. */
const PARTIAL_ANSWER = {
  warnings: ['the answer is partial: ingester a is unavailable: the query is refused: no such stage'],
  data: { resultType: 'streams', result: [] },
};

export class ReverseProxy {
  url = '';
  /** @type {'none' | 'no-upgrade' | 'signed-out' | 'down' | 'no-detect' | 'old-member'} */
  fault = 'none';
  /** Bytes per second of each WebSocket. */
  bandwidth = Infinity;
  /** Added to requests, but not to upgrades. */
  token = '';
  /** Queries wait for this. */
  #released = Promise.resolve();
  /**
   * WebSockets that have received data.
   * @type {Set<Duplex>}
   */
  sockets = new Set();
  #listener = createServer((incoming, outgoing) => this.#forward(incoming, outgoing)).on(
    'upgrade',
    (incoming, socket) => this.#upgrade(incoming, socket),
  );

  /** @param {Server} server */
  constructor(server) {
    this.server = server;
  }

  async start() {
    await once(this.#listener.listen(0, '127.0.0.1'), 'listening');
    this.url = `http://127.0.0.1:${/** @type {import('node:net').AddressInfo} */ (this.#listener.address()).port}${PREFIX}`;
    return this;
  }

  close() {
    this.cut();
    this.#listener.close().closeAllConnections();
  }

  /** Holds range queries back until the result is called. */
  holdQueries() {
    let release = () => {};
    this.#released = new Promise((resolve) => {
      release = resolve;
    });
    return release;
  }

  /** Breaks all WebSockets, wherever they are in a frame. */
  cut() {
    for (const socket of this.sockets) socket.destroy();
    this.sockets.clear();
  }

  /**
   * Sends a frame of more than 125 bytes on idle WebSockets, as if the server had.
   * @param {object} frame
   */
  inject(frame) {
    const body = Buffer.from(JSON.stringify(frame).padEnd(126));
    for (const socket of this.sockets)
      socket.write(Buffer.concat([Buffer.of(0x81, 126, body.length >> 8, body.length), body]));
  }

  /**
   * @param {IncomingMessage} incoming
   * @param {ServerResponse} outgoing
   */
  async #forward(incoming, outgoing) {
    const { url = '', method, headers } = incoming;
    if (url.includes('/query_range')) await this.#released;
    if (this.fault === 'down') return void outgoing.writeHead(502).end();
    if (this.fault === 'signed-out') return void outgoing.writeHead(401).end('Sign in first');
    const detects = /%7C\+detect\b/.test(url);
    if (detects && this.fault === 'no-detect') return void outgoing.writeHead(400).end('parse error');
    if (detects && this.fault === 'old-member') return void outgoing.end(JSON.stringify(PARTIAL_ANSWER));
    if (!url.startsWith(`${PREFIX}/`)) return void outgoing.writeHead(404).end();
    const target = new URL(this.server.url + url.slice(PREFIX.length));
    const sent = { ...headers, host: target.host, ...(this.token && { authorization: `Bearer ${this.token}` }) };
    const forwarded = request(target, { method, headers: sent }, (response) => {
      response.pipe(outgoing.writeHead(response.statusCode ?? 502, response.headers));
    });
    incoming.pipe(forwarded.on('error', () => outgoing.destroy()));
  }

  /**
   * @param {IncomingMessage} incoming
   * @param {Duplex} socket
   */
  #upgrade({ url = '', headers }, socket) {
    socket.on('error', () => socket.destroy());
    if (this.fault === 'down' || this.fault === 'signed-out') return void socket.destroy();
    const { host, port } = new URL(this.server.url);
    const sent = { ...headers, host, ...(this.fault === 'no-upgrade' && { upgrade: '', connection: 'close' }) };
    const upstream = connect(Number(port), '127.0.0.1');
    upstream.write(
      `GET ${url.slice(PREFIX.length)} HTTP/1.1\r\n${Object.entries(sent)
        .map((pair) => `${pair.join(': ')}\r\n`)
        .join('')}\r\n`,
    );
    upstream.on('error', () => socket.destroy()).on('end', () => socket.end(() => socket.destroy()));
    upstream.on('data', (data) => {
      if (!socket.destroyed && (data.includes('"streams"') || url.includes('/stream/ws/'))) this.sockets.add(socket);
      socket.write(data);
      if (this.bandwidth === Infinity) return;
      upstream.pause();
      setTimeout(() => upstream.resume(), (data.length / this.bandwidth) * 1000);
    });
    socket.pipe(upstream);
    socket.on('close', () => {
      this.sockets.delete(socket);
      upstream.destroy();
    });
  }
}
