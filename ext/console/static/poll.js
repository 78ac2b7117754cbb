// The data that the pages show. Each source is polled separately, so that a command that waits for
// a majority does not delay the others.
import { Refused, ReplyError, call } from "./api.js";

const TIMEOUT_MS = 4000;
const DENIED_PAUSE_MS = 60_000; // Each denial counts as an error of the cluster.
export const WINDOW_MS = 10_000;

export const polling = { paused: false };

// `value` is the last result, or undefined. `error` describes the last poll's failure, if any.
export class Source {
  value;
  error = null;
  rejected = false; // The node answered, with an error.
  denied = false;
  unauthenticated = false;
  updatedMs = 0;
  #load;
  #loading = false;
  #failedMs = 0;

  constructor(load) {
    this.#load = load;
  }

  // Returns true if it polled, and false if an earlier poll is still running or was denied.
  async poll() {
    if (this.#loading || (this.denied && Date.now() - this.#failedMs < DENIED_PAUSE_MS)) return false;
    this.#loading = true;
    try {
      this.value = await this.#load(this.value);
      Object.assign(this, { error: null, rejected: false, denied: false, unauthenticated: false, updatedMs: Date.now() });
    } catch (error) {
      this.#fail(error);
    }
    this.#loading = false;
    return true;
  }

  #fail(error) {
    const unanswered = error.name === "TimeoutError" || /fetch|load failed/i.test(error.message);
    const answered = error instanceof ReplyError || error instanceof Refused;
    if (!answered && !unanswered) console.error(error);
    const isSlow = error.name === "TimeoutError" && this !== status && !status.error;
    this.error = answered ? error.message : isSlow ? "The request is waiting for other nodes." : "The node did not answer.";
    this.#failedMs = Date.now();
    this.rejected = answered;
    this.denied = error instanceof ReplyError && error.message.startsWith("NOPERM");
    this.unauthenticated = error.status === 401;
    if (this.denied) this.value = undefined;
  }
}

export const ask = (...command) => call(command, TIMEOUT_MS);

// Returns {nodes: the ids that answered, rows: [{node, row}]} for a list that each node keeps.
export async function gather(subject) {
  const lists = Object.entries(await ask("SYNOD", "GATHER", subject)).filter(([, rows]) => Array.isArray(rows));
  return {
    nodes: lists.map(([node]) => Number(node)),
    rows: lists.flatMap(([node, rows]) => rows.map((row) => ({ node: Number(node), row }))),
  };
}

// Returns a source for a report with cumulative counters. Its value has `nodes`, a list of {node,
// after, before, seconds}: the latest report, and one from up to WINDOW_MS earlier, if the node has
// sent one since it started.
export function reportChanges(subject) {
  return new Source(async (previous) => {
    const latest = { reports: await ask("SYNOD", "GATHER", subject), ms: performance.now() };
    const earlier = (previous?.samples ?? []).filter(({ ms }) => latest.ms - ms <= WINDOW_MS);
    const nodes = Object.entries(latest.reports).map(([node, after]) => {
      const startedMs = latest.ms - after["uptime-ms"];
      const before = earlier.find(({ reports, ms }) => ms > startedMs && reports[node]?.["uptime-ms"] < after["uptime-ms"])?.reports[node];
      return { node: Number(node), after, before, seconds: (after["uptime-ms"] - before?.["uptime-ms"]) / 1000 };
    });
    return { samples: [...earlier, latest], nodes };
  });
}

export const status = new Source(async () => JSON.parse(await ask("SYNOD", "STATUS")));
export const events = new Source(async () => (await ask("SYNOD", "EVENTS")).reverse());
export const openIncidents = new Source(() => gather("INCIDENTS"));
export const hotKeys = new Source(() => gather("HOT"));
export const slowLog = new Source(() => gather("SLOW"));
export const transactions = new Source(() => gather("TXNS"));
export const sites = new Source(async () => (await ask("SYNOD", "SITES")).map(
  ([name, state, error, db, silentMs, lagMs, delayMs, pending, gaps, lost]) => ({ name, state, error, db, silentMs, lagMs, delayMs, pending, gaps, lost })));
