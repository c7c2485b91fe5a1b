// Starting workers. The content security policy permits one Trusted Types policy, for this purpose.

/** @typedef {{ createScriptURL: (url: string) => string }} Policy */

const scope = /** @type {{ trustedTypes?: { createPolicy: (name: string, rules: Policy) => Policy } }} */ (globalThis);
const policy = scope.trustedTypes?.createPolicy('worker', { createScriptURL: (url) => url });

/** @param {URL} url */
export const spawn = (url) => new Worker(policy?.createScriptURL(url.href) ?? url, { type: 'module' });
