// The front of the shop: Express with the default output of pino-http.
//
// One process plays all pods. The header X-Plan has the `Request` of traffic.py, and is not logged.

import http from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import express from 'express';
import pino from 'pino';
import pinoHttp from 'pino-http';

const [port, backendPort] = process.argv.slice(2).map(Number);
const file = pino.destination('web.log');
const marked = { write: (line) => file.write(`@@${JSON.parse(line).req.id} web|${line}`) };
const loggers = new Map();

function levelOf(_request, response) {
  if (response.statusCode >= 500) return 'error';
  return response.statusCode >= 400 ? 'warn' : 'info';
}

function logAsPod(request, response, next) {
  request.plan = JSON.parse(request.headers['x-plan']);
  delete request.headers['x-plan'];

  const { web_pod: hostname, web_version: version } = request.plan;
  if (!loggers.has(hostname)) {
    const logger = pino({ level: 'debug', base: { pid: 1, hostname, version } }, marked);
    loggers.set(hostname, pinoHttp({ logger, genReqId: (of) => of.plan.id, customLogLevel: levelOf }));
  }
  loggers.get(hostname)(request, response, next);
}

async function misbehave(request, response, next) {
  const { plan } = request;
  await sleep(plan.web_ms);

  if (plan.fault === 'debug') {
    for (const step of ['session', 'locale', 'flags']) request.log.debug({ step }, 'middleware finished');
  }
  if (plan.fault === 'recommendations') request.log.error('recommendations timed out after 250 ms');
  if (plan.fault === 'profile') request.log.error(`Could not load the profile of user ${plan.user}`);
  if (plan.fault === 'type-error') return response.json(plan.basket.total);
  if (plan.status) return response.sendStatus(plan.status);
  next();
}

function askBackend(request, response, next) {
  const headers = { 'x-plan': JSON.stringify(request.plan) };
  const options = { host: '127.0.0.1', port: backendPort, method: request.method, path: request.url, headers };
  const call = http.request(options, (answer) => answer.pipe(response.status(answer.statusCode)));
  call.on('error', next).end();
}

const app = express();
app.get('/ready', (_request, response) => response.end());
app.use(logAsPod, misbehave);
app.get(['/', '/health', '/reports', '/notifications'], (_request, response) => response.send('ok'));
app.get('/search', (request, response) => response.json({ found: request.query.q.length }));
app.get('/products/:name', (request, response) => response.set('x-cache', request.plan.cache).json(request.params));
app.get('/users/:name/cart', (request, response) => response.json({ items: request.params.name.length % 3 }));
app.post('/login', (_request, response) => response.send('ok'));
app.get('/orders/:id', askBackend);
app.post('/checkout', askBackend);
app.use((error, _request, response, _next) => {
  response.err = error;
  response.sendStatus(500);
});
app.listen(port, '127.0.0.1').keepAliveTimeout = 0;
