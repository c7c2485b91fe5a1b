// A browser that does not record the traffic of its pages, for measurements.
//
// Playwright switches the network panel of DevTools on, and has no option against that. The
// renderer then keeps the body of each response, and sends a copy of each WebSocket frame to the
// test. Both would count as memory and CPU time of the page, although no user's browser does them.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { chromium } from 'playwright-core';
import { launch } from './browser.js';

/** @import { TestContext } from 'node:test' */
/** @import { Browser, ConnectOverCDPTransport } from 'playwright-core' */

/**
 * A connection to the DevTools protocol on which requests to record the network have no effect.
 * @implements {ConnectOverCDPTransport}
 */
class Transport {
  /** @type {ConnectOverCDPTransport['onmessage']} */
  onmessage;
  /** @type {ConnectOverCDPTransport['onclose']} */
  onclose;
  #socket;

  /** @param {WebSocket} socket */
  constructor(socket) {
    this.#socket = socket;
    socket.addEventListener('message', ({ data }) => this.onmessage?.(JSON.parse(data)));
    socket.addEventListener('close', () => this.onclose?.());
  }

  /** @param {{ method?: string }} message */
  send(message) {
    const isRecording = message.method === 'Network.enable';
    this.#socket.send(JSON.stringify(isRecording ? { ...message, method: 'Network.disable', params: {} } : message));
  }

  close() {
    this.#socket.close();
  }
}

/**
 * Chromium writes the port that it has chosen into its profile, which Playwright has chosen.
 * @param {Browser} browser
 */
async function findEndpoint(browser) {
  const session = await browser.newBrowserCDPSession();
  const { commandLine } = await session.send('SystemInfo.getInfo');
  const profile = /--user-data-dir=(.+?)(?: --|$)/.exec(commandLine)?.[1];
  assert(profile, `The command line names no profile: ${commandLine}`);
  const [port, path] = readFileSync(join(profile, 'DevToolsActivePort'), 'utf8').split('\n');
  return `ws://127.0.0.1:${port}${path}`;
}

/**
 * @param {string} url
 * @returns {Promise<WebSocket>}
 */
function openSocket(url) {
  return new Promise((resolve, reject) => {
    const socket = new WebSocket(url);
    socket.addEventListener('open', () => resolve(socket));
    socket.addEventListener('error', () => reject(new Error(`Chromium accepts no connection at ${url}`)));
  });
}

/**
 * Launches a browser for one test, whose pages have no events of requests and WebSockets.
 * @param {TestContext} test
 */
export async function launchUnrecorded(test) {
  // The first connection owns the process, and ignores the pages of the second.
  const owner = await launch(['--remote-debugging-port=0']);
  test.after(() => owner.close());
  const socket = await openSocket(await findEndpoint(owner));
  return chromium.connectOverCDP(new Transport(socket));
}
