// Checks the linked page: each script parses, and all that it imports or loads exists.
//
// A test of `src/lib.rs` passes the folder of the compressed files, and their names.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { SourceTextModule } from 'node:vm';
import { gunzipSync } from 'node:zlib';

const [folder, ...names] = process.argv.slice(2);
const texts = new Map(names.map((name) => [name, gunzipSync(readFileSync(join(folder, `${name}.gz`))).toString()]));

/**
 * The names that a pattern's first group matches.
 * @param {string} text
 * @param {RegExp} pattern
 */
const namesIn = (text, pattern) => [...text.matchAll(pattern)].map((match) => match[1]);

for (const [name, text] of texts) {
  if (name.endsWith('.css')) assert.doesNotMatch(text, /@import/, name);
  if (!name.endsWith('.js')) continue;

  /** @type {Map<string, SourceTextModule>} */
  const modules = new Map();
  /** @param {string} file */
  const parse = (file) => {
    const source = texts.get(file) ?? assert.fail(`${name} imports ${file}, which is missing`);
    const module = modules.get(file) ?? new SourceTextModule(source, { identifier: file });
    modules.set(file, module);
    return module;
  };
  await parse(name).link((specifier) => parse(basename(specifier)));

  const declared = [...namesIn(text, /const (\$module\d+)/g), ...namesIn(text, /[{,](\$module\d+)(?=[$\w,]*\}from)/g)];
  for (const used of namesIn(text, /(\$module\d+)/g)) assert(declared.includes(used), `${name} lacks ${used}`);

  const loaded = [
    ...namesIn(text, /(?:import\(|new URL\()'(?:\.\/)?([\w-]+\.js)'/g),
    ...namesIn(text, /loadPart\('([\w-]+)'/g).map((part) => `${part}.js`),
    ...namesIn(text, /loadPart\('([\w-]+)', ?\{ ?styles/g).map((part) => `${part}.css`),
  ];
  for (const file of loaded) assert(texts.has(file), `${name} loads ${file}, which is missing`);
}
