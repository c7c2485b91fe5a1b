// Control characters, which never reach the document or a text file as they are.

export const CONTROL = /[\0-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/g;

/**
 * Writes control characters and bidirectional marks as codes, as `tailwater tail` does.
 * @param {string} text
 */
export const escapeControls = (text) =>
  text.replace(CONTROL, (control) => {
    const code = control.charCodeAt(0);
    return code < 0x100 ? `\\x${code.toString(16).padStart(2, '0')}` : `\\u{${code.toString(16)}}`;
  });

/**
 * JSON with escapes for the control characters that it would permit, as `tailwater tail` writes it.
 * @param {unknown} value
 */
export const safeJson = (value) =>
  JSON.stringify(value).replace(CONTROL, (control) => `\\u${control.charCodeAt(0).toString(16).padStart(4, '0')}`);
