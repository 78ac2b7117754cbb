// Finds the largest keys of a database, and what its keys' prefixes take, with SCAN ... WITHSIZES.
// The server lists only the keys that the user may read.
//
// A small database is scanned whole. Of a large one, the survey samples the fullest slots and the
// rest separately, and scales each sample to the totals of SYNOD GATHER SLOTS. A sample misses a few
// large keys, so the survey also searches for those: in all slots if it can, and otherwise in the
// fullest. It visits fewer than a million keys, whatever the size of the database.
import { ReplyError, call } from "./api.js";
import { SLOTS, sum } from "./cluster.js";
import { ask } from "./poll.js";

const LARGEST_MAX = 10;
const WHOLE_KEYS_MAX = 50_000;
const FULLEST_MAX = 16; // each node reports one more
const RUNS = 16;
const SAMPLE_KEYS = 1000; // of each run, and of each of the fullest slots
const SEARCH_KEYS_MAX = 600_000;
const SEARCH_SLOT_KEYS_MAX = 200_000;
const LARGE_KEYS_MAX = 5000; // A key is large if it has more than one part in this many.
const SAMPLE_ERROR_MAX = 1.25;
const PAGE_KEYS_MAX = 5000;
const NAME_LENGTH_MAX = 300;
const CURSORS_PER_SLOT = 2 ** 39;

const size = (keys) => sum(keys, (key) => key.bytes);
const largestOf = (keys) => [...keys].sort((a, b) => b.bytes - a.bytes).slice(0, LARGEST_MAX);

// Returns [{db, keys, bytes, fullest: [{slot, keys, bytes}]}], or null if the user may not see them.
export async function fetchDatabases() {
  let reports;
  try {
    reports = Object.values(await ask("SYNOD", "GATHER", "SLOTS"));
  } catch (error) {
    if (error.message.startsWith("NOPERM")) return null;
    throw error;
  }
  if (sum(reports, (report) => report.slots) !== SLOTS)
    throw new ReplyError("The leader of some group sent no report. It may be down.");
  const all = reports.flatMap((report) => report.databases);
  return [...new Set(all.map(({ db }) => db))].sort((a, b) => a - b).map((db) => {
    const parts = all.filter((part) => part.db === db);
    return { db, keys: sum(parts, (part) => part.keys), bytes: size(parts),
      fullest: parts.flatMap((part) => part.fullest).map(([slot, keys, bytes]) => ({ slot, keys, bytes })).sort((a, b) => b.bytes - a.bytes) };
  });
}

// Visits up to `keysMax` keys of the slots [from, to), and lists those of at least `bytesMin`. It
// leaves out the slots in `skip`, at the cost of one more page for each.
async function scan(db, { from, to, keysMax, bytesMin = 0, skip = new Set() }) {
  const keys = [];
  let cursor = from * CURSORS_PER_SLOT, visited = 0, pageKeys = PAGE_KEYS_MAX;
  while (cursor < to * CURSORS_PER_SLOT) {
    const slot = Math.floor(cursor / CURSORS_PER_SLOT), count = Math.min(pageKeys, keysMax - visited);
    if (skip.has(slot)) {
      cursor = (slot + 1) * CURSORS_PER_SLOT;
      continue;
    }
    if (count <= 0) return { keys, visited, complete: false };
    const page = await call(["SCAN", cursor, "COUNT", count, "MINSIZE", bytesMin, "WITHSIZES"], undefined, db).catch((error) => {
      if (count === 1 || !error.message.includes("the replies exceed")) throw error;
      pageKeys = Math.ceil(count / 10); // the names are long
    });
    if (!page) continue;
    const found = page[1].map(([name, type, bytes, at]) => ({ name: name.slice(0, NAME_LENGTH_MAX), type, bytes, slot: at }));
    keys.push(...found.filter((key) => key.slot < to && !skip.has(key.slot)));
    visited += count - found.filter((key) => skip.has(key.slot)).length;
    cursor = Number(page[0]) || Infinity;
  }
  return { keys, visited, complete: true };
}

// Lets the keys of `sample` stand for `total`. Bytes that they cannot explain are left out, because
// those belong to keys of another kind.
function scaled(sample, total) {
  const [keys, bytes] = [total.keys / sample.length, total.bytes / size(sample)].map((factor) => Math.max(1, factor));
  return sample.map((key) => ({ name: key.name, keys, bytes: key.bytes * (bytes > keys * SAMPLE_ERROR_MAX ? keys : bytes) }));
}

