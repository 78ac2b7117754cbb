import { byId, h } from "../dom.js";
import { capitalize, count, duration, moment, plural, visible } from "../format.js";
import { Source, ask } from "../poll.js";
import { badge, card, code, empty, meter, show, table } from "../widgets.js";

const RESULT_ROWS_MAX = 100;
const END_TONES = { done: "good", failed: "bad", cancelled: "plain" };

// A job that ends between the two commands is in both replies, and the later one wins.
const jobs = new Source(async () => {
  const all = [...(await ask("JOB", "LIST")), ...(await ask("JOB", "HISTORY"))];
  return [...new Map(all.map((job) => [job.id, job])).values()].sort((a, b) => b["submitted-ms"] - a["submitted-ms"]);
});

let selected = null; // {id, log, result}

const selectedJob = () => jobs.value?.find((job) => job.id === selected?.id);

// The result and the log of a job that has ended never change, so they are fetched only once. The
// audit log records each of these commands.
function select({ id, name }, refresh) {
  selected = {
    id,
    log: new Source(async (known) => known?.complete ? known
      : { complete: selectedJob()?.state in END_TONES, lines: await ask("JOB", "LOG", name) }),
    result: new Source((known) => known ?? ask("JOB", "RESULT", name)),
  };
  refresh();
  byId("job").focus();
}

function progress(job, tasks) {
  return [meter(job[`${tasks}-done`] / job[tasks], `Finished ${tasks}`),
    h("small", null, `${count(job[`${tasks}-done`])} of ${plural(job[tasks], "task")}`)];
}

function jobTable(rows, refresh) {
  return table("Jobs", rows, (job) => job.id, {
    Job: (job) => code(job.name, 80),
    State: (job) => badge(END_TONES[job.state] ?? "busy", capitalize(job.phase)),
    Map: (job) => progress(job, "maps"),
    Reduce: (job) => progress(job, "reduces"),
    ">Submitted": (job) => moment(job["submitted-ms"]),
    ">Duration": (job) => duration(job["spent-ms"]),
    ">Action": (job) => h("button",
      { "aria-label": `Details of job ${visible(job.name, 80)}`, onclick: () => select(job, refresh) }, "Details"),
  });
}

function resultTable({ rows, notes }) {
  const shown = rows.slice(0, RESULT_ROWS_MAX);
  const width = Math.max(0, ...shown.map((row) => row.length));
  const used = [...Array(width).keys()].filter((i) => shown.some((row) => (row[i] ?? "") !== ""));
  const columns = used.map((i, place) => [`Column ${place + 1}`, (row) => code(row[i] ?? "")]);
  const facts = [`${rows.length > shown.length ? `The first ${shown.length} of ` : ""}${plural(rows.length, "row")}`,
    ...Object.entries(notes).map(([name, value]) => visible(`${name}: ${value}`))];
  return [h("p.problem", null, facts.join(" · ")),
    shown.length > 0 && table("Result", shown, (_, index) => index, Object.fromEntries(columns))];
}

function details(job) {
  const unfinished = job.error ? visible(job.error, 1000) : `The job has no result; its phase is "${job.phase}".`;
  return h("div.columns", { id: "job", tabindex: -1 },
    card(`Result of ${visible(job.name, 80)}`, null, job.state === "done" ? show(selected.result, resultTable) : empty(unfinished)),
    card("Log", null, show(selected.log, ({ lines }) =>
      h("div.body", null, h("pre", { tabindex: 0 }, lines.map((line) => visible(line, 500)).join("\n"))))));
}

export default {
  title: "Jobs",
  icon: "M12 3l9 5-9 5-9-5zM3 12.5l9 5 9-5M3 17l9 5 9-5",
  sources: () => [jobs, selectedJob() && selected.log, selectedJob()?.state === "done" && selected.result].filter(Boolean),
  render: (refresh) => [
    selectedJob() && details(selectedJob()),
    card("Running and recent jobs", null, show(jobs, (rows) => rows.length ? jobTable(rows, refresh)
      : empty("There are no jobs yet. To start one, run JOB SUBMIT first MAP COUNT on the Command page."))),
  ],
};
