import { byId, h } from "../dom.js";
import { capitalize, count, duration, moment, plural, visible } from "../format.js";
import { Source, ask } from "../poll.js";
import { badge, card, code, empty, meter, show, table } from "../widgets.js";

const PAGE_ROWS = 100;
const END_TONES = { done: "good", failed: "bad", cancelled: "plain" };

// A job that ends between the two commands is in both replies, and the later one wins.
const jobs = new Source(async () => {
  const all = [...(await ask("JOB", "LIST")), ...(await ask("JOB", "HISTORY"))];
  return [...new Map(all.map((job) => [job.id, job])).values()].sort((a, b) => b["submitted-ms"] - a["submitted-ms"]);
});

let selected = null; // {id, name, log, result, pages: [{cursor, before}], up to the one shown}

const selectedJob = () => jobs.value?.find((job) => job.id === selected?.id);

// A job that failed after its last reduce has a result if INTO could not store it.
const hasResult = (job) => job?.state === "done"
  || (job?.state === "failed" && job.reduces > 0 && job["reduces-done"] === job.reduces);

function showPage(pages, refresh) {
  const { name } = selected;
  selected.pages = pages;
  selected.result = new Source((known) => known
    ?? ask("JOB", "RESULT", name, "CURSOR", pages.at(-1).cursor, "COUNT", String(PAGE_ROWS)));
  refresh();
  byId("job").focus();
}

// The result and the log of a job that has ended never change, so they are fetched only once. The
// audit log records each of these commands.
function select({ id, name }, refresh) {
  selected = {
    id,
    name,
    log: new Source(async (known) => known?.complete ? known
      : { complete: selectedJob()?.state in END_TONES, lines: await ask("JOB", "LOG", name) }),
  };
  showPage([{ cursor: "0", before: 0 }], refresh);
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

function resultTable({ rows, notes, cursor }, refresh) {
  const { pages } = selected, { before } = pages.at(-1), more = cursor !== "0";
  const width = Math.max(0, ...rows.map((row) => row.length));
  const used = [...Array(width).keys()].filter((i) => rows.some((row) => (row[i] ?? "") !== ""));
  const columns = used.map((i, place) => [`Column ${place + 1}`, (row) => code(row[i] ?? "")]);
  const facts = [more || before ? `Rows ${count(before + 1)} to ${count(before + rows.length)}` : plural(rows.length, "row"),
    ...Object.entries(notes).map(([name, value]) => visible(`${name}: ${value}`, 300))];
  const link = (label, to) => [" ", h("button", { onclick: () => showPage(to, refresh) }, label)];
  return [h("p.problem", null, facts.join(" · "),
    before > 0 && link("Previous page", pages.slice(0, -1)),
    more && link("Next page", [...pages, { cursor, before: before + rows.length }])),
  rows.length > 0 && table("Result", rows, (_, index) => index, Object.fromEntries(columns))];
}

function details(job, refresh) {
  const unfinished = job.error ? visible(job.error, 1000) : `The job has no result; its phase is "${job.phase}".`;
  return h("div.columns", { id: "job", tabindex: -1 },
    card(`Result of ${visible(job.name, 80)}`, null,
      hasResult(job) ? show(selected.result, (page) => resultTable(page, refresh)) : empty(unfinished)),
    card("Log", null, show(selected.log, ({ lines }) =>
      h("div.body", null, h("pre", { tabindex: 0 }, lines.map((line) => visible(line, 500)).join("\n"))))));
}

export default {
  title: "Jobs",
  icon: "M12 3l9 5-9 5-9-5zM3 12.5l9 5 9-5M3 17l9 5 9-5",
  sources: () => [jobs, selectedJob() && selected.log, hasResult(selectedJob()) && selected.result].filter(Boolean),
  render: (refresh) => [
    selectedJob() && details(selectedJob(), refresh),
    card("Running and recent jobs", null, show(jobs, (rows) => rows.length ? jobTable(rows, refresh)
      : empty("There are no jobs yet. To start one, run JOB SUBMIT first MAP COUNT on the Command page."))),
  ],
};
