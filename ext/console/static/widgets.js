// The building blocks that the pages share.
import { byId, h } from "./dom.js";
import { capitalize, moment, visible } from "./format.js";
import { polling, status } from "./poll.js";
import { address } from "./route.js";

const COLOURS = 8;
const SYMBOLS = { good: "✓", warn: "!", bad: "✕", busy: "↻", plain: "–" };

// The class that sets --colour for a node. It depends on the node's rank, because ids have gaps.
// Colours repeat in a large cluster, so the id always accompanies them.
export function colourOf(nodeId) {
  const rank = status.value?.nodes.filter(({ id }) => id < nodeId).length ?? 0;
  return `c${rank % COLOURS}`;
}

export const symbol = (tone) => h("span.symbol", { "aria-hidden": "true" }, SYMBOLS[tone]);
export const badge = (tone, text) => h(`span.badge.${tone}`, null, symbol(tone), text);
export const code = (text, lengthMax) => h("code", null, visible(text, lengthMax));
export const empty = (text) => h("p.empty", null, text);
export const loading = () => empty(polling.paused ? "Choose Resume to load this." : "Loading…");
export const muted = (...text) => h("span.muted", null, text);
export const stat = (name, ...value) => h("div", null, h("dt", null, name), h("dd", null, value));
export const nodeName = (id) => h(`span.node.${colourOf(id)}`, null, `Node ${id}`);
export const nodeLink = (id, range) => h("a.quiet", { href: address("node", { id, ...range }) }, nodeName(id));

// Names the share of the members that have sent a report.
export function coverage(answered) {
  const all = status.value?.nodes.length;
  return answered?.length < all ? `${answered.length} of ${all} nodes` : "all nodes";
}

const EVENT_TONES = { outage: "bad", crash: "bad", fatal: "bad", disk: "warn", node: "warn", network: "warn",
  clock: "warn", backup: "warn", move: "busy", resize: "busy" };

// One item of an ol.events. `origin` is an optional element that names the recording node.
export function eventItem(key, timeMs, { kind, text }, origin) {
  return h("li", { "data-key": key }, h("time", null, moment(timeMs)), origin,
    h("span.text", null, capitalize(visible(text, 400))),
    h(`span.origin.badge.${EVENT_TONES[kind] ?? "plain"}`, null, visible(kind)));
}

export function card(title, note, ...body) {
  return h("section.card", { "data-key": title, "aria-label": title },
    h("div.card-head", null, h("h2", null, title), note && h("div.note", null, note)), body);
}

export function meter(fraction, label) {
  const percent = Math.round(100 * Math.min(1, fraction || 0));
  return h("span.meter", { role: "progressbar", "aria-label": label, "aria-valuenow": percent },
    h("span", { style: `width: ${percent}%` }));
}

// `columns` maps each heading to a function from a row to its cell. A heading that starts with ">"
// is aligned to the right. `key` identifies a row across updates.
export function table(label, rows, key, columns) {
  const entries = Object.entries(columns);
  const align = (heading) => (heading.startsWith(">") ? ".right" : "");
  return h("div.scroll", { tabindex: 0, role: "group", "aria-label": `${label} table` },
    h("table", null,
      h("thead", null, h("tr", null, entries.map(([heading]) =>
        h(`th${align(heading)}`, { scope: "col" }, heading.replace(/^>/, ""))))),
      h("tbody", null, rows.map((row, index) => h("tr", { "data-key": key(row, index) },
        entries.map(([heading, cell]) => h(`td${align(heading)}`, null, cell(row))))))));
}

// Renders a source (see poll.js). A missing right or a failure never looks like an empty list.
export function show(source, render) {
  if (source.denied)
    return h("div.empty.denied", null, h("strong", null, "You have no right to see this."),
      h("span", null, visible(source.error, 400)));
  const problem = source.error && h("p.problem", { "data-key": "problem" },
    badge("warn", source.value === undefined ? "Unavailable" : "Stale"), " ", visible(source.error, 400));
  if (source.value === undefined) return problem || loading();
  return [problem, render(source.value)];
}

let toastTimer;

export function toast(text) {
  byId("toast").textContent = text;
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => (byId("toast").textContent = ""), 8000);
}

// Shows advice that the console cannot carry out itself.
export function advise(title, ...body) {
  const dialog = byId("dialog");
  dialog.replaceChildren(h("form", null, h("h2", { id: "dialog-title" }, title), body,
    h("div.buttons", null, h("button", { type: "button", autofocus: true, onclick: () => dialog.close() }, "Close"))));
  dialog.showModal();
}

// Asks before a change. `action` receives the form's fields and returns the text to announce. If it
// throws, the dialog stays open and shows the error. Cancel has the focus, so Enter changes nothing.
export function confirmChange({ title, text, fields, verb, action }) {
  const dialog = byId("dialog");
  const error = h("p.error", { role: "alert" });
  let running = false;
  async function onsubmit(event) {
    event.preventDefault();
    if (running) return;
    running = true;
    error.textContent = "";
    try {
      toast(await action(new FormData(event.target)));
      if (error.isConnected) dialog.close();
    } catch (failure) {
      error.textContent = failure.message;
      if (!dialog.open || !error.isConnected) toast(failure.message);
    }
    running = false;
  }
  dialog.replaceChildren(h("form", { onsubmit },
    h("h2", { id: "dialog-title" }, title), h("p.muted", null, text), fields, error,
    h("div.buttons", null,
      h("button", { type: "button", autofocus: true, onclick: () => dialog.close() }, "Cancel"),
      h("button.primary", null, verb))));
  dialog.showModal();
}
