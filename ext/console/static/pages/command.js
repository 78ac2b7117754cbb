import { describeFailure, send } from "../api.js";
import { byId, h } from "../dom.js";
import { clock, visible } from "../format.js";
import { parseCommands, replyLines } from "../resp_text.js";
import { timeline } from "../timeline.js";
import { card, muted } from "../widgets.js";

const RUNS_MAX = 10;
const EXAMPLES = ["SET demo:a 1", "GET demo:a", "MSET demo:a 1 demo:b 2", "MULTI ; INCR demo:a ; DECR demo:b ; EXEC"];

const runs = []; // Newest first: {id, line, startedMs, error, replies, trace}
let recalled = -1;

const fieldsOf = (line) => Object.fromEntries(line.map.map(([name, value]) => [name, visible(value, 500)]));

// The reply of TRACE is its lines, followed by the reply of the traced command.
async function execute(run, explain) {
  let commands;
  try {
    commands = parseCommands(run.line);
  } catch (error) {
    return { error: error.message };
  }
  const last = commands.at(-1) ?? [];
  const prefixed = /^(explain|trace)$/i.test(last[0]);
  if (prefixed || explain) last.splice(0, prefixed ? 1 + /^fields$/i.test(last[1]) : 0, "TRACE", "FIELDS");
  try {
    const replies = await send(commands), traced = replies.at(-1);
    if (last[0] !== "TRACE" || !Array.isArray(traced)) return { replies };
    return { replies: [...replies.slice(0, -1), traced.at(-1)], trace: traced.slice(0, -1).map(fieldsOf) };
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
  Object.assign(run, await execute(run, event.submitter?.value === "explain"));
  refresh();
}

function recall(event) {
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

function result({ id, line, startedMs, error, replies, trace }) {
  return h("div", { "data-key": id }, card(visible(line), clock(startedMs), h("div.body", null,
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
        h("input", { id: "command", "aria-label": "Command", placeholder: "SET key value", autocomplete: "off",
          autocapitalize: "none", spellcheck: "false", onkeydown: recall }),
        h("button.primary", { value: "run" }, "Run"),
        h("button", { value: "explain" }, "Explain")),
      h("div.examples", null, muted("Examples"), EXAMPLES.map(example)))),
    h("div.runs", { role: "log", "aria-label": "Results" }, runs.map(result)),
  ],
};
