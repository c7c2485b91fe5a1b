// A real provider of OpenID Connect. Its pages are our own, because the built-in ones load fonts
// from the internet.

import { generateKeyPairSync, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import Oidc from 'oidc-provider';

/** @import { IncomingMessage, ServerResponse } from 'node:http' */
/** @import { ClientMetadata, Configuration } from 'oidc-provider' */

/** It has the characters that basic authentication must escape. */
export const CLIENT_SECRET = 'a~secret with+odd:signs/%';
export const ID_TOKEN_SECONDS = 2;

const DEVICE_GRANT = 'urn:ietf:params:oauth:grant-type:device_code';

/** @param {string} body */
const html = (body) => `<!doctype html><title>Provider</title>${body}`;

function newKey() {
  const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
  return { ...privateKey.export({ format: 'jwk' }), kid: randomUUID(), use: 'sig' };
}

export class Provider {
  issuer = '';
  /** Breaks every connection. */
  isAway = false;
  /**
   * The addresses that were asked for.
   * @type {URL[]}
   */
  requests = [];
  #accounts;
  #hasThinTokens;
  #key = newKey();
  /** @type {string[]} */
  #redirectUris = [];
  /** @type {Oidc | undefined} */
  #oidc;
  /** @type {Oidc | undefined} */
  #outdated;
  #listener = createServer((request, response) => this.#answer(request, response));

  /**
   * Thin ID tokens leave name and groups to the UserInfo endpoint.
   * @param {Record<string, object>} accounts the claims of each
   */
  constructor(accounts, { hasThinTokens = false } = {}) {
    this.#accounts = accounts;
    this.#hasThinTokens = hasThinTokens;
  }

  /** To a browser, `localhost` is another site than the 127.0.0.1 of the servers. */
  async start() {
    await once(this.#listener.listen(0, '127.0.0.1'), 'listening');
    const { port } = /** @type {import('node:net').AddressInfo} */ (this.#listener.address());
    this.issuer = `http://localhost:${port}`;
    this.#build();
    return this;
  }

  close() {
    this.#listener.close().closeAllConnections();
  }

  /** @param {{ url: string }} server */
  register({ url }) {
    this.#redirectUris.push(`${url}/ui/`);
    this.#build();
  }

  /** Withdraws the old key at once. Like a cache, the provider still publishes it one more time. */
  rotateKey() {
    this.#outdated = this.#oidc;
    this.#key = newKey();
    this.#build();
  }

  #build() {
    /** @type {ClientMetadata[]} */
    const clients = [
      {
        client_id: 'tailwater',
        client_secret: CLIENT_SECRET,
        grant_types: ['authorization_code', DEVICE_GRANT],
        redirect_uris: this.#redirectUris,
      },
      { client_id: 'public', token_endpoint_auth_method: 'none', grant_types: [DEVICE_GRANT], response_types: [] },
    ];
    this.#oidc = new Oidc(this.issuer, {
      clients,
      jwks: { keys: [this.#key] },
      cookies: { keys: ['signs the cookies of tests'] },
      pkce: { required: () => true },
      conformIdTokenClaims: this.#hasThinTokens,
      claims: { openid: ['sub'], profile: Object.values(this.#accounts).flatMap(Object.keys) },
      ttl: { IdToken: ID_TOKEN_SECONDS, AccessToken: 60, DeviceCode: 600, Grant: 600, Interaction: 600, Session: 600 },
      findAccount: (_, id) => ({ accountId: id, claims: () => ({ sub: id, ...this.#accounts[id] }) }),
      renderError: (context, out) => {
        context.body = JSON.stringify(out);
      },
      features: { devInteractions: { enabled: false }, deviceFlow: DEVICE_PAGES },
    });
  }

  /**
   * @param {IncomingMessage} request
   * @param {ServerResponse} response
   */
  async #answer(request, response) {
    const oidc = this.#oidc;
    if (this.isAway || !oidc) return void request.destroy();

    const url = new URL(request.url ?? '', this.issuer);
    this.requests.push(url);
    if (url.pathname === '/jwks' && this.#outdated) {
      const answer = this.#outdated.callback();
      this.#outdated = undefined;
      return answer(request, response);
    }
    if (!url.pathname.startsWith('/interaction/')) return oidc.callback()(request, response);

    if (request.method === 'GET') {
      const form = '<form method="post"><input name="account" aria-label="Account"><button>Continue</button></form>';
      return void response.setHeader('Content-Type', 'text/html').end(html(form));
    }

    const accountId = new URLSearchParams(await text(request)).get('account') ?? '';
    if (!(accountId in this.#accounts)) {
      return oidc.interactionFinished(request, response, { error: 'access_denied', error_description: 'No <b>entry' });
    }

    const { params } = await oidc.interactionDetails(request, response);
    const grant = new oidc.Grant({ accountId, clientId: String(params.client_id) });
    grant.addOIDCScope(String(params.scope));
    await oidc.interactionFinished(request, response, {
      login: { accountId },
      consent: { grantId: await grant.save() },
    });
  }
}

/** @type {NonNullable<Configuration['features']>['deviceFlow']} */
const DEVICE_PAGES = {
  enabled: true,
  userCodeInputSource: (context, form) => {
    context.body = html(form);
  },
  userCodeConfirmSource: (context, form, _client, _device, userCode) => {
    context.body = html(`<h1>${userCode}</h1>${form}<button form="op.deviceConfirmForm">Confirm</button>`);
  },
  successSource: (context) => {
    context.body = html('<h1>Done</h1>');
  },
};
