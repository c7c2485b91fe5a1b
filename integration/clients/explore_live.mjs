// Test of Grafana Explore's live tail: rxjs's webSocket with the operators that Explore applies to
// it. The script starts its own servers.
//
// Explore updates its rows through a throttle without a trailing edge, so a line may become visible
// only with the next frame. It reconnects only if a connection ended without a close frame.
// Usage: node explore_live.mjs BINARY MODULES

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

const [binary, modules] = process.argv.slice(2);
const require = createRequire(path.join(path.resolve(modules), "anchor.js"));
const { map, merge, mergeMap, retryWhen, share, takeUntil, throttleTime, throwError, timer } = require("rxjs");
const { webSocket } = require("rxjs/webSocket");
const WebSocket = require("ws");

// Constants of Explore.
const THROTTLE_MS = 500;
const LOADING_MS = 200;
const RETRY_MS = 5000;
const MAX_ROWS = 1000;

// Constants of this test.
const MAX_LATENCY_MS = 2000;
const TIMEOUT_MS = 30_000;
const TAILS = 10;
const ROUNDS = 3;

function check(condition, message) {
  if (!condition) throw new Error(message);
}

async function waitFor(description, condition) {
  const deadline = Date.now() + TIMEOUT_MS;
  for (; !condition(); await sleep(10)) check(Date.now() < deadline, `timeout: ${description}`);
}

// Running servers. They are killed when the script exits.
const servers = new Set();
let configCount = 0;
process.on("exit", () => servers.forEach((server) => server.child.kill("SIGKILL")));

async function serve(folder, listen, settings = "{}") {
  const config = path.join(folder, `${configCount++}.yaml`);
  await writeFile(config, settings);
  const flags = ["--http-listen", listen, "--config", config, "--data-dir", path.join(folder, "data")];
  const child = spawn(binary, ["serve", ...flags], { stdio: ["ignore", "ignore", "pipe"] });
  const server = { child, address: "", log: "", ended: once(child, "exit") };
  servers.add(server);
  child.stderr.setEncoding("utf8").on("data", (text) => {
    server.log += text;
    server.address ||= /^listening http=(\S+)$/m.exec(server.log)?.[1] ?? "";
  });
  await waitFor(`start of a server on ${listen}`, () => server.address || child.exitCode !== null);
  check(server.address, `the server ended: ${server.log}`);
  return server;
}

async function push(server, app, lines) {
  const values = lines.map((line) => [String(BigInt(Date.now()) * 1_000_000n), line]);
  const response = await fetch(`http://${server.address}/loki/api/v1/push`, {
    method: "POST",
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify({ streams: [{ stream: { app }, values }] }),
  });
  check(response.status === 204, `push: ${response.status} ${await response.text()}`);
}

// Explore pane with a live tail.
class ExplorePane {
  // Ring buffer of lines, modified in place as in Grafana.
  rows = [];
  // Lines that have been displayed, with the time of their first display.
  shownAt = new Map();
  // Connections with their lines and close events.
  connections = [];
  // Reason why the tail ended.
  end = null;

  constructor(server, app) {
    const pane = this;
    // WebSocket with the handshake of Grafana's proxy.
    class ProxyWebSocket extends WebSocket {
      constructor(url, protocols) {
        super(url, protocols, { headers: { "User-Agent": "Grafana/12.0" } });
        pane.connections.push({ lines: [], opened: Date.now(), closed: null });
        this.on("upgrade", (response) => check(!response.headers["sec-websocket-extensions"], "an extension was negotiated"));
      }
    }
    const url = `ws://${server.address}/loki/api/v1/tail?query=${encodeURIComponent(`{app="${app}"}`)}`;
    const closeObserver = { next: ({ code, reason, wasClean }) => (this.connections.at(-1).closed = { code, reason, wasClean }) };
    const live = webSocket({ url, WebSocketCtor: ProxyWebSocket, closeObserver }).pipe(
      map((frame) => this.receive(frame)),
      retryWhen((errors) =>
        errors.pipe(mergeMap((error, i) => (error.code === 1006 && i < 29 ? timer(RETRY_MS) : throwError(() => error)))),
      ),
      share(),
    );
    const loading = timer(LOADING_MS).pipe(map(() => []), takeUntil(live));
    this.subscription = merge(loading, live).pipe(throttleTime(THROTTLE_MS)).subscribe({
      next: (rows) => this.show(rows),
      error: (error) => (this.end = `Live tailing was stopped due to following error: ${error.reason}`),
      complete: () => (this.end = "frozen"),
    });
  }

  receive(frame) {
    const connection = this.connections.at(-1);
    for (const { stream, values } of frame.streams ?? []) {
      check(Object.values(stream).every((value) => typeof value === "string"), `labels: ${JSON.stringify(stream)}`);
      for (const value of values) {
        const [at, line] = value;
        check(value.length === 2 && typeof line === "string", `an entry: ${JSON.stringify(value)}`);
        check(typeof at === "string" && /^\d{19}$/.test(at), `a timestamp: ${JSON.stringify(at)}`);
        new Date(Number(at.slice(0, -6))).toISOString();
        connection.lines.push(line);
        this.rows.push(line);
      }
    }
    this.rows.splice(0, this.rows.length - MAX_ROWS);
    return this.rows;
  }

  show(rows) {
    for (const line of rows) if (!this.shownAt.has(line)) this.shownAt.set(line, Date.now());
  }

  async waitForLines(lines) {
    await waitFor(`display of ${lines[0]} ...`, () => lines.every((line) => this.shownAt.has(line)));
  }

  // Fails unless the last connection received exactly these lines, in order and once each.
  checkReceived(lines) {
    const received = this.connections.at(-1).lines;
    check(JSON.stringify(received) === JSON.stringify(lines), `expected ${lines.join()}, got ${received.join()}`);
  }

