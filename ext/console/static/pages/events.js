import { h } from "../dom.js";
import { events } from "../poll.js";
import { card, empty, eventItem, show } from "../widgets.js";

export function eventList(rowsMax) {
  return show(events, (rows) => rows.length === 0 ? empty("Nothing has happened since this node started.")
    : h("ol.events", null, rows.slice(0, rowsMax).map((event) => eventItem(event.id, event["time-ms"], event))));
}

export default {
  title: "Events",
  icon: "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18M12 7v5l3 2",
  sources: () => [events],
  render: () => card("Recent events",
    ["As this node saw them since its start. ", h("a", { href: "#history" }, "History"), " has a week of all nodes."], eventList(500)),
};
