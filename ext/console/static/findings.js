// The findings of `synod doctor`, which the nodes compute: their source, their card, and their part
// in the health line.
import { ReplyError } from "./api.js";
import { h } from "./dom.js";
import { capitalize, list, micros, plural, visible } from "./format.js";
import { Source, ask, status } from "./poll.js";
import { badge, card, empty, muted, show, table } from "./widgets.js";

const REFRESH_MS = 5000;
const ROWS_MAX = 50;
const NAMED_NODES_MAX = 3;
const TONES = { critical: "bad", warning: "warn", unchecked: "plain", advice: "plain" }; // the most urgent first

// Equal findings of several nodes become one.
function merge(all) {
  const rows = new Map(), urgency = (row) => Object.keys(TONES).indexOf(row.severity);
  for (const finding of all) {
    const key = [finding.severity, finding.text, finding.detail, finding.fix].join();
    if (!rows.has(key)) rows.set(key, { ...finding, nodes: [] });
    if (finding.node) rows.get(key).nodes.push(finding.node);
  }
  return [...rows.values()].sort((a, b) => urgency(a) - urgency(b));
}

// The value is {rows, slowUs, missing}. `missing` lists the running nodes whose findings are unknown.
const findings = new Source(async () => {
  const { cluster, nodes } = status.value;
  const local = JSON.parse(await ask("SYNOD", "STATUS", "FINDINGS"));
  if (!local.findings) throw new ReplyError("This node is too old to report findings.");
  const others = await ask("SYNOD", "GATHER", "FINDINGS").catch(() => ({}));
  others[cluster.self] = "[]";
  return { rows: merge([...local.findings, ...Object.values(others).flatMap((text) => JSON.parse(text))]),
    slowUs: local.slow_us, missing: nodes.filter(({ id, up }) => up && !others[id]).map(({ id }) => id) };
});

let asked = { ms: 0 };

// Every node works for this report, so it is polled less often, unless the status has changed.
export function findingSources() {
  const summary = status.value?.cluster.summary;
  if (!summary || (summary === asked.summary && Date.now() - asked.ms < REFRESH_MS)) return [];
  asked = { summary, ms: Date.now() };
  return [findings];
}

export const problems = () => findings.value?.rows.filter(({ severity }) => TONES[severity] !== "plain") ?? [];

const nodesText = (ids) => (ids.length > NAMED_NODES_MAX ? plural(ids.length, "node")
  : `${ids.length === 1 ? "Node" : "Nodes"} ${list([...ids].sort((a, b) => a - b))}`);

// Returns [tone, headline, sentence] for a cluster in the state ok. The finding about latency covers
// a minute, so the headline also follows `p99Us`, the figure that is shown beside it.
export function verdict(summary, p99Us) {
  const [worst, ...more] = problems(), known = !findings.error && findings.value;
  if (worst) {
    const text = capitalize(`${worst.nodes.length ? `${nodesText(worst.nodes)}: ` : ""}${visible(worst.text, 320)}`);
    return [TONES[worst.severity], "Needs attention", `${text}${more.length ? ` (and ${more.length} more)` : ""}. ${summary}`];
  }
  if (known && p99Us > known.slowUs) return ["warn", "Slow", `The p99 latency is ${micros(p99Us)}. ${summary}`];
  const isComplete = known && !known.missing.length && known.rows.every(({ severity }) => severity !== "unchecked");
  return isComplete ? ["good", "Healthy", summary] : ["plain", "Available", `${summary} Some checks are incomplete.`];
}

const withCode = (text) => visible(text, 600).split("`").map((part, i) => (i % 2 ? h("code", null, part) : part));

const findingTable = (rows) => table("Findings", rows, (row, index) => `${row.id} ${index}`, {
  Severity: (row) => badge(TONES[row.severity] ?? "warn", capitalize(visible(row.severity))),
  Where: (row) => (row.nodes.length ? nodesText(row.nodes) : "Cluster"),
  Finding: (row) => h("span.wrap.wide", null, withCode(capitalize(row.text)), row.detail && muted(`: ${visible(row.detail, 512)}`)),
  Remedy: (row) => h("span.wrap.wide", null, withCode(row.fix)),
});

export const findingCard = () => card("Findings", "As in synod doctor", show(findings, ({ rows, missing }) => [
  missing.length > 0 && h("p.problem", null, badge("plain", "Unchecked"),
    ` ${nodesText(missing)} sent no findings, because of a delay or this user's rights.`),
  rows.length ? findingTable(rows.slice(0, ROWS_MAX)) : empty("There is no finding."),
  rows.length > ROWS_MAX && h("p.problem.more", null, `synod doctor lists ${rows.length - ROWS_MAX} more.`),
]));
