// Draws the reply of TRACE FIELDS (docs/reference/trace.md) as a timeline.
// A step is {name, kind, where, from, to, detail, chosen}, with times in microseconds. A step
// without `to` is an instant.
import { h } from "./dom.js";
import { capitalize, micros, plural } from "./format.js";

const STEPS_MAX = 200;
const PHASE_KINDS = { PREPARE: "accept", DECIDE: "decide", COMMIT: "decide", FINISH: "finish", ANSWER: "reply" };

function leaderSteps(events, leader) {
  const find = (kind, node) => events.find((event) => event.step === kind && event.node === node)?.at;
  const proposed = find("propose", leader);
  return events.flatMap(({ step, node, at }) => {
    const where = `node ${node}`;
    if (step === "accept") {
      const to = find("on-disk", node);
      return { name: "Accept", kind: "accept", where, from: at, to,
        detail: to === undefined ? "sent; the reply did not wait for this replica" : "accepted and on disk" };
    }
    if (step === "evaluate")
      return { name: "Evaluate", kind: "local", where, from: at, to: proposed, detail: "the leader runs the command" };
    if (step === "confirm")
      return { name: "Confirm", kind: "decide", where, from: at, detail: "a lease or quorum confirms the leader" };
    if (step === "on-disk" && node === leader)
      return { name: "Write WAL", kind: "finish", where, from: proposed ?? at, to: at, detail: "on the leader's disk" };
    if (step === "chosen")
      return { name: "Chosen", kind: "decide", where, from: at, detail: "on disk at a majority, and applied" };
    return [];
  });
}

// The leader's times count from its own start. The time that they do not account for is taken as
// network latency, half in each direction.
function singleGroup(lines, replied) {
  const { slot, group, node: entry, leader } = lines.find(({ step }) => step === "route") ?? {};
  const events = lines.filter(({ at_us }) => at_us);
  if (!slot || !events.length) return null;
  const last = Math.max(...events.map(({ at_us }) => Number(at_us)));
  const oneWay = entry === leader ? 0 : Math.max(0, replied - last) / 2;
  const steps = leaderSteps(events.map((event) => ({ ...event, at: Number(event.at_us) + oneWay })), leader);
  if (entry !== leader)
    steps.unshift({ name: "Forward", kind: "local", where: `node ${entry}`, from: 0, to: oneWay, detail: "to the leader (estimated)" });
  steps.sort((a, b) => a.from - b.from);
  steps.push({ name: "Reply", kind: "reply", where: `node ${entry}`, from: replied, detail: "to the client" });
  return { summary: `One group: slot ${slot} is in group ${group}, which node ${leader} leads.`, steps };
}

function transaction(lines) {
  const { groups, node: coordinator } = lines.find(({ step }) => step === "transaction") ?? {};
  if (!groups) return null;
  const steps = [];
  for (const { phase, group, node, result, sent_us, replied_us, chosen_us } of lines) {
    const step = steps.at(-1);
    if (phase)
      steps.push({ name: phase === "ANSWER" ? "Reply" : capitalize(phase.toLowerCase()), kind: PHASE_KINDS[phase] ?? "local",
        where: `${group ? `group ${group} at ` : ""}node ${node}`, detail: result, from: Number(sent_us),
        to: replied_us && Number(replied_us) });
    else if (chosen_us && step?.to !== undefined)
      step.chosen = Math.min(step.to, (step.from + step.to + Number(chosen_us)) / 2);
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

// Returns the timeline for the lines of a trace, which are objects, or null if they have no steps.
export function timeline(lines) {
  const replied = Number(lines.find(({ step }) => step === "total")?.replied_us ?? 0);
  const trace = transaction(lines) ?? singleGroup(lines, replied);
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
