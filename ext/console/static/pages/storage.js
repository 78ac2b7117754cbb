import { sum } from "../cluster.js";
import { h } from "../dom.js";
import { bytes, capitalize, compact, count, duration, percent, plural, visible } from "../format.js";
import { reportChanges, status } from "../poll.js";
import { surveyCards, surveySources } from "../survey_cards.js";
import { badge, card, coverage, meter, muted, nodeLink, nodeName, show, stat, table } from "../widgets.js";

const REPAIRS_MAX = 25;

const storage = reportChanges("STORAGE");

const total = (nodes, name) => sum(nodes, ({ after }) => after[name]);
const rate = (nodes, name) => sum(nodes, ({ before, after, seconds }) => (before ? (after[name] - before[name]) / seconds : 0));

function cacheHits(nodes) {
  const hits = rate(nodes, "value_cache_hits"), lookups = hits + rate(nodes, "value_cache_misses");
  if (!nodes.some(({ before }) => before)) return muted("–");
  return lookups ? percent((100 * hits) / lookups) : muted("no lookups");
}

// The engine samples its live data now and then, so the figure may be missing or out of date.
function garbage({ engine_disk_bytes: disk, engine_live_data_bytes: live }) {
  return disk && live ? `≈ ${percent(Math.round(100 * Math.max(0, 1 - live / disk)))}` : muted("–");
}

function debt({ engine_compaction_pending_bytes: pending, engine_compactions_running: running }) {
  return pending ? badge("warn", `${bytes(pending)}, slows writes`) : muted(running ? "None, compacting" : "None");
}

const repairsOf = (nodes) => nodes.flatMap(({ node, after }) => after.repairs.map((repair) => ({ node, ...repair })));

function stats({ nodes }) {
  const pending = total(nodes, "engine_compaction_pending_bytes");
  const repairs = sum(nodes, ({ after }) => Math.max(after.repairs.length, after.replicas_to_rebuild)); // the list is limited
  return h("dl.card.stats", null,
    stat("Data files", bytes(total(nodes, "engine_disk_bytes")), " ", muted(`on ${coverage(nodes)}`)),
    stat("Compaction debt", pending ? bytes(pending) : "None"),
    stat("Value cache hits", cacheHits(nodes)),
    stat("Repairs and copies", count(repairs)));
}

// A member that sent no report keeps its row.
function nodeTable({ nodes }) {
  const members = status.value?.nodes ?? nodes.map(({ node }) => ({ id: node, up: true }));
  const rows = members.map((member) => ({ ...member, ...nodes.find(({ node }) => node === member.id) }));
  const reported = (cell) => (row) => (row.after ? cell(row.after, row) : muted("–"));
  const problem = ({ up, after }) => (after ? after.engine_files_damaged > 0 && badge("bad", plural(after.engine_files_damaged, "damaged file"))
    : up ? badge("plain", "No report") : badge("bad", "Down"));
  return table("Storage", rows, (row) => row.id, {
    Node: (row) => [nodeLink(row.id), " ", problem(row)],
    ">Data files": reported((now) => bytes(now.engine_disk_bytes)),
    ">Garbage": reported(garbage),
    ">Memtables": reported((now) => bytes(now.memtable_bytes)),
    ">WAL": reported((_, row) => bytes(row.wal_bytes ?? 0)),
    ">Free": reported((now) => bytes(now.disk_free_bytes)),
    ">Compaction debt": reported(debt),
    ">Value cache": reported((now) => [bytes(now.value_cache_bytes), muted(` of ${bytes(now.value_cache_limit_bytes)}`)]),
    ">Disk waits/s": reported((_, row) => (row.before ? compact(rate([row], "read_cache_misses")) : muted("–"))),
    ">Cache hits": reported((_, row) => cacheHits([row])),
  });
}

function repairState(repair) {
  if (repair["has-lost-keys"]) return [badge("bad", "Unreadable keys"), h("small", null, "If a node is down, copy its data directory and start it. Otherwise run synod repair.")];
  if (repair.from) return [badge("busy", repair.reason ? "Repairing" : "Copying"), muted(` from node ${repair.from}`)];
  if (repair["lacks-source"]) return [badge("bad", "No source"), h("small", null, "Start a node that has this group.")];
  return badge("warn", "Waiting");
}

function repairCard(repairs) {
  const urgency = (repair) => repair["has-lost-keys"] + repair["lacks-source"];
  const rows = repairs.sort((a, b) => urgency(b) - urgency(a) || b.from - a.from).slice(0, REPAIRS_MAX);
  return card("Repairs and copies", repairs.length > rows.length && `The first ${rows.length}`,
    table("Repairs", rows, ({ node, group }) => `${node} ${group}`, {
      Replica: ({ node, group }) => [nodeName(node), muted(` group ${group}`)],
      State: repairState,
      Cause: ({ reason }) => h("span.wrap", null, capitalize(visible(reason || "the replica is new, or too far behind", 300))),
      ">Progress": (repair) => (repair.from ? [h("span.share", null, meter(repair.percent / 100, "Progress"), `${repair.percent}%`),
        h("small", null, `${bytes(repair.bytes)} in ${duration(repair.ms)}`)] : muted("–")),
    }));
}

export default {
  title: "Storage",
  icon: "M4 6c0-4 16-4 16 0s-16 4-16 0v12c0 4 16 4 16 0V6M4 12c0 4 16 4 16 0",
  sources: () => [storage, ...surveySources()],
  render(refresh) {
    const repairs = repairsOf(storage.value?.nodes ?? []);
    return [
      storage.value && stats(storage.value),
      repairs.length > 0 && repairCard(repairs),
      card("Disks and caches", "Hits and waits over the last 10 s", show(storage, nodeTable)),
      surveyCards(refresh),
    ];
  },
};
