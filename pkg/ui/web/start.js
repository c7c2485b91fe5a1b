// Loads the page. During a rolling upgrade, a node may not have the files that index.html names.

const entry = /** @type {HTMLLinkElement} */ (document.getElementById('entry'));

// Most addresses with parameters show lines. Their code is fetched beside the entry, not after it.
if (location.search) {
  const href = new URL('viewer.js', entry.href).href;
  document.head.append(Object.assign(document.createElement('link'), { rel: 'modulepreload', href }));
}

import(entry.href).catch((error) => {
  document.body.textContent = `The page could not be loaded. It tries again in a minute. ${error}`;
  setTimeout(() => location.reload(), 60_000);
});
