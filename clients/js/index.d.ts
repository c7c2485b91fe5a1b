export interface ClientOptions {
  /** Default: `TAILWATER_TOKEN`, then `LOKI_BEARER_TOKEN`. A function is asked again on 401. */
  token?: string | (() => string | Promise<string>);
  /** Default: `TAILWATER_ADDR`, `LOKI_ADDR`, the page's origin, then `http://127.0.0.1:3100`. */
  url?: string;
  tenant?: string;
  /** Limit of one request, of its retries, and of the silence of a socket. Default: 30,000. */
  timeoutMs?: number;
  fetch?: typeof fetch;
  WebSocket?: typeof WebSocket;
}

export type Level = 'TRACE' | 'DEBUG' | 'INFO' | 'WARN' | 'ERROR' | 'FATAL' | 'UNKNOWN';

/** All given conditions must hold. */
export interface Filters {
  /** A list means exactly these levels. One level means this and worse. */
  level?: Level[] | Level;
  source?: string;
  sources?: string[];
  /** A text that the line contains. */
  pattern?: string;
  /** An RE2 expression. */
  regex?: string;
}

export interface StreamOptions {
  /** ID or name of an agent. */
  agentId?: string;
  /** Instead of an agent, a LogQL selector of streams that arrive anyway. */
  selector?: string;
  /** Seconds until the session ends. */
  timeout?: number;
  filters?: Filters;
  reason?: string;
  /** Begin with lines of this age. */
  historySeconds?: number;
  /** Begin even if the agent is offline. */
  wait?: boolean;
  /** Acts like `close()`. */
  signal?: AbortSignal;
}

export interface LogMessage {
  type: 'log';
  timestamp: string;
  level: Level;
  source: string;
  message: string;
  metadata: { host?: string; file?: string; line?: number; [name: string]: string | number | undefined };
}

export interface Session {
  id: string;
  agentId?: string;
  agentName?: string;
  /** `active`, `waiting`, `stopped`, `expired` or `revoked`. */
  status: string;
  startedAt: Date;
  expiresAt: Date;
  websocketUrl: string;
  owner: string;
  reason?: string;
  lines: number;
  bytes: number;
}

/** Lines that are lost. `from` and `to` are ISO 8601 times. */
export interface Missing {
  count?: number;
  from: string;
  to: string;
  reason: string;
}

export interface Stream extends AsyncIterable<LogMessage> {
  readonly session: Session;
  on(event: 'log', listener: (log: LogMessage) => void): this;
  on(event: 'ending', listener: (secondsRemaining: number) => void): this;
  /** The reason is `timeout`, `stopped`, `revoked`, `closed` or `error`. */
  on(event: 'end', listener: (reason: string) => void): this;
  on(event: 'missing', listener: (missing: Missing) => void): this;
  /** Comes between the last line of the old filter and the first of the new one. */
  on(event: 'filter', listener: (filters: Filters) => void): this;
  on(event: 'reconnecting', listener: (attempt: number, cause: TailwaterError) => void): this;
  on(event: 'error', listener: (error: TailwaterError) => void): this;
  // biome-ignore lint/complexity/noBannedTypes: any listener may be removed
  off(event: string, listener: Function): this;
  /** Replaces the filter. Resolves at the switch. */
  setFilter(filters: Filters): Promise<void>;
  /** Lets the session end that many seconds from now. */
  extend(timeout?: number): Promise<Session>;
  /** Ends the session for all viewers. */
  stop(): Promise<void>;
  /** Leaves the session, which goes on. */
  close(): void;
}

export interface Line {
  /** Nanoseconds since 1970. */
  timestamp: bigint;
  /** Labels of the stream, structured metadata and parsed fields. */
  labels: Record<string, string>;
  line: string;
}

export interface TailOptions {
  /** Start of the history. Default: an hour ago. */
  start?: Date | bigint;
  /** Most lines of history. Default: 100. */
  limit?: number;
  /** Seconds for which lines are held back for ordering. */
  delayFor?: number;
  /** The `resumeToken` of an earlier tail with the same query. */
  resume?: string;
  /** Acts like `close()`. */
  signal?: AbortSignal;
}

