import type { ConnectionOptions } from "node:tls";
import type { ChainableCommander, RedisCommander } from "ioredis";

/** These commands change their connection, so a pooled client rejects them. */
type Stateful = "auth" | "hello" | "select" | "reset" | "quit" | "readonly" | "multi" | "exec"
  | "discard" | "watch" | "unwatch" | "subscribe" | "psubscribe" | "ssubscribe" | "sync" | "psync";

/** The command methods of ioredis, with its usual reply types. */
export interface Commands extends Omit<RedisCommander, Stateful> {}

export interface ClientOptions {
  /** These three override the parts of the URL. */
  username?: string;
  password?: string;
  db?: number;
  /** For a rediss:// URL, such as { ca }. */
  tls?: ConnectionOptions;
  /** How long a request is retried before Unavailable or OutcomeUnknown. Default: 30,000 ms. */
  retryMs?: number;
}

export interface LockOptions {
  /** The lock expires this long after its last renewal. Default: 15,000 ms. */
  ttlMs?: number;
  /** How long to wait before LockTimeout. Default: forever. */
  waitMs?: number;
  /** The text that holder() reports. Default: HOST:PID. */
  label?: string;
  /** Cancels the waiting. */
  signal?: AbortSignal;
}

/** One acquisition of a lock, which is renewed until release(). */
export interface Lock {
  readonly name: string;
  /** The fencing token, which is greater than the tokens of all earlier holders. */
  readonly token: number;
  /** Becomes false for good once the lock may have expired, and is right at once after a pause. */
  readonly held: boolean;
  /** Is aborted with LockLost when the lock is lost or released. */
  readonly signal: AbortSignal;
  /**
   * Makes the transaction `tx` fail with LockLost instead of committing, unless the lock is held.
   * It is thus ordered before all transactions of later holders, however long this process pauses.
   */
  check(tx: Commands): Promise<void>;
  /** Releases the lock. If no node replies, the lock expires instead. */
  release(): Promise<void>;
}

export interface Client extends Commands {}

/**
 * Writes are retried across failovers and applied exactly once. A retry may reorder commands that
 * are in flight together, so await a command before you send one that depends on it.
 */
export class Client {
  /** `url` is [redis[s]://][[USER]:PASSWORD@]HOST:PORT[,HOST:PORT...][/DB]. */
  constructor(url: string, options?: ClientOptions);
  /** Closes all connections. Requests in flight fail, and locks expire. */
  close(): void;
  /** Collects commands, which exec() applies exactly once with MULTI and EXEC. */
  multi(commands?: unknown[][]): ChainableCommander;
  /** The same as multi(), because one token must cover all commands. */
  pipeline(commands?: unknown[][]): ChainableCommander;
  /**
   * Calls fn between BEGIN and COMMIT, and resolves to the result of the call that was applied.
   * An aborted attempt calls fn again, so fn must have no effects outside `tx`. If fn throws,
   * nothing is applied. Each attempt may take `timeoutMs`, by default 10,000 ms.
   */
  transaction<T>(fn: (tx: Commands) => T | Promise<T>,
    options?: { timeoutMs?: number }): Promise<T>;
  /** Acquires the lock in the key `name`. The caller must release it. */
  lock(name: string, options?: LockOptions): Promise<Lock>;
  /** Calls fn while holding the lock. Rejects with LockLost if the lock was lost meanwhile. */
  withLock<T>(name: string, fn: (lock: Lock) => T | Promise<T>, options?: LockOptions): Promise<T>;
  /**
   * Yields a Lock each time that this candidate becomes the leader. The candidate resigns at the
   * end of the loop's body, and then runs for election again.
   */
  campaign(name: string, label: string,
    options?: Pick<LockOptions, "ttlMs" | "signal">): AsyncGenerator<Lock, never>;
  /** Resolves to the lock's holder or the election's leader, or to null. */
  holder(name: string): Promise<{ label: string; token: number } | null>;
}

/** The base of this package's errors. Error replies are ioredis's ReplyError. */
export class SynodError extends Error {}
/** The request failed until its retries ended. It was not applied. */
export class Unavailable extends SynodError {}
/** The request may or may not have been applied. It was not applied twice. */
export class OutcomeUnknown extends SynodError {}
/** The lock was not acquired in time. */
export class LockTimeout extends SynodError {}
/** The lock has expired or was released, so another client may hold it. */
export class LockLost extends SynodError {}
