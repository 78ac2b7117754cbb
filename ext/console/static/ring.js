// Draws the slot ring. Arcs of one class share a path, so thousands of groups need few elements.
import { SLOTS, changeOf, firstSlot, isDegraded, lastSlot } from "./cluster.js";
import { h } from "./dom.js";
import { count, plural } from "./format.js";
import { badge, colourOf, muted, nodeName } from "./widgets.js";

const RADIUS = 100;
const MARK_RADIUS = 78;
const MARK_SLOTS_MIN = 360;
const LABEL_SLOTS_PER_DIGIT = 200;
const LEGEND_ROWS_MAX = 6;
const CHANGES_MAX = 4;

function point(slot, radius) {
  const angle = (2 * Math.PI * slot) / SLOTS;
  return [(radius * Math.sin(angle)).toFixed(2), (-radius * Math.cos(angle)).toFixed(2)];
}

// Two halves, because one SVG arc cannot describe a full circle.
function arc(group, radius, slotsMin = 0) {
  const from = firstSlot(group), size = Math.max(lastSlot(group) + 1 - from, slotsMin);
  const gap = size > 100 ? 22 : 0;
  const to = (slot) => `A${radius} ${radius} 0 0 1 ${point(slot, radius)}`;
  return `M${point(from + gap, radius)}${to(from + size / 2)}${to(from + size - gap)}`;
}

function leaderArcs(groups) {
  const paths = new Map();
  for (const group of groups) paths.set(group.leader, (paths.get(group.leader) ?? "") + arc(group, RADIUS));
  return [...paths].map(([leader, d]) => h(`path.arc.${leader ? colourOf(leader) : "leaderless"}`, { d }));
}

function label(group) {
  const digits = String(group.leader).length;
  if (digits > 3 || lastSlot(group) - firstSlot(group) < (digits + 1) * LABEL_SLOTS_PER_DIGIT) return null;
  const [x, y] = point((firstSlot(group) + lastSlot(group)) / 2, RADIUS);
  return h(group.leader ? "text.leader" : "text.no-leader", { x, y }, group.leader || "✕");
}

function marks(name, groups) {
  return h(`path.mark.${name}`, { d: groups.map((group) => arc(group, MARK_RADIUS, MARK_SLOTS_MIN)).join("") });
}

function legend({ nodes, groups }) {
  const leads = new Map(nodes.map((node) => [node.id, 0]));
  for (const { leader } of groups) leads.set(leader, (leads.get(leader) ?? 0) + 1);
  const row = (name, amount) => amount !== null && h("li", null, name, muted(plural(amount, "group")));
  const hidden = nodes.length - LEGEND_ROWS_MAX;
  return h("ul.legend", null,
    nodes.slice(0, LEGEND_ROWS_MAX).map((node) => row(nodeName(node.id), leads.get(node.id))),
    hidden > 0 && h("li", null, h("a", { href: "#nodes" }, plural(hidden, "more node"))),
    row(badge("bad", "No leader"), leads.get(0) ?? null),
    row(badge("warn", "Replica missing"), groups.filter(isDegraded).length || null));
}

function changes(changing) {
  const hidden = changing.length - CHANGES_MAX;
  return changing.length > 0 && h("ul.changes", null,
    changing.slice(0, CHANGES_MAX).map((group) =>
      h("li", null, badge("busy", `Group ${group.id}`), " ", changeOf(group))),
    hidden > 0 && h("li", null, muted(`and ${count(hidden)} more`)));
}

export function ring(status) {
  const { groups } = status;
  const changing = groups.filter(changeOf);
  const description = `${count(SLOTS)} slots in ${plural(groups.length, "group")}, marked by leader`;
  return h("div.ring", null,
    h("svg", { viewBox: "-120 -120 240 240", role: "img", "aria-label": description },
      leaderArcs(groups), marks("warn", groups.filter(isDegraded)), marks("busy", changing),
      groups.map(label),
      h("text.total", { y: -8 }, count(groups.length)),
      h("text.caption", { y: 20 }, groups.length === 1 ? "group" : "groups")),
    legend(status), changes(changing));
}
