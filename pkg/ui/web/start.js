// Loads the page. During a rolling upgrade, a node may not have the files that index.html names.

const entry = /** @type {HTMLLinkElement} */ (document.getElementById('entry'));

// Most addresses with parameters show lines. Their code is fetched beside the entry, not after it.
if (location.search) {
  for (const [name, attributes] of Object.entries({
    'viewer.js': { rel: 'modulepreload' },
    'viewer.css': { rel: 'preload', as: 'style' },
  })) {
    const href = new URL(name, entry.href).href;
    document.head.append(Object.assign(document.createElement('link'), { ...attributes, href }));
  }
}

import(entry.href).catch((error) => {
  document.body.textContent = `The page could not be loaded. It tries again in a minute. ${error}`;
  setTimeout(() => location.reload(), 60_000);
});
