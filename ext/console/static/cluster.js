// Interprets the reply of SYNOD STATUS.

export const SLOTS = 16384;

export const sum = (rows, value) => rows.reduce((total, row) => total + value(row), 0);
export const firstSlot = (group) => group.slots[0][0];
export const lastSlot = (group) => group.slots[0][1];
export const isDegraded = (group) => group.replicas.some((r) => r.role === "down" || r.rebuild);

// Describes the move, split or merge that a group is in, or returns null.
export function changeOf(group) {
  if ("splits_at" in group) return `Splitting at slot ${group.splits_at}`;
  if ("merges_with" in group) return "Merging with its neighbour";
  const copy = group.replicas.find((replica) => "snapshot_percent" in replica);
  if (copy) return `Copying to node ${copy.node}: ${copy.snapshot_percent}%`;
  if (group.target) return `Moving to nodes ${group.target.join(", ")}`;
  return null;
}

const STATES = {
  degraded: ["warn", "Degraded"], failing: ["bad", "Unavailable"],
  joining: ["busy", "Joining"], refused: ["bad", "Not serving"],
};

// Returns the health of a cluster whose state is not ok as [tone, headline, sentence].
export function health({ cluster }) {
  return [...STATES[cluster.state], cluster.summary];
}
