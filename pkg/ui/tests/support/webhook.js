// A receiver of alerts on loopback.

import { once } from 'node:events';
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';

/**
 * @typedef {object} Notified
 * @property {'firing' | 'resolved'} status
 * @property {Record<string, string>} labels
 * @property {Record<string, string>} annotations
 * @property {string} startsAt
 * @property {string} endsAt
 */

export class Webhook {
  url = '';
  /** @type {Notified[]} */
  #alerts = [];
  #server = createServer(async (request, response) => {
    const body = /** @type {{ alerts: Notified[] }} */ (await json(request).catch(() => ({ alerts: [] })));
    this.#alerts.push(...body.alerts);
    response.end();
  });

  async start() {
    await once(this.#server.listen(0, '127.0.0.1'), 'listening');
    const { port } = /** @type {import('node:net').AddressInfo} */ (this.#server.address());
    this.url = `http://127.0.0.1:${port}/`;
    return this;
  }

  /** @param {string} name of a rule */
  alertsOf(name) {
    return this.#alerts.filter(({ labels }) => labels.alertname === name);
  }

  close() {
    this.#server.closeAllConnections();
    this.#server.close();
  }
}