const exact = (keys) => keys.map(({ name, bytes }) => ({ name, keys: 1, bytes }));

async function sampleRest(db, skip) {
  const keys = [];
  for (let from = 0; from < SLOTS; from += SLOTS / RUNS)
    keys.push(...(await scan(db, { from, to: from + SLOTS / RUNS, keysMax: SAMPLE_KEYS, skip })).keys);
  return keys;
}

// Moves the part's keys of at least `bytesMin` from its sample to `large`, as far as the search gets.
// Returns the number of keys that it has visited.
async function search(db, part, range) {
  const { keys, visited, complete } = await scan(db, range);
  const names = new Set(keys.map(({ name }) => name));
  Object.assign(part, { large: keys, sample: part.sample.filter(({ name }) => !names.has(name)), complete });
  return visited;
}

async function estimate(db, total) {
  const slots = [];
  for (const slot of total.fullest.slice(0, FULLEST_MAX)) {
    const { keys, complete } = await scan(db, { from: slot.slot, to: slot.slot + 1, keysMax: SAMPLE_KEYS });
    slots.push({ ...slot, sample: keys, large: [], complete });
  }
  const skip = new Set(slots.map(({ slot }) => slot));
  const rest = { keys: total.keys - sum(slots, ({ keys }) => keys), bytes: total.bytes - size(slots), sample: await sampleRest(db, skip), large: [] };
  const seen = () => [rest, ...slots].flatMap(({ sample, large }) => [...sample, ...large]);
  const scanned = seen().length;
  const bytesMin = Math.min((largestOf(seen()).at(-1)?.bytes ?? 0) + 1, Math.ceil(total.bytes / LARGE_KEYS_MAX));
  let keysLeft = SEARCH_KEYS_MAX;
  for (const slot of slots.filter(({ complete }) => !complete)) {
    const keysMax = Math.min(keysLeft, SEARCH_SLOT_KEYS_MAX, slot.keys + SAMPLE_KEYS);
    keysLeft -= await search(db, slot, { from: slot.slot, to: slot.slot + 1, keysMax, bytesMin });
  }
  if (rest.keys <= keysLeft) await search(db, rest, { from: 0, to: SLOTS, keysMax: keysLeft + FULLEST_MAX * PAGE_KEYS_MAX, bytesMin, skip });
  const unseen = slots.filter(({ complete, sample, large }) => !complete || sample.length + large.length === 0);
  const shares = [rest, ...slots].flatMap(({ keys, bytes, sample, large }) =>
    [...exact(large), ...scaled(sample, { keys: keys - large.length, bytes: bytes - size(large) })]);
  const unseenBytes = total.bytes - size(shares);
  return {
    kind: "estimate", total, scanned, largest: largestOf(seen()), shares,
    unseenBytes: unseenBytes > total.bytes / 100 ? unseenBytes : 0,
    unseenBytesMax: Math.max(rest.complete ? 0 : total.fullest[FULLEST_MAX]?.bytes ?? 0, ...unseen.map(({ bytes, large }) => bytes - size(large))),
  };
}

// `total` is the database's entry from fetchDatabases, if there is one. The result has:
//   kind            "whole", "estimate", or "start" for the first keys of a scan, without totals
//   scanned         the number of keys on which `shares` is based
//   largest         [{name, type, bytes}]; an estimate may lack keys of up to `unseenBytesMax`
//   shares          [{name, keys, bytes}]: sampled keys, and what each stands for
//   unseenBytes     the size of the keys for which no share stands
export async function survey(db, total) {
  if (total?.keys >= WHOLE_KEYS_MAX) return estimate(db, total);
  const { keys, complete } = await scan(db, { from: 0, to: SLOTS, keysMax: WHOLE_KEYS_MAX });
  return { kind: complete ? "whole" : "start", total, scanned: keys.length, largest: largestOf(keys), shares: exact(keys) };
}

// Adds the shares up by the first `depth` parts of their names. The last part of a name is no prefix.
export function byPrefix(shares, depth) {
  const rows = new Map();
  for (const { name, keys, bytes } of shares) {
    const prefix = name.split(":").slice(0, -1).slice(0, depth).map((part) => `${part}:`).join("");
    const row = rows.get(prefix) ?? { prefix, keys: 0, bytes: 0 };
    row.keys += keys;
    row.bytes += bytes;
    rows.set(prefix, row);
  }
  return [...rows.values()].sort((a, b) => b.bytes - a.bytes);
}
