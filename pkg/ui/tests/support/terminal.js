// The screen of a command in a terminal, read from tmux and drawn in a browser.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { eventually } from './browser.js';

/** @typedef {{ colour?: string, bold?: boolean, dim?: boolean, underlined?: boolean, reversed?: boolean }} Style */

const COLUMNS = 130;
const ROWS = 23;
const BACKGROUND = '#141a19';
const FOREGROUND = '#e3e8e6';
const COLOURS = ['#5c6664', '#ff8073', '#8fca86', '#ecc04f', '#7fb2e5', '#c9a3e0', '#6fc6d0', FOREGROUND];

/**
 * The effects of the codes of SGR, other than the reset.
 * @type {Record<string, Style>}
 */
const EFFECTS = {
  1: { bold: true },
  2: { dim: true },
  4: { underlined: true },
  7: { reversed: true },
  39: { colour: FOREGROUND },
  49: {},
  ...Object.fromEntries(COLOURS.flatMap((colour, index) => [30, 90].map((first) => [first + index, { colour }]))),
};

/**
 * The screen of a command with its escape sequences, once it matches all patterns.
 * @param {string[]} command
 * @param {RegExp[]} patterns
 */
export async function captureScreen(command, patterns) {
  const folder = mkdtempSync(join(tmpdir(), 'tailwater-tmux-'));
  const env = { PATH: process.env.PATH, HOME: folder, LANG: 'C.UTF-8', TZ: 'UTC' };
  /** @param {string[]} args */
  const tmux = (...args) => execFileSync('tmux', ['-S', join(folder, 'socket'), ...args], { env, encoding: 'utf8' });

  tmux('new-session', '-d', '-x', String(COLUMNS), '-y', String(ROWS), ...command);
  try {
    return await eventually(() => {
      const screen = tmux('capture-pane', '-p', '-e', '-N');
      for (const pattern of patterns) assert.match(screen, pattern);
      return screen;
    });
  } finally {
    process.kill(Number(tmux('display-message', '-p', '#{pid}')));
    rmSync(folder, { recursive: true });
  }
}

/**
 * @param {string} text
 * @param {Style} style
 */
function span(text, { colour = FOREGROUND, bold, dim, underlined, reversed }) {
  const rules = [
    reversed ? `color: ${BACKGROUND}; background: ${colour}` : `color: ${colour}`,
    bold && 'font-weight: bold',
    dim && 'opacity: 0.65',
    underlined && 'text-decoration: underline',
  ];
  const escaped = text.replaceAll('&', '&amp;').replaceAll('<', '&lt;');
  return `<span style="${rules.filter(Boolean).join('; ')}">${escaped}</span>`;
}

/**
 * A `pre` element that looks like the captured screen.
 * @param {string} screen
 */
export function screenAsHtml(screen) {
  /** @type {Style} */
  let style = {};
  let html = '';
  for (const part of `0m${screen}`.split('\x1b[')) {
    const end = part.indexOf('m');
    for (const code of part.slice(0, end).split(';')) {
      assert(code === '0' || code in EFFECTS, `The screen has the unknown code ${code}.`);
      style = code === '0' ? {} : { ...style, ...EFFECTS[code] };
    }
    html += span(part.slice(end + 1), style);
  }

  const box = `width: ${COLUMNS}ch; margin: 0; padding: 12px; background: ${BACKGROUND}`;
  return `<pre style="${box}; font: 15px/23px 'DejaVu Sans Mono', monospace">${html}</pre>`;
}
