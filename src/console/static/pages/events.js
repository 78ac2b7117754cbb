import { events } from "../changes.js";
import { h } from "../dom.js";
import { capitalize, moment, visible } from "../format.js";
import { status } from "../poll.js";
import { card, empty, show } from "../widgets.js";

export function eventList(rowsMax) {
  return show(status, () => events.length === 0 ? empty("Nothing has changed since this page was opened.")
    : h("ol.events", null, events.slice(0, rowsMax).map((event) => h("li", { "data-key": event.id },
      h("time", null, moment(event.timeMs)),
      h("span", null, capitalize(visible(event.text, 300))),
      h("span.origin", null, event.kind)))));
}

export default {
  title: "Events",
  icon: "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18M12 7v5l3 2",
  render: () => card("Recent events", "Since this page was opened, newest first", eventList(500)),
};
