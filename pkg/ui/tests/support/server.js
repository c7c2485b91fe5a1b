// The binary under test, and lines for it.

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';

/** @typedef {[ts: string, text: string, metadata?: Record<string, string>]} Value */

export const BINARY = resolve(
  process.env.TAILWATER_BIN ?? fileURLToPath(new URL('../../../../target/debug/tailwater', import.meta.url)),
);
/** At most this many numbered lines share a push and a millisecond. */
export const BATCH_LINES = 5000;
const NO_LIMITS = {
  ingestion_rate_mb: 1000,
  ingestion_burst_size_mb: 1000,
  per_stream_rate_limit: '1000MB',
  per_stream_rate_limit_burst: '1000MB',
  max_line_size: '2MB',
};

/**
 * @param {number} ms
 * @param {number} extra nanoseconds
 */
export const nanos = (ms, extra = 0) => String(BigInt(Math.floor(ms)) * 1_000_000n + BigInt(extra));

/**
 * A line of 220 bytes with a number. One in a hundred is an error.
 * @param {number} n
 */
export const numbered = (n) =>
  `level=${n % 100 ? 'info' : 'error'} msg="request served" n=${n} rid=${(n + 0x10000000).toString(16)} path=/`.padEnd(
    220,
    'orders/items/',
  );

/** @param {string} text */
export const numbersIn = (text) => [...text.matchAll(/\bn=(\d+)/g)].map((match) => Number(match[1]));

/**
 * Asserts that no number is missing, repeated or out of order.
 * @param {number[]} numbers
 * @param {number} first
 * @param {number} end
 */
export function assertSequence(numbers, first, end) {
  const wrong = numbers.findIndex((n, index) => n !== first + index);
  assert.equal(wrong, -1, `line ${numbers[wrong]} stands in place of ${first + wrong}`);
  assert.equal(numbers.length, end - first);
}

export class Server {
  url = '';
  /** All that the last process has logged. */
  log = '';
  #folder = mkdtempSync(join(tmpdir(), 'tailwater-ui-'));
  /** @type {import('node:child_process').ChildProcess | undefined} */
  #process;
  #args;
  #tokensFile = join(this.#folder, 'tokens.yaml');
  #pushToken = '';

  /**
   * `roles` switches access control on. `files` are written to the folder in which the server runs,
   * and may replace its `config.yaml`.
   * @param {{ demo?: boolean, limits?: object, config?: object, roles?: object, files?: Record<string, string> }} options
   */
  constructor({ demo, limits, config, roles, files = {} } = {}) {
    const auth = roles && { tokens_file: this.#tokensFile, roles };
    if (auth) this.#pushToken = this.createToken('tests', 'push', '*');
    const file = join(this.#folder, 'config.yaml');
    writeFileSync(file, JSON.stringify({ limits_config: { ...NO_LIMITS, ...limits }, auth, ...config }));
    for (const [name, text] of Object.entries(files)) this.write(name, text);
    this.#args = demo ? ['demo', '--seed', '7'] : ['serve', '--config', file, '--data-dir', join(this.#folder, 'data')];
  }

  /**
   * @param {string} name
   * @param {string} text
   */
  write(name, text) {
    writeFileSync(join(this.#folder, name), text, { mode: 0o600 });
  }

  get dataFolder() {
    return join(this.#folder, 'data');
  }

  /** @param {string} address */
  async start(address = '127.0.0.1:0') {
    const child = spawn(BINARY, [...this.#args, '--http-listen', address], {
      cwd: this.#folder,
      stdio: ['ignore', 'ignore', 'pipe'],
    });
    this.#process = child;
    const kill = () => child.kill();
    process.once('exit', kill);
    child.once('exit', () => process.off('exit', kill));
    this.log = '';
    this.url = await new Promise((found, reject) => {
      child.on('error', reject).on('exit', () => reject(new Error(this.log)));
      child.stderr.on('data', (data) => {
        this.log += data;
        const url = /(http:\S+)\/ui\//.exec(this.log)?.[1];
        if (url) found(url);
      });
    });
    while (!(await fetch(`${this.url}/ready`)).ok) await sleep(25);
    return this;
  }

  /** @param {string[]} args */
  #token(...args) {
    return execFileSync(BINARY, ['token', ...args, '--file', this.#tokensFile], { encoding: 'utf8', stdio: 'pipe' });
  }

  /**
   * @param {string} name
   * @param {string} role
   * @param {string[]} tenants
   */
  createToken(name, role, ...tenants) {
    return this.#token('create', name, '--role', role, ...tenants.flatMap((tenant) => ['--tenant', tenant])).trim();
  }

  /** @param {string} token its id follows `twt_` */
  revokeToken(token) {
    this.#token('revoke', token.slice(4, 12));
  }

  /** Ends the process and keeps its data. */
  async stop() {
    if (this.#process?.kill()) await once(this.#process, 'exit');
  }

  /** Starts a new process at the same address. */
  async restart() {
    await this.stop();
    await this.start(new URL(this.url).host);
  }

  async close() {
    await this.stop();
    rmSync(this.#folder, { recursive: true });
  }

  /**
   * @param {string | Record<string, string>} labels a string is the app
   * @param {Value[]} values
   */
  async push(labels, values, tenant = '') {
    const stream = typeof labels === 'string' ? { app: labels } : labels;
    const response = await fetch(`${this.url}/loki/api/v1/push`, {
      method: 'POST',
      headers: {
        'Content-Type': 'application/json',
        ...(tenant && { 'X-Scope-OrgID': tenant }),
        ...(this.#pushToken && { Authorization: `Bearer ${this.#pushToken}` }),
      },
      body: JSON.stringify({ streams: [{ stream, values }] }),
    });
    assert.equal(response.status, 204, await response.text());
  }

  /**
   * Pushes texts a nanosecond apart.
   * @param {string | Record<string, string>} labels
   * @param {string[]} texts
   */
  pushTexts(labels, texts, ms = Date.now()) {
    return this.push(
      labels,
      texts.map((text, index) => [nanos(ms, index), text]),
    );
  }

  /**
   * @param {string} app
   * @param {number} first
   * @param {number} end
   */
  async pushNumbered(app, first, end) {
    for (let start = first; start < end; start += BATCH_LINES) {
      await this.pushTexts(
        app,
        Array.from({ length: Math.min(BATCH_LINES, end - start) }, (_, index) => numbered(start + index)),
      );
      await sleep(2);
    }
  }

  /**
   * Pushes numbered lines at a rate. The result stops that, and returns the next number.
   * @param {string} app
   * @param {number} rate
   */
  flood(app, rate, first = 0) {
    const begin = performance.now();
    let [next, running] = [first, true];
    const done = (async () => {
      while (running && !this.#process?.killed) {
        const due = Math.min(first + Math.floor(((performance.now() - begin) * rate) / 1000), next + rate);
        await this.pushNumbered(app, next, due);
        next = due;
        await sleep(20);
      }
    })();
    return async () => {
      running = false;
      await done;
      return next;
    };
  }

  /**
   * Queries of the open tails.
   * @returns {Promise<string>}
   */
  async tails() {
    return (await fetch(`${this.url}/api/v1/tails`)).text();
  }
}
