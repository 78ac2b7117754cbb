// The changes that the console offers. Each asks for a confirmation first.
import { call, describeFailure } from "./api.js";
import { h } from "./dom.js";
import { visible } from "./format.js";
import { status } from "./poll.js";
import { advise, code, confirmChange } from "./widgets.js";

async function change(command, announcement) {
  try {
    await call(command);
  } catch (error) {
    throw new Error(describeFailure(error));
  }
  return announcement;
}

export function drain({ id, address }) {
  confirmChange({
    title: `Drain node ${id}?`,
    text: `The cluster will move the leaderships and replicas of node ${id} (${address}) to other nodes. You can cancel the drain later.`,
    verb: "Drain node",
    action: () => change(["SYNOD", "NODE", "DRAIN", id], `Node ${id} is draining.`),
  });
}

export function undrain({ id, address }) {
  confirmChange({
    title: `Stop draining node ${id}?`,
    text: `Node ${id} (${address}) will receive leaderships and replicas again.`,
    verb: "Stop draining",
    action: () => change(["SYNOD", "NODE", "UNDRAIN", id], `Node ${id} is no longer draining.`),
  });
}

export function createBackup() {
  confirmChange({
    title: "Take a full backup?",
    text: "The nodes will upload all data. Commands and restore points continue meanwhile.",
    verb: "Start the backup",
    action: () => change(["SYNOD", "BACKUP", "CREATE"], "A full backup has been requested."),
  });
}

const hasReplicas = ({ id }, { groups }) => groups.some(({ replicas }) => replicas.some(({ node }) => node === id));

// Returns true for a drained node, and for one that is down while the others can take its replicas.
// A witness counts as a replica beside an even number of nodes.
export function canRemove(node, state) {
  if (state.groups.some((group) => !group.leader)) return false;
  if (node.status === "draining") return node.id !== state.cluster.self && !hasReplicas(node, state);
  const others = state.nodes.filter((other) => other.up && other.status !== "draining");
  const withData = others.filter(({ witness }) => !witness).length;
  const tie = withData < others.length && withData >= 2 && withData % 2 === 0 ? 1 : 0;
  return !node.up && (withData + tie >= state.cluster.replicas || !hasReplicas(node, state));
}

// The removal of a node with replicas starts their rebuild, and answers with an error that says so.
async function startRemoval(id) {
  try {
    return await change(["SYNOD", "NODE", "REMOVE", id], `Node ${id} is removed.`);
  } catch (error) {
    if (!error.message.includes("is marked as dead")) throw error;
    return `Node ${id} is declared dead, and its replicas are being rebuilt. Remove it again afterwards if it is still listed.`;
  }
}

export function remove({ id, address }) {
  confirmChange({
    title: `Remove node ${id} for good?`,
    text: `The other nodes will take over any replicas of node ${id} (${address}). Afterwards its data directory cannot return to the cluster.`,
    verb: "Remove node",
    action: () => startRemoval(id),
  });
}

// A group also has no leader during an election.
function lacksMajority({ leader, replicas }) {
  const voters = replicas.filter(({ role }) => role !== "learner");
  return !leader && 2 * voters.filter(({ role }) => role !== "down").length <= voters.length;
}

export function explainRecovery(node) {
  const { nodes, groups } = status.value, healthy = nodes.find(({ up }) => up);
  const step = (title, ...text) => h("p", null, h("strong", null, title), " ", text);
  advise(`Node ${node.id} is down`,
    step("Restart it.", `Read the end of the log on ${visible(node.address)}, fix the cause, and start synod again. The node catches up by itself.`),
    groups.some(lacksMajority)
      ? step("The cluster has lost a majority,", "so no node can be added or removed. If too few nodes can return, follow “Recover from a lost majority” in the guide on recovery.")
      : step("Or replace it", "if its disk or machine is lost. Start a node with an empty data directory and ",
        code(`--seeds ${healthy.peer}`), `. If node ${node.id} is still listed afterwards, Remove appears beside it.`));
}

export const successors = (group) => group.replicas.filter((replica) => replica.role === "follower");

export function transfer(group) {
  const options = successors(group).map(({ node }) => h("option", { value: node }, `Node ${node}`));
  confirmChange({
    title: `Transfer the leadership of group ${group.id}?`,
    text: `Node ${group.leader} leads this group. Its commands wait briefly during the transfer. After 15 minutes, the cluster may move the leadership again to balance the nodes.`,
    fields: h("label", null, "New leader", h("select", { name: "node" }, options)),
    verb: "Transfer leadership",
    action: (form) => change(["SYNOD", "GROUP", "TRANSFER", group.id, form.get("node")],
      `Requested the transfer of group ${group.id} to node ${form.get("node")}.`),
  });
}
