// An on-demand agent of the binary under test, with files to write to.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { BINARY } from './server.js';

export class Agent {
  #folder = mkdtempSync(join(tmpdir(), 'tailwater-ui-agent-'));
  /** @type {import('node:child_process').ChildProcess | undefined} */
  #process;
  #args;

  /**
   * @param {{ url: string }} server
   * @param {string} name
   * @param {string[]} sources
   * @param {string[]} flags
   */
  constructor({ url }, name, sources, flags = ['--on-demand']) {
    const files = sources.map((source) => join(this.#folder, `${source}.log`));
    for (const file of files) writeFileSync(file, '');
    this.#args = ['agent', ...flags, ...files, '--name', name, '--addr', url, '--state', join(this.#folder, 'state')];
  }

  start() {
    const child = spawn(BINARY, this.#args, { stdio: 'ignore' });
    this.#process = child;
    const kill = () => child.kill();
    process.once('exit', kill);
    child.once('exit', () => process.off('exit', kill));
    return this;
  }

  /**
   * @param {string} source
   * @param {string[]} lines
   */
  write(source, ...lines) {
    appendFileSync(join(this.#folder, `${source}.log`), lines.map((line) => `${line}\n`).join(''));
  }

  /** Ends the process and keeps its ID. */
  async stop() {
    if (this.#process?.kill()) await once(this.#process, 'exit');
  }

  async close() {
    await this.stop();
    rmSync(this.#folder, { recursive: true });
  }
}
