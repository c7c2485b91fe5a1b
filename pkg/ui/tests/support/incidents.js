// The lines of a shop with one planted incident, among IDs, times and fields that tell nothing.

import { seeded } from './random.js';
import { nanos } from './server.js';

/** @import { Server, Value } from './server.js' */

/** @typedef {'version' | 'pod' | 'message' | 'route' | 'url' | 'none'} Cause */

const ROUTES = ['/cart', '/orders', '/search', '/checkout', '/offers'];
const COUNTRIES = ['de', 'fr', 'us', 'jp'];
const LINE_INTERVAL = 400;

/**
 * One request. During the incident, the cause changes some of them.
 * @param {(end: number) => number} random
 * @param {number} ms
 * @param {Cause} cause
 */
function request(random, ms, cause) {
  const app = random(2) ? 'checkout' : 'api';
  const isDeployed = cause === 'version' && app === 'checkout';
  const pod = cause === 'pod' && random(2) ? 'checkout-9' : `${app}-${random(3)}`;
  const route = ROUTES[random(ROUTES.length)];
  const fails = !random(isDeployed || pod === 'checkout-9' ? 2 : 50);
  const waits = cause === 'message' && !random(4);
  const served = fails ? `payment ${random(9000)} refused` : `order ${random(9000)} paid`;
  const text = JSON.stringify({
    time: new Date(ms).toISOString(),
    level: fails ? 'error' : 'info',
    msg: waits ? `card pool is full, ${random(40)} waiting` : served,
    version: isDeployed ? '4.19.0' : '4.18.2',
    route,
    duration_ms: 20 + random(200) + (cause === 'route' && route === '/checkout' ? 2000 : 0),
    country: COUNTRIES[random(COUNTRIES.length)],
    trace_id: [0, 1, 2, 3].map(() => (2 ** 28 + random(2 ** 30)).toString(16)).join(''),
  });
  return { labels: { app: pod.split('-')[0], pod }, text };
}

/**
 * @param {(end: number) => number} random
 * @param {Cause} cause
 */
function accessLine(random, cause) {
  const path = ROUTES[random(ROUTES.length)];
  const status = cause === 'url' && path === '/offers' ? 502 : 200;
  const client = `10.0.${random(250)}.${random(250)}`;
  const text = `${client} - - [01/Mar/2026:10:00:00 +0000] "GET ${path} HTTP/1.1" ${status} ${random(9000)} "-" "curl"`;
  return { labels: { app: 'web' }, text };
}

/**
 * Pushes the lines of a range, and returns them.
 * @param {Server} server
 * @param {Cause} cause
 * @param {{ from: number, to: number }} range
 * @param {{ from: number, to: number }} incident
 * @param {string} tenant
 */
export async function pushIncident(server, cause, range, incident, tenant = cause) {
  const random = seeded(11);
  /** @type {Map<string, Value[]>} */
  const streams = new Map();
  const lines = [];
  for (let ms = range.from + 7; ms < range.to; ms += LINE_INTERVAL) {
    const isDuring = ms >= incident.from && ms < incident.to;
    const acting = isDuring ? cause : 'none';
    const { labels, text } = cause === 'url' ? accessLine(random, acting) : request(random, ms, acting);
    const values = streams.get(JSON.stringify(labels)) ?? [];
    streams.set(JSON.stringify(labels), values);
    values.push([nanos(ms), text]);
    lines.push({ ms, text, isDuring });
  }
  for (const [labels, values] of streams) await server.push(JSON.parse(labels), values, tenant);
  return lines;
}