  close() {
    this.subscription.unsubscribe();
  }
}

// Prints the latencies of displayed lines and checks the maximum.
function checkLatencies(description, latencies) {
  latencies.sort((a, b) => a - b);
  const quantile = (q) => latencies[Math.min(latencies.length - 1, Math.floor(latencies.length * q))];
  const max = latencies.at(-1);
  const summary = `p50 ${quantile(0.5)} ms, p99 ${quantile(0.99)} ms, max ${max} ms`;
  console.log(`ok: ${description}: ${latencies.length} lines displayed after ${summary}`);
  check(max <= MAX_LATENCY_MS, `a line was displayed after ${max} ms`);
}

// Explore displays history and live lines without delay, including a last line that no other line
// follows. The tails push at different times between two heartbeats.
async function linesAreDisplayed(folder) {
  const server = await serve(folder, "127.0.0.1:0");
  const history = [];
  const live = [];
  await Promise.all(
    Array.from({ length: TAILS }, async (_, k) => {
      const app = `explore-${k}`;
      const expected = [];
      const pushLines = async (...texts) => {
        const pushed = Date.now();
        expected.push(...texts);
        await push(server, app, texts);
        return pushed;
      };
      await pushLines(...Array.from({ length: 50 }, (_, i) => `${app} before ${i}`));
      const pane = new ExplorePane(server, app);
      await pane.waitForLines(expected);
      history.push(...expected.map((line) => pane.shownAt.get(line) - pane.connections[0].opened));
      for (let round = 0; round < ROUNDS; round++) {
        await sleep(1000 + (1000 / TAILS) * k);
        for (let i = 0; i < 3; i++) {
          const line = `${app} round ${round} line ${i}`;
          const pushed = await pushLines(line);
          if (i === 2) await pane.waitForLines([line]);
          else await sleep(60 * i + 30);
          live.push([pane, line, pushed]);
        }
      }
      pane.checkReceived(expected);
      check(pane.end === null && pane.connections.length === 1, `the tail ended: ${pane.end}`);
      pane.close();
    }),
  );
  checkLatencies("history", history);
  checkLatencies("live lines", live.map(([pane, line, pushed]) => pane.shownAt.get(line) - pushed));
  server.child.kill("SIGTERM");
  await server.ended;
}

// A server that shuts down ends its tails without a close frame. Explore reconnects to the next
// server after five seconds, and continues where it was.
async function restartIsSurvived(folder) {
  const first = await serve(folder, "127.0.0.1:0");
  await push(first, "restart", ["first server"]);
  const pane = new ExplorePane(first, "restart");
  await pane.waitForLines(["first server"]);
  first.child.kill("SIGTERM");
  await waitFor("end of the first connection", () => pane.connections[0].closed);
  const disconnected = Date.now();
  check(pane.connections[0].closed.code === 1006, `closed with ${JSON.stringify(pane.connections[0].closed)}`);
  await first.ended;
  const second = await serve(folder, first.address);
  await push(second, "restart", ["second server"]);
  await pane.waitForLines(["second server"]);
  await push(second, "restart", ["after that"]);
  await pane.waitForLines(["after that"]);
  pane.checkReceived(["second server", "after that"]);
  check(pane.connections.length === 2 && pane.end === null, `${pane.connections.length} connections, end: ${pane.end}`);
  console.log(`ok: restart: 1006, lines of the next server after ${pane.shownAt.get("second server") - disconnected} ms`);
  await first.ended;
  pane.close();
  second.child.kill("SIGTERM");
  await second.ended;
}

// Explore reconnects after the maximum duration of a tail. A tail above the limit of concurrent
// tails ends with a close frame, so Explore does not reconnect.
async function limitsEndTails(folder) {
  const settings = "limits_config: {max_concurrent_tail_requests: 1}\nquerier: {tail_max_duration: 2s}\n";
  const server = await serve(folder, "127.0.0.1:0", settings);
  await push(server, "limits", ["one"]);
  const pane = new ExplorePane(server, "limits");
  await pane.waitForLines(["one"]);
  const other = new ExplorePane(server, "limits");
  await waitFor("end of the tail above the limit", () => other.end);
  const { code, reason, wasClean } = other.connections[0].closed;
  check(wasClean && code === 1011 && reason.includes("max concurrent tail requests limit exceeded"), `${code} ${reason}`);
  check(other.end === "frozen" && other.connections.length === 1, `tail above the limit: ${other.end}`);
  check([...other.shownAt.keys()].some((line) => line.includes("limit exceeded")), "Explore does not show the reason");
  console.log(`ok: tail above the limit: ${code} ${reason}; Explore is ${other.end}, ${other.shownAt.size} rows shown`);
  await waitFor("end of the tail after its maximum duration", () => pane.connections[0].closed);
  check(pane.connections[0].closed.code === 1006, `closed with ${JSON.stringify(pane.connections[0].closed)}`);
  await push(server, "limits", ["two"]);
  await pane.waitForLines(["two"]);
  pane.checkReceived(["two"]);
  console.log("ok: maximum duration: 1006, and Explore reconnected");
  pane.close();
  server.child.kill("SIGTERM");
  await server.ended;
}

const folder = await mkdtemp(path.join(tmpdir(), "explore-"));
try {
  await Promise.all([linesAreDisplayed, restartIsSurvived, limitsEndTails].map(async (test) => {
    const testFolder = path.join(folder, test.name);
    await mkdir(testFolder);
    await test(testFolder);
  }));
} finally {
  await rm(folder, { recursive: true });
}
console.log("Explore displays every line and reconnects.");
process.exit(0);
