// Draws the reply of TRACE as a timeline. src/cli/admin/trace_diagram.c reads the same text.
// A step is {name, kind, where, from, to, detail, chosen}, with times in microseconds. A step
// without `to` is an instant.
import { h } from "./dom.js";
import { capitalize, micros, plural } from "./format.js";

const STEPS_MAX = 200;
const PHASE_KINDS = { PREPARE: "accept", DECIDE: "decide", COMMIT: "decide", FINISH: "finish", ANSWER: "reply" };

function leaderSteps(events, leader) {
  const find = (pattern) => events.find(({ text }) => pattern.test(text));
  const proposal = find(/^leader: proposes/), where = `node ${leader}`;
  return events.flatMap(({ at, text }) => {
    const follower = text.match(/^Accept sent to node (\d+)/)?.[1];
    if (follower) {
      const to = find(new RegExp(`^Accepted by node ${follower}\\b`))?.at;
      return { name: "Accept", kind: "accept", where: `node ${follower}`, from: at, to,
        detail: to === undefined ? "sent; the reply did not wait for this replica" : "accepted and on disk" };
    }
    if (text.startsWith("leader: node"))
      return { name: "Evaluate", kind: "local", where, from: at, to: proposal?.at, detail: "the leader runs the command" };
    if (text.startsWith("leader: nothing written"))
      return { name: "Confirm", kind: "decide", where, from: at, detail: "a lease or quorum confirms the leader" };
    if (text.startsWith("on disk at node"))
      return { name: "Write WAL", kind: "finish", where, from: proposal?.at ?? at, to: at, detail: "on the leader's disk" };
    if (text.startsWith("chosen"))
      return { name: "Chosen", kind: "decide", where, from: at, detail: "on disk at a majority, and applied" };
    return [];
  });
}

// The leader's times count from its own start. The time that they do not account for is taken as
// network latency, half in each direction.
function parseSingleGroup(lines, replied) {
  const [, slot, group] = lines[0].match(/^hash: slot (\d+), group (\d+)/) ?? [];
  const [, entry, leader] = lines[1]?.match(/^route: asked node (\d+), leader node (\d+)/) ?? [];
  if (!slot || !entry) return null;
  const events = lines.map((line) => line.match(/^\s*\+([\d.]+) us\s+(.*)/)).filter(Boolean);
  const last = Math.max(0, ...events.map((match) => Number(match[1])));
  const oneWay = entry === leader ? 0 : Math.max(0, replied - last) / 2;
  const steps = leaderSteps(events.map(([, at, text]) => ({ at: Number(at) + oneWay, text })), leader);
  if (entry !== leader)
    steps.unshift({ name: "Forward", kind: "local", where: `node ${entry}`, from: 0, to: oneWay, detail: "to the leader (estimated)" });
  steps.sort((a, b) => a.from - b.from);
  steps.push({ name: "Reply", kind: "reply", where: `node ${entry}`, from: replied, detail: "to the client" });
  return { summary: `One group: slot ${slot} is in group ${group}, which node ${leader} leads.`, steps };
}

function parseTransaction(lines) {
  const [, groups, coordinator] = lines[0].match(/^transaction over (\d+) groups?, coordinated by node (\d+)/) ?? [];
  if (!groups) return null;
  const steps = [];
  for (const line of lines) {
    const [, from, to, phase, where, detail] = line.match(/^\s*([\d.]+)\s+([\d.]+|-)\s+([A-Z]+)\s+(.*?): (.*)/) ?? [];
    const chosen = line.match(/^\s*entry \d+:.*chosen \+([\d.]+)/)?.[1], step = steps.at(-1);
    if (phase)
      steps.push({ name: phase === "ANSWER" ? "Reply" : capitalize(phase.toLowerCase()), kind: PHASE_KINDS[phase] ?? "local",
        where, detail, from: Number(from), to: to === "-" ? undefined : Number(to) });
    else if (chosen && step?.to !== undefined)
      step.chosen = Math.min(step.to, (step.from + step.to + Number(chosen)) / 2);
  }
  const protocol = steps.some((step) => step.name === "Prepare") ? "Two-phase commit" : "A transaction";
  return { summary: `${protocol} over ${plural(Number(groups), "group")}, coordinated by node ${coordinator}.`, steps };
}

function stepRow(step, percent, replied) {
  const instant = step.to === undefined;
  return h(`tr.${step.kind}`, null,
    h("th", { scope: "row" }, h("strong", null, step.name), " ", h("span.muted", null, step.where), h("small", null, step.detail)),
    h("td.track", null, h("div", { "aria-hidden": "true" },
      h("span.replied", { style: `left: ${percent(replied)}` }),
      h(instant ? "span.instant" : "span.bar",
        { style: `left: ${percent(step.from)};${instant ? "" : `width: ${percent(step.to - step.from)}`}` }),
      step.chosen !== undefined && h("span.chosen", { style: `left: ${percent(step.chosen)}` }))),
    h("td.right", null, instant ? `at ${micros(step.from)}` : micros(step.to - step.from),
      !instant && h("small", null, `from ${micros(step.from)}`)));
}

// Returns the timeline for the text lines of a trace, or null if their format is unknown.
export function timeline(lines) {
  const replied = Number(lines.join("\n").match(/^total at node \d+: ([\d.]+)/m)?.[1] ?? 0);
  const trace = lines.length && (parseTransaction(lines) ?? parseSingleGroup(lines, replied));
  if (!trace) return null;
  const steps = trace.steps.slice(0, STEPS_MAX), hidden = trace.steps.length - steps.length;
  const end = Math.max(replied, 1, ...steps.map((step) => step.to ?? step.from));
  const percent = (us) => `${((100 * us) / end).toFixed(2)}%`;
  return h("div.timeline", null,
    h("p", null, trace.summary, " The reply was ready after ", h("strong", null, micros(replied)), "."),
    h("table", null,
      h("thead", null, h("tr", null, h("th", { scope: "col" }, "Step"),
        h("th.track", { scope: "col" }, h("div.axis", null, ["0", micros(end / 2), micros(end)].map((text) => h("span", null, text)))),
        h("th.right", { scope: "col" }, "Time"))),
      h("tbody", null, steps.map((step) => stepRow(step, percent, replied)))),
    h("p.muted", null, "The dashed line marks the reply.",
      steps.some((step) => step.chosen) && " A diamond on a bar marks when Paxos chose that step's log entry.",
      hidden > 0 && ` ${plural(hidden, "further step")} did not fit; see the text below.`));
}
