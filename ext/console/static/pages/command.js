import { describeFailure, send } from "../api.js";
import { byId, h } from "../dom.js";
import { clock, visible } from "../format.js";
import { checkClosed, parseCommands, replyLines, unwrap } from "../resp_text.js";
import { timeline } from "../timeline.js";
import { card, muted } from "../widgets.js";

const RUNS_MAX = 10;
const EXAMPLES = ["SET demo:a 1", "GET demo:a", "MSET demo:a 1 demo:b 2", "MULTI ; INCR demo:a ; DECR demo:b ; EXEC"];

const runs = []; // Newest first: {id, line, db, startedMs, error, replies, trace}
let recalled = -1;
let database = 0; // Each input gets a new connection, so the page remembers SELECT.
let latest = Promise.resolve(); // An input waits for the one before it, which may be a SELECT.

const fieldsOf = (line) => Object.fromEntries(line.map.map(([name, value]) => [name, visible(value, 500)]));

function followSelects(commands, replies) {
  let queued = database;
  for (const [i, [name, number]] of commands.map(unwrap).entries()) {
    if (name === "SELECT" && replies[i]?.status === "OK") database = Number(number);
    if (name === "SELECT" && replies[i]?.status === "QUEUED") queued = Number(number);
    if (name === "MULTI") queued = database;
    if (name === "EXEC" && Array.isArray(replies[i])) database = queued;
  }
}

// The reply of TRACE is its lines, followed by the reply of the traced command.
async function execute(run, explain) {
  let commands;
  try {
    commands = parseCommands(run.line);
    checkClosed(commands);
  } catch (error) {
    return { error: error.message };
  }
  const last = commands.at(-1) ?? [];
  const prefixed = /^(explain|trace)$/i.test(last[0]);
  if (prefixed || explain) last.splice(0, prefixed ? 1 + /^fields$/i.test(last[1]) : 0, "TRACE", "FIELDS");
  try {
    run.db = database;
    const replies = await send(commands, undefined, database, { "stop-at-error": true });
    const traced = last[0] === "TRACE" && Array.isArray(replies.at(-1)) && replies.pop();
    if (traced) replies.push(traced.pop());
    followSelects(commands, replies);
    return { replies, trace: traced && traced.map(fieldsOf) };
  } catch (error) {
    return { error: describeFailure(error) };
  }
}

async function submit(event, refresh) {
  event.preventDefault();
  const input = byId("command");
  const run = { id: (runs[0]?.id ?? 0) + 1, line: input.value.trim(), startedMs: Date.now() };
  if (!run.line) return;
  runs.unshift(run);
  runs.splice(RUNS_MAX);
  recalled = -1;
  input.value = "";
  refresh();
  latest = latest.then(() => execute(run, event.submitter?.value === "explain"));
  Object.assign(run, await latest);
  refresh();
}

function onKey(event) {
  if (event.key === "Enter" && !event.shiftKey && !event.isComposing) {
    event.preventDefault();
    return event.target.form.requestSubmit();
  }
  if (event.target.value.includes("\n") && event.target.value !== runs[recalled]?.line) return;
  const step = { ArrowUp: 1, ArrowDown: -1 }[event.key];
  if (!step || !runs.length) return;
  event.preventDefault();
  recalled = Math.max(-1, Math.min(runs.length - 1, recalled + step));
  event.target.value = runs[recalled]?.line ?? "";
}

function example(line) {
  const onclick = () => {
    byId("command").value = line;
    byId("command").focus();
  };
  return h("button", { type: "button", onclick }, h("code", null, line));
}

function result({ id, line, db, startedMs, error, replies, trace }) {
  return h("div", { "data-key": id }, card(line.slice(0, 200).replaceAll("\n", " ⏎ "), [db !== undefined && `Database ${db} · `, clock(startedMs)], h("div.body", null,
    error && h("p.error", null, visible(error, 400)),
    !error && !replies && muted("Running…"),
    replies && h("pre", { tabindex: 0 }, replies.flatMap(replyLines).join("\n")),
    trace && [timeline(trace),
      h("details", null, h("summary", null, "The trace as text"), h("pre", { tabindex: 0 }, trace.map(({ text }) => text).join("\n")))])));
}

export default {
  title: "Command",
  icon: "M4 6l6 6-6 6M13 18h7",
  render: (refresh) => [
    card("Run a command", "Explain also runs the command, and draws its path through the cluster", h("div.body", null,
      h("form.command", { onsubmit: (event) => submit(event, refresh) },
        h("strong", { id: "database" }, `Database ${database}`),
        h("textarea", { id: "command", rows: 1, "aria-label": "Command", placeholder: "SET key value", autocomplete: "off",
          autocapitalize: "none", spellcheck: "false", onkeydown: onKey }),
        h("button.primary", { value: "run" }, "Run"),
        h("button", { value: "explain" }, "Explain")),
      h("div.examples", null, muted("Examples"), EXAMPLES.map(example)))),
    h("div.runs", { role: "log", "aria-label": "Results" }, runs.map(result)),
  ],
};
