// Copying text.

import { h } from './dom.js';

/**
 * Returns whether the text is in the clipboard.
 * @param {string} text
 */
export async function copyText(text) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    // Only HTTPS and localhost have the clipboard API.
    const focused = document.activeElement;
    const area = h('textarea', 'unseen');
    area.value = ' ';
    // Laying out megabytes in the text area would take long.
    area.addEventListener('copy', (event) => {
      event.clipboardData?.setData('text/plain', text);
      event.preventDefault();
    });
    (document.querySelector('dialog[open]') ?? document.body).append(area);
    area.select();
    const copied = document.execCommand('copy');
    area.remove();
    if (focused instanceof HTMLElement) focused.focus({ preventScroll: true });
    return copied;
  }
}
