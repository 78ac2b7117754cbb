// The changes that the console offers. Each asks for a confirmation first.
import { call, describeFailure } from "./api.js";
import { h } from "./dom.js";
import { confirmChange } from "./widgets.js";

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

export const successors = (group) => group.replicas.filter((replica) => replica.role === "follower");

export function transfer(group) {
  const options = successors(group).map(({ node }) => h("option", { value: node }, `Node ${node}`));
  confirmChange({
    title: `Transfer the leadership of group ${group.id}?`,
    text: `Node ${group.leader} leads this group. Its commands wait briefly during the transfer. The cluster may move the leadership again to balance the nodes.`,
    fields: h("label", null, "New leader", h("select", { name: "node" }, options)),
    verb: "Transfer leadership",
    action: (form) => change(["SYNOD", "GROUP", "TRANSFER", group.id, form.get("node")],
      `Requested the transfer of group ${group.id} to node ${form.get("node")}.`),
  });
}
