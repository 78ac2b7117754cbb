import { successors, transfer } from "../actions.js";
import { changeOf, firstSlot, isDegraded, lastSlot } from "../cluster.js";
import { h } from "../dom.js";
import { compact, count, plural } from "../format.js";
import { status } from "../poll.js";
import { badge, card, empty, muted, nodeName, show, table } from "../widgets.js";

const PAGE_ROWS = 50;
// Positions come from periodic reports, so a replica that keeps up still seems a little behind.
const LAG_SHOWN_MIN = 100;

const view = { filter: "all", order: "slots", page: 0 };

const ORDERS = {
  slots: (a, b) => firstSlot(a) - firstSlot(b),
  keys: (a, b) => b.keys - a.keys,
  load: (a, b) => b.ops_per_s - a.ops_per_s,
};

function matches(group) {
  if (view.filter === "attention") return !group.leader || isDegraded(group) || changeOf(group);
  return view.filter === "all" || group.leader === Number(view.filter);
}

function state(group) {
  const change = changeOf(group);
  const problem = !group.leader ? badge("bad", "No leader") : isDegraded(group) && badge("warn", "Replica missing");
  return problem || change ? [problem, " ", change && badge("busy", change)] : badge("good", "Healthy");
}

function replica({ node, role, lag, rebuild }) {
  const note = role !== "leader" && role !== "follower" ? role : rebuild ? "rebuilding"
    : role === "follower" && lag >= LAG_SHOWN_MIN && `lag ${compact(lag)}`;
  return h(role === "down" ? "li.down" : "li", null, node, note && ` ${note}`);
}

function groupTable(groups) {
  return table("Groups", groups, (group) => group.id, {
    Group: (group) => [h("strong", null, group.id), group.id === 0 && muted(" meta")],
    Slots: (group) => `${firstSlot(group)}–${lastSlot(group)}`,
    State: state,
    Leader: (group) => (group.leader ? nodeName(group.leader) : muted("None")),
    "Replicas on nodes": (group) => h("ul.replicas", null, [...group.replicas].sort((a, b) => a.node - b.node).map(replica)),
    ">Keys": (group) => compact(group.keys),
    ">Commands/s": (group) => (group.leader ? compact(group.ops_per_s) : muted("–")),
    ">Log position": (group) => (group.ballot ? count(group.chosen) : muted("–")),
    ">Action": (group) => h("button", {
      "aria-label": `Transfer the leadership of group ${group.id}`,
      disabled: !group.leader || successors(group).length === 0,
      onclick: () => transfer(group),
    }, "Transfer"),
  });
}

function toolbar(nodes, pages, refresh) {
  const set = (changes) => {
    Object.assign(view, changes);
    refresh();
  };
  const select = (label, name, options) => h("label", null, label,
    h("select", { onchange: (event) => set({ [name]: event.target.value, page: 0 }) },
      options.map(([value, text]) => h("option", { value, "data-key": value, selected: String(value) === view[name] }, text))));
  const turn = (text, by) => h("button", { onclick: () => set({ page: (view.page + by + pages) % pages }) }, text);
  return h("div.toolbar", null,
    select("Show", "filter", [["all", "All groups"], ["attention", "Unhealthy or changing"],
      ...nodes.map(({ id }) => [id, `Led by node ${id}`])]),
    select("Sort by", "order", [["slots", "Slots"], ["keys", "Keys"], ["load", "Commands/s"]]),
    pages > 1 && h("div.buttons", null, muted(`Page ${view.page + 1} of ${pages}`), turn("Previous", -1), turn("Next", 1)));
}

function list({ nodes, groups }, refresh) {
  if (groups.length === 1) return groupTable(groups);
  if (Number(view.filter) && !nodes.some(({ id }) => id === Number(view.filter))) view.filter = "all";
  const rows = groups.filter(matches).sort(ORDERS[view.order]);
  const pages = Math.max(1, Math.ceil(rows.length / PAGE_ROWS));
  view.page = Math.min(view.page, pages - 1);
  return [toolbar(nodes, pages, refresh),
    rows.length ? groupTable(rows.slice(view.page * PAGE_ROWS, (view.page + 1) * PAGE_ROWS)) : empty("No group matches.")];
}

export default {
  title: "Groups",
  icon: "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18M12 8a4 4 0 1 0 0 8 4 4 0 0 0 0-8M12 3v5M15.5 14l4.3 2.5M8.5 14l-4.3 2.5",
  render: (refresh) => card("Paxos groups", status.value && plural(status.value.groups.length, "group"),
    show(status, (value) => list(value, refresh))),
};
