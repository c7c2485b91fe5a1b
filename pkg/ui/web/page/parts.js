// Parts of the page that are loaded on demand. A part is a file at the top of the source folder.

import { h } from './dom.js';

/** @type {Map<string, Promise<unknown>>} */
const styleSheets = new Map();

/**
 * Loads `NAME.js` and returns its exports. With `styles`, it also waits until `NAME.css` applies.
 * Each file is loaded once.
 * @param {string} name
 * @param {{ styles?: boolean }} [options]
 */
export async function loadPart(name, { styles = false } = {}) {
  const [part] = await Promise.all([import(`../${name}.js`), styles && loadStyles(name)]);
  return part;
}

/** @param {string} name */
function loadStyles(name) {
  const loading =
    styleSheets.get(name) ??
    new Promise((resolve, reject) => {
      const entry = /** @type {HTMLLinkElement} */ (document.getElementById('entry'));
      const link = h('link', { rel: 'stylesheet', href: new URL(`${name}.css`, entry.href).href });
      link.addEventListener('load', resolve);
      link.addEventListener('error', () => {
        link.remove();
        styleSheets.delete(name);
        reject(new Error(`${name}.css could not be loaded`));
      });
      document.head.append(link);
    });
  styleSheets.set(name, loading);
  return loading;
}
