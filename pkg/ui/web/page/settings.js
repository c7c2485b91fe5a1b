// Display settings. They are kept in the browser, and are no part of links.

const STORAGE_KEY = 'tailwater.settings';

export const settings = {
  theme: 'system',
  density: 'normal',
  /** `clock`, `ago`, `delta` or `hidden` */
  time: 'clock',
  /** A name of the time zone database, or '' for local time. */
  zone: '',
  source: true,
  wrap: true,
  layout: true,
  fields: false,
  keys: true,
};

/** Dispatches `change`. */
export const settingsEvents = new EventTarget();

function applyToDocument() {
  Object.assign(document.documentElement.dataset, { theme: settings.theme, density: settings.density });
}

export function loadSettings() {
  try {
    const stored = JSON.parse(localStorage.getItem(STORAGE_KEY) ?? '{}');
    // Throws for a zone that this browser does not know.
    if (stored.zone) Intl.DateTimeFormat('en', { timeZone: stored.zone });
    for (const [name, value] of Object.entries(settings)) {
      if (stored[name]?.constructor === value.constructor) Object.assign(settings, { [name]: stored[name] });
    }
  } catch {
    // The storage is disabled or damaged, so the defaults hold.
  }
  applyToDocument();
}

/** @param {Partial<typeof settings>} changes */
export function changeSettings(changes) {
  Object.assign(settings, changes);
  try {
    localStorage.setItem(STORAGE_KEY, JSON.stringify(settings));
  } catch {
    // The change lasts as long as the tab.
  }
  applyToDocument();
  settingsEvents.dispatchEvent(new Event('change'));
}
