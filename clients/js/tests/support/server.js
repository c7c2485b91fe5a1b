// The binary under test: a server, its tokens and its agents.

import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { TailwaterClient } from '@tailwater/client';
import { eventually } from './checks.js';

/** @import { ChildProcess } from 'node:child_process' */
/** @import { ClientOptions } from '@tailwater/client' */

const BINARY = process.env.TAILWATER_BIN ?? assert.fail('TAILWATER_BIN must name the binary');
/** Addresses and tokens of the developer must not reach the processes of a test. */
export const ENV = { PATH: process.env.PATH };
const LIMITS = {
  ingestion_rate_mb: 1000,
  ingestion_burst_size_mb: 1000,
  per_stream_rate_limit: '1000MB',
  per_stream_rate_limit_burst: '1000MB',
  max_concurrent_tail_requests: 100,
};

export class Server {
  url = '';
  /** Of the role `admin`; undefined without access control. @type {string | undefined} */
  token;
  folder = mkdtempSync(join(tmpdir(), 'tailwater-js-'));
  /** @type {ChildProcess[]} */
  #children = [];
  /** The file of tokens takes one change at a time. @type {Promise<unknown>} */
  #tokenCommands = Promise.resolve();

  /** @param {{ auth?: boolean, limits?: object, config?: object }} [options] */
  static async start({ auth = true, limits, config } = {}) {
    const server = new Server();
    const file = join(server.folder, 'config.yaml');
    const access = auth && { auth: { tokens_file: join(server.folder, 'tokens.yaml'), failures_per_minute: 0 } };
    writeFileSync(file, JSON.stringify({ limits_config: { ...LIMITS, ...limits }, ...access, ...config }));
    if (auth) server.token = await server.#token('create', 'tests', '--role', 'admin');
    const data = join(server.folder, 'data');
    const child = server.#spawn(['serve', '--http-listen', '127.0.0.1:0', '--data-dir', data, '--config', file]);
    server.url = await new Promise((resolve, reject) => {
      let log = '';
      child.on('error', reject).on('exit', () => reject(new Error(log)));
      child.stderr.on('data', (text) => {
        log += text;
        const address = /listening http=([\d.:]+)\s/.exec(log)?.[1];
        if (address) resolve(`http://${address}`);
      });
    });
    await eventually(async () => assert.equal((await fetch(`${server.url}/ready`)).status, 200));
    return server;
  }

  /** @param {ClientOptions} [options] */
  client(options) {
    return new TailwaterClient({ url: this.url, token: this.token ?? '', ...options });
  }

  /**
   * Returns once the server accepts the token.
   * @param {string} name
   * @param {string} role
   */
  async createToken(name, role) {
    const token = await this.#token('create', name, '--role', role);
    await this.#reload(token, 200);
    return token;
  }

  /**
   * @param {string} name
   * @param {string} token
   */
  async revokeToken(name, token) {
    await this.#token('revoke', name);
    await this.#reload(token, 401);
  }

  /**
   * Starts an on-demand agent on an empty file, and waits until it is online.
   * @param {string} name
   */
  async startAgent(name) {
    const [file, state] = [join(this.folder, `${name}.log`), join(this.folder, `${name}.state`)];
    writeFileSync(file, '');
    const args = ['agent', '--on-demand', file, '--from-start', '--name', name, '--addr', this.url, '--state', state];
    this.#spawn(args, { LOKI_BEARER_TOKEN: this.token }).stderr.resume();
    const { id } = await eventually(async () => {
      const agent = (await this.client().agents()).find((agent) => agent.name === name);
      assert.equal(agent?.status, 'online');
      return agent;
    });
    return { id, write: (/** @type {string[]} */ ...lines) => appendFileSync(file, `${lines.join('\n')}\n`) };
  }

  async close() {
    await Promise.all(this.#children.map((child) => child.kill('SIGKILL') && once(child, 'exit')));
    rmSync(this.folder, { recursive: true, maxRetries: 5 });
  }

  /**
   * @param {string[]} args
   * @param {object} [env]
   */
  #spawn(args, env) {
    const child = spawn(BINARY, args, { stdio: ['ignore', 'ignore', 'pipe'], env: { ...ENV, ...env } });
    process.once('exit', () => child.kill('SIGKILL'));
    this.#children.push(child);
    return child;
  }

  /** @param {string[]} args */
  async #token(...args) {
    const run = () => promisify(execFile)(BINARY, ['token', ...args, '--file', join(this.folder, 'tokens.yaml')]);
    const result = this.#tokenCommands.then(run);
    this.#tokenCommands = result;
    return (await result).stdout.trim();
  }

  /**
   * @param {string} token
   * @param {number} status
   */
  #reload(token, status) {
    this.#children[0].kill('SIGHUP');
    const headers = { authorization: `Bearer ${token}` };
    return eventually(async () => assert.equal((await fetch(`${this.url}/session`, { headers })).status, status));
  }
}
