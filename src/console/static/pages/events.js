import { h } from "../dom.js";
import { capitalize, moment, visible } from "../format.js";
import { events } from "../poll.js";
import { card, empty, show } from "../widgets.js";

const TONES = { outage: "bad", node: "warn", move: "busy", resize: "busy" };

export function eventList(rowsMax) {
  return show(events, (rows) => rows.length === 0 ? empty("Nothing has happened since this node started.")
    : h("ol.events", null, rows.slice(0, rowsMax).map((event) => h("li", { "data-key": event.id },
      h("time", null, moment(event["time-ms"])),
      h("span", null, capitalize(visible(event.text, 300))),
      h(`span.origin.badge.${TONES[event.kind] ?? "plain"}`, null, event.kind)))));
}

export default {
  title: "Events",
  icon: "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18M12 7v5l3 2",
  sources: () => [events],
  render: () => card("Recent events", "As this node saw them, newest first", eventList(500)),
};
