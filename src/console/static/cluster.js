// Interprets the reply of SYNOD STATUS.
import { count, plural } from "./format.js";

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

function describeNodes(nodes, state) {
  if (nodes.length === 1) return `node ${nodes[0].id} is ${state}`;
  if (nodes.length > 3) return `${nodes.length} nodes are ${state}`;
  const ids = nodes.map((node) => node.id);
  return `nodes ${ids.slice(0, -1).join(", ")} and ${ids.at(-1)} are ${state}`;
}

const NODE_PROBLEMS = { slow: "slow to write to disk", full: "out of disk space", partitioned: "partitioned" };

function nodeProblems(nodes) {
  const kinds = [["unreachable", nodes.filter((node) => !node.up)],
    ...Object.entries(NODE_PROBLEMS).map(([status, text]) => [text, nodes.filter((n) => n.status === status)])];
  return kinds.filter(([, found]) => found.length).map(([text, found]) => describeNodes(found, text));
}

// Returns the health of the cluster as [tone, headline, sentence].
export function health({ cluster, nodes, groups }) {
  if (cluster.state === "joining") return ["busy", "Joining", "This node has not joined a cluster yet."];
  if (cluster.state === "refused")
    return ["bad", "Not serving", "This node's disk is older than the cluster remembers; see its log."];
  const problems = nodeProblems(nodes).join("; ");
  const leaderless = groups.filter((group) => !group.leader).length;
  if (leaderless)
    return ["bad", "Unavailable", `${count(leaderless)} of ${plural(groups.length, "group")} ` +
      `${leaderless === 1 ? "has" : "have"} no leader that this node can reach${problems && `, and ${problems}`}.`];
  if (problems) return ["warn", "Degraded", `Every group has a leader, but ${problems}.`];
  if (cluster.state !== "ok")
    return ["warn", "Degraded", "Every group has a leader, but some replicas are being rebuilt."];
  const up = nodes.length === 1 ? "The only node is up" : `All ${nodes.length} nodes are up`;
  const draining = nodes.filter((node) => node.status === "draining");
  return ["good", "Healthy",
    `${up} and every group has a leader${draining.length ? `; ${describeNodes(draining, "draining")}` : ""}.`];
}