export interface Tail extends AsyncIterable<Line> {
  /** Continues after the last frame whose lines have all been handed out. */
  readonly resumeToken?: string;
  /** The query that `resumeToken` belongs to. */
  readonly query: string;
  /** Replaces the query. Resolves at the switch. */
  setQuery(query: string): Promise<void>;
  close(): void;
  on(event: 'log', listener: (line: Line) => void): this;
  /** The reason is `closed` or `error`. */
  on(event: 'end', listener: (reason: string) => void): this;
  on(event: 'missing', listener: (missing: Missing) => void): this;
  /** Comes between the last line of the old query and the first of the new one. */
  on(event: 'query', listener: (query: string) => void): this;
  on(event: 'reconnecting', listener: (attempt: number, cause: TailwaterError) => void): this;
  on(event: 'error', listener: (error: TailwaterError) => void): this;
  // biome-ignore lint/complexity/noBannedTypes: any listener may be removed
  off(event: string, listener: Function): this;
}

export interface QueryOptions {
  /** Default: an hour before `end`. For labels, the server's default. */
  start?: Date | bigint;
  /** Default: now. */
  end?: Date | bigint;
  /** Most lines of all pages together. Default: all. */
  limit?: number;
  /** Default: `backward`, the newest line first. */
  direction?: 'forward' | 'backward';
  /** Receives the server's warnings, which name the parts that an answer lacks. */
  onWarning?: (warning: string) => void;
  signal?: AbortSignal;
}

export interface ExpectOptions {
  /** A mark. Default: the start of the call. */
  after?: string;
  /** Runs after the mark. `withinMs` begins when it has ended. */
  action?: () => unknown;
  /** Default: 30,000. With 0, only the lines that have arrived are judged. */
  withinMs?: number;
  /** Fewest lines. Default: 1. */
  count?: number;
  /** Expect no line, and wait all of `withinMs`. */
  none?: boolean;
  /** Receives the reasons why a lack of lines may mislead. Default: `console.warn`. */
  onWarning?: (warning: string) => void;
  signal?: AbortSignal;
}

export interface Series {
  labels: Record<string, string>;
  values: [seconds: number, value: number][];
}

export interface Entry {
  line: string;
  /** A bigint is nanoseconds since 1970. Default: now. */
  timestamp?: Date | bigint;
  metadata?: Record<string, string>;
}

export interface Agent {
  id: string;
  name: string;
  status: 'online' | 'offline';
  lastSeen: Date;
  version: string;
}

export interface PusherOptions {
  /** Most lines of one push. Default: 1,000. */
  maxBatch?: number;
  /** Longest wait for a full batch. Default: 1,000. */
  maxWaitMs?: number;
  /** Most lines that wait. Default: 100,000. */
  maxBuffered?: number;
}

export interface Pusher {
  /** False if a line was dropped: the oldest for lack of room, or this one after `close()`. */
  log(entry: Entry | string): boolean;
  /** Sends the lines logged so far. Also throws the refusal of an earlier batch. */
  flush(): Promise<void>;
  /** Flushes, and drops what cannot be sent. */
  close(): Promise<void>;
  /** Lines that found no room, or that the server refused. */
  readonly dropped: number;
}

export class TailwaterClient {
  constructor(options?: ClientOptions);
  startStream(options: StreamOptions): Promise<Stream>;
  joinStream(sessionId: string): Promise<Stream>;
  /** The running sessions of the tenant, newest first. */
  sessions(): Promise<Session[]>;
  agents(): Promise<Agent[]>;
  tail(query: string, options?: TailOptions): Tail;
  /** Asks for a page when the lines of the last one are used up. */
  query(query: string, options?: QueryOptions): AsyncIterable<Line>;
  /** `step` is in seconds. */
  metrics(query: string, options?: QueryOptions & { step?: number }): Promise<Series[]>;
  labels(options?: QueryOptions): Promise<string[]>;
  labelValues(name: string, options?: QueryOptions): Promise<string[]>;
  /** The present moment in the order of arrival, for any query of the tenant. */
  mark(options?: { signal?: AbortSignal }): Promise<string>;
  /** Waits for lines after a mark. Rejects with the code `unexpected` if they are not so. */
  expect(query: string, options?: ExpectOptions): Promise<Line[]>;
  /** One push, with retries. */
  push(labels: Record<string, string>, entries: (Entry | string)[]): Promise<void>;
  pusher(labels: Record<string, string>, options?: PusherOptions): Pusher;
}

export class TailwaterError extends Error {
  constructor(message: string, details: { code: string; status?: number; retryAfterMs?: number; cause?: unknown });
  /** The HTTP status, if the server has answered. */
  status?: number;
  code: string;
  retryAfterMs?: number;
  /** Of a push with status 400: the lines that were not stored, if the server knows the number. */
  refusedLines?: number;
  /** With the codes `unexpected` and `incomplete`: the lines that have arrived. */
  lines?: Line[];
}

export { TailwaterClient as LogFleetClient };
