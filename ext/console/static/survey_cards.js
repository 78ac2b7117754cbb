// The cards with the results of a survey (survey.js). A survey runs only when the user asks for one.
import { sum } from "./cluster.js";
import { h } from "./dom.js";
import { bytes, clock, compact, count, plural, visible } from "./format.js";
import { Source } from "./poll.js";
import { byPrefix, fetchDatabases, survey } from "./survey.js";
import { badge, card, code, empty, meter, muted, show, table } from "./widgets.js";

const PREFIXES_MAX = 15;
const REFRESH_MS = 30_000;
const DEPTHS = ["a:", "a:b:", "a:b:c:"];

const view = { db: 0, depth: 1, running: false, error: null, result: null };

export const databases = new Source(fetchDatabases);

// Each node visits all its slots for this report, so it is polled less often.
export const surveySources = () => (Date.now() - databases.updatedMs < REFRESH_MS ? [] : [databases]);

async function measure(refresh) {
  if (view.running) return;
  const { db } = view;
  Object.assign(view, { running: true, error: null, result: null });
  refresh();
  try {
    databases.value = await fetchDatabases();
    const result = await survey(db, databases.value?.find((one) => one.db === db));
    view.result = { ...result, db, ms: Date.now(), prefixes: new Map() };
  } catch (error) {
    view.error = error.message;
  }
  view.running = false;
  refresh();
}

// Without the right to list the databases, the user enters a number.
function databaseField(all) {
  const onchange = (event) => (view.db = Number(event.target.value));
  if (!all) return h("input", { type: "number", min: 0, max: 63, value: view.db, onchange });
  const listed = all.length ? all : [{ db: 0, keys: 0, bytes: 0 }];
  if (!listed.some(({ db }) => db === view.db)) view.db = listed[0].db;
  return h("select", { onchange }, listed.map(({ db, keys, bytes: size }) =>
    h("option", { value: db, "data-key": db, selected: db === view.db }, `${db}: ${compact(keys)} keys, ${bytes(size)}`)));
}

function coverage({ kind, scanned, total, db, ms }) {
  const when = `in database ${db}, at ${clock(ms)}.`;
  if (kind === "estimate") return [badge("plain", "Estimate"), ` From ${count(Math.min(scanned, total.keys))} of ${count(total.keys)} keys ${when}`];
  if (kind === "start")
    return [badge("warn", "Partial"), ` The scan stopped after ${plural(scanned, "key")} ${when} An estimate for all keys needs the right to run HOTKEYS GET.`];
  return [badge("good", "Scanned"), total ? ` The ${plural(scanned, "key")} ${when}` : ` The ${plural(scanned, "key")} that you may read ${when}`];
}

function progress() {
  if (view.running) return [badge("busy", "Measuring"), " This takes a few seconds."];
  if (view.error) return [badge("warn", "Failed"), " ", visible(view.error, 400)];
  return view.result ? coverage(view.result) : "Finds the largest keys and the space by prefix. A large database is sampled.";
}

function prefixCard(result, refresh) {
  if (!result.prefixes.has(view.depth)) result.prefixes.set(view.depth, byPrefix(result.shares, view.depth));
  const all = result.prefixes.get(view.depth), rest = all.slice(PREFIXES_MAX);
  const unseen = result.unseenBytes > 0 ? [{ isUnseen: true, bytes: result.unseenBytes }] : [];
  const total = sum([...all, ...unseen], (row) => row.bytes);
  const other = rest.length ? [{ keys: sum(rest, (row) => row.keys), bytes: sum(rest, (row) => row.bytes) }] : [];
  const about = result.kind === "estimate" ? "≈ " : "";
  const onchange = (event) => {
    view.depth = Number(event.target.value);
    refresh();
  };
  const depth = h("label.inline", null, "Group by", h("select", { onchange },
    DEPTHS.map((text, i) => h("option", { value: i + 1, "data-key": text, selected: i + 1 === view.depth }, text))));
  return card("Space by prefix", depth, table("Prefixes", [...all.slice(0, PREFIXES_MAX), ...other, ...unseen], (row) => row.prefix ?? (row.isUnseen ? "unseen" : "other"), {
    Prefix: ({ prefix, isUnseen }) => (prefix ? code(prefix, 60) : muted(isUnseen ? "Large keys that the sample missed" : prefix === "" ? "No prefix" : "All others")),
    Share: (row) => h("span.share", null, meter(row.bytes / total, "Share of the size"), `${Math.round((100 * row.bytes) / total) || "< 1"}%`),
    ">Keys": (row) => (row.isUnseen ? "–" : about + compact(row.keys)),
    ">Size": (row) => about + bytes(row.bytes),
  }));
}

function largestCard({ largest, unseenBytesMax }) {
  return card("Largest keys", null, table("Largest keys", largest, (_, index) => index, {
    Key: (key) => code(key.name, 100),
    Type: (key) => visible(key.type),
    ">Size": (key) => bytes(key.bytes),
  }), unseenBytesMax > largest.at(-1).bytes && h("p.problem.more", null,
    `Keys of up to ${bytes(unseenBytesMax)} may be missing here. A full SCAN with MINSIZE finds them.`));
}

export const surveyCards = (refresh) => [
  card("Space by key", "One replica, before compression",
    show(databases, (all) => h("div.toolbar", null, h("label", null, "Database", databaseField(all)),
      h("button.primary", { onclick: () => measure(refresh) }, "Measure"), h("p.muted", { role: "status" }, progress()))),
    view.result?.largest.length === 0 && empty("There is no key to show.")),
  view.result?.largest.length > 0 && h("div.columns.top", null, prefixCard(view.result, refresh), largestCard(view.result)),
];
