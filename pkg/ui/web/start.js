// Loads the page. During a rolling upgrade, a node may not have the files that index.html names.

const entry = /** @type {HTMLLinkElement} */ (document.getElementById('entry'));

import(entry.href).catch((error) => {
  document.body.textContent = `The page could not be loaded. It tries again in a minute. ${error}`;
  setTimeout(() => location.reload(), 60_000);
});
