// Layout, colours and ids of lines.

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { test } from 'node:test';
import { escapeControls, safeJson } from '../../web/common/controls.js';
import { csvCell } from '../../web/common/csv.js';
import { idsOf } from '../../web/common/ids.js';
import { decodeLines, hashOf, Line } from '../../web/common/line.js';
import { present, textOf } from '../../web/common/runs.js';
import { randomText, seeded } from '../support/random.js';

/** @param {string} text */
const lineOf = (text) =>
  decodeLines([
    { stream: { pod: 'b', app: 'a' }, values: [['1', text, { structuredMetadata: { detected_level: 'info' } }]] },
  ])[0];

/** @param {string} text */
const runsOf = (text) => present([lineOf(text)], { layout: true, maxLines: 9, maxLength: 999 }).runs;

test('a folded traceback of Python shows its exception', () => {
  const frames = ['  File "a.py", line 1, in f', '    g()', '  File "a.py", line 5, in g'];
  /** @param {string[]} lines */
  const folded = (lines) => present([lineOf(lines.join('\n'))], { layout: true, maxLines: 1, maxLength: 999 });

  const python = folded(['Traceback (most recent call last):', ...frames, 'KeyError: 1']);
  assert.equal(textOf(python.runs), 'Traceback (most recent call last): KeyError: 1');
  assert.equal(python.hiddenLines, 4);
  assert.equal(textOf(folded(['failed', ...frames, 'done']).runs), 'failed');
});

test('rows begin as in the terminal', () => {
  for (const { line, start, rest } of JSON.parse(readFileSync(new URL('../row-cases.json', import.meta.url), 'utf8'))) {
    assert.equal(textOf(runsOf(line)).split('\n')[0], `${start} ${rest}`.trim());
  }
});

test('rows of common formats begin with their message', () => {
  const folder = new URL('../../../../integration/formats/', import.meta.url);
  for (const name of readdirSync(folder).filter((file) => file.endsWith('.json'))) {
    const { text, entries } = JSON.parse(readFileSync(new URL(name, folder), 'utf8'));
    const lines = text.split('\n');
    for (const { lines: count, message, error } of entries) {
      const [row] = textOf(runsOf(lines.splice(0, count).join('\n'))).split('\n');
      // A message may have quotes or a level of its own, and a crash has only its error.
      const at = row.indexOf((message ?? '').replace(/^WARNING /, ''));
      assert(at === 0 || at === 1 || (message === error && at > 0), `${name}: ${row}`);
    }
  }
});

test('the layout puts the message first and changes no value', () => {
  for (const [text, shown] of [
    [
      '{"level":"info","id":12345678901234567890,"msg":"done","a":{"b":[1,{"c":2}],"d":{}}}',
      'done id=12345678901234567890 a.b=[1,{"c":2}] a.d={}',
    ],
    ['{"msg":"failed","stack":"one\\ntwo","time":"2020-01-01"}', 'failed\nstack: one\ntwo'],
    [
      '{"level":50,"time":1700000000000,"err":{"message":"db down","code":7},"msg":"failed"}',
      'failed: db down err.code=7',
    ],
    ['{"@t":"2020-01-01T00:00:00Z","@mt":"{{{Id:000}}} of {User}","@l":"Error","Id":7}', '{7} of {User} Id=7'],
    ['msg=done time=12ms err=nil', 'done time=12ms err=nil'],
    ['level=info user="a b" msg="logged in"\r', 'logged in user="a b"'],
    ['[info] started port=80', 'started port=80'],
    ['a=1 and more', 'a=1 and more'],
    ['{"cut":', '{"cut":'],
  ])
    assert.equal(textOf(runsOf(text)), shown);
});

test('colours become styles, and other sequences codes', () => {
  assert.deepEqual(
    runsOf('\x1b[1;31ma\x1b[0mb\x1b[38;5;46mc\x1b[m\x1b[2J').map(({ text, style }) => `${text}|${style}`),
    ['a|ansi-bold ansi-red', 'b|', 'c|ansi-green', '\\x1b|code', '[2J|'],
  );
});

test('ids are found in the order of their names', () => {
  const uuid = '123e4567-e89b-12d3-a456-426614174000';
  for (const [text, id] of [
    ['{"trace_id":"trace-1","request_id":"req-123"}', 'req-123'],
    ['done, requestId: abc123.', 'abc123'],
    [`traceparent=00-${'a1'.repeat(16)}-${'b'.repeat(16)}-01`, 'a1'.repeat(16)],
    ['[req-abc-123] done', 'req-abc-123'],
    [`user ${uuid}`, uuid],
    ['rid: missing', ''],
    ['[2020-01-01] done', ''],
  ])
    assert.equal(idsOf(lineOf(text))[0] ?? '', id, text);
});

test('the hash in links stays the same', () => assert.equal(hashOf(lineOf('größe')), 'e7ff458b'));

test('cells of CSV are those of the commands', () => {
  /** @type {[string, string][]} */
  const cases = JSON.parse(readFileSync(new URL('../../../text/csv-cells.json', import.meta.url), 'utf8'));
  for (const [text, cell] of cases) assert.equal(csvCell(text), cell, JSON.stringify(text));
});

test('control characters have the escapes of the commands', () => {
  const text = 'a\x1b\x7f\x9b\u202e';
  assert.equal(escapeControls(text), 'a\\x1b\\x7f\\x9b\\u{202e}');
  assert.equal(safeJson(text), '"a\\u001b\\u007f\\u009b\\u202e"');
});

test('packed lines keep their text', () => {
  const random = seeded(3);
  const texts = Array.from({ length: 2000 }, () => randomText(random, ['\ufeff', '\0', 'ü', '😀', '語'.repeat(1000)]));
  const lines = texts.map(lineOf);
  for (const line of lines) line.pack();
  assert.deepEqual(Line.textsOf(lines), texts);
  assert.deepEqual(
    lines.map((line) => line.text),
    texts,
  );
});
