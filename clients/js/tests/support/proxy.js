// A TCP proxy that breaks connections on demand.

import { once } from 'node:events';
import { connect, createServer } from 'node:net';

/** @import { AddressInfo, Socket } from 'node:net' */
/** @import { TestContext } from 'node:test' */

/** @typedef {{ client: Socket, server: Socket, isSocket: boolean, isMuted: boolean }} Link */

export class CuttingProxy {
  url = '';
  /** New connections are closed at once. */
  isDown = false;
  /** The answer to the next request that matches is lost. @type {RegExp | undefined} */
  losesAnswerTo;
  /** First lines of all requests. @type {string[]} */
  requests = [];
  /** WebSockets whose upgrade was answered. */
  upgrades = 0;
  /** @type {Set<Link>} */
  #links = new Set();

  /**
   * @param {TestContext} test
   * @param {{ url: string }} target may change
   */
  static async start(test, target) {
    const proxy = new CuttingProxy();
    const listener = createServer((client) => proxy.#accept(client, Number(new URL(target.url).port)));
    await once(listener.listen(0, '127.0.0.1'), 'listening');
    proxy.url = `http://127.0.0.1:${/** @type {AddressInfo} */ (listener.address()).port}`;
    test.after(() => {
      listener.close();
      proxy.goDown();
    });
    return proxy;
  }

  /** Breaks all WebSockets. */
  cut() {
    for (const link of this.#links) if (link.isSocket) link.client.destroy();
  }

  /** The open WebSockets deliver nothing more to their clients, and stay open. */
  mute() {
    for (const link of this.#links) link.isMuted = link.isSocket;
  }

  goDown() {
    this.isDown = true;
    for (const { client } of this.#links) client.destroy();
  }

  /**
   * @param {Socket} client
   * @param {number} port
   */
  #accept(client, port) {
    if (this.isDown) return client.destroy();
    const server = connect(port, '127.0.0.1');
    const link = { client, server, isSocket: false, isMuted: false };
    let losesAnswer = false;
    this.#links.add(link);
    client.on('data', (bytes) => {
      const request = /^(GET|POST) \S+/.exec(bytes.toString('latin1', 0, 10_000))?.[0];
      if (request) this.requests.push(request);
      if (request && this.losesAnswerTo?.test(request)) [losesAnswer, this.losesAnswerTo] = [true, undefined];
      server.write(bytes);
    });
    server.on('data', (bytes) => {
      if (losesAnswer) return client.destroy();
      if (!link.isSocket && bytes.toString('latin1', 0, 12) === 'HTTP/1.1 101') {
        link.isSocket = true;
        this.upgrades++;
      }
      if (!link.isMuted && !client.write(bytes)) server.pause();
    });
    client.on('drain', () => server.resume());
    client.on('error', () => {});
    client.on('close', () => {
      this.#links.delete(link);
      server.destroy();
    });
    server.on('error', () => {});
    server.on('close', () => client.end());
  }
}
