// Derives events from consecutive replies of SYNOD STATUS. A change that is undone between two polls
// goes unnoticed.
import { changeOf } from "./cluster.js";

const EVENTS_MAX = 500;

export const events = []; // Newest first: {id, timeMs, kind, text}

function record(kind, text) {
  events.unshift({ id: (events[0]?.id ?? 0) + 1, timeMs: Date.now(), kind, text });
  events.splice(EVENTS_MAX);
}

function compare(kind, before, after, changed) {
  const old = new Map(before.map((row) => [row.id, row]));
  for (const row of after) {
    if (old.has(row.id)) changed(old.get(row.id), row);
    else record(kind, `${kind} ${row.id} was added`);
    old.delete(row.id);
  }
  for (const id of old.keys()) record(kind, `${kind} ${id} was removed`);
}

const members = (group) => group.replicas.map(({ node }) => node).sort((a, b) => a - b).join(", ");

export function recordChanges(before, after) {
  compare("group", before.groups, after.groups, (old, group) => {
    const { id, leader } = group;
    if (old.leader !== leader)
      record("election", leader ? `node ${leader} became the leader of group ${id}` : `group ${id} lost its leader`);
    if (!changeOf(old) && changeOf(group)) record("group", `group ${id}: ${changeOf(group).toLowerCase()}`);
    if (members(old) !== members(group)) record("move", `group ${id} now has replicas on nodes ${members(group)}`);
  });
  compare("node", before.nodes, after.nodes, (old, node) => {
    if (old.status !== node.status) record("node", `node ${node.id} is ${node.status}`);
  });
}
