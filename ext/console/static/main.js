// The console's frame: login, navigation, the health line and polling.
//
// A page is {title, icon, render(refresh), sources(), draw()}; the last two are optional. `render`
// returns the page's elements from the current data, and `sources` lists what to poll for it. A page
// with a `parent` has no entry of its own in the navigation.
import { Refused, currentUser, login, logout } from "./api.js";
import { health } from "./cluster.js";
import { byId, h, patch } from "./dom.js";
import { findingSources, verdict } from "./findings.js";
import { clock, visible } from "./format.js";
import { load, recordedSources } from "./load.js";
import activity from "./pages/activity.js";
import backups from "./pages/backups.js";
import command from "./pages/command.js";
import events from "./pages/events.js";
import groups from "./pages/groups.js";
import history from "./pages/history.js";
import jobs from "./pages/jobs.js";
import node from "./pages/node.js";
import nodes from "./pages/nodes.js";
import overview from "./pages/overview.js";
import storage from "./pages/storage.js";
import { polling, status } from "./poll.js";
import { consoleOf, pageName } from "./route.js";
import { symbol } from "./widgets.js";

const PAGES = new Map(Object.entries({ overview, history, nodes, node, groups, storage, backups, activity, events, jobs, command }));
const POLL_MS = 1000;
// The node builds the status on its event loop, so a large one is polled less often.
const POLL_MS_PER_GROUP = 2;

const currentPage = () => PAGES.get(pageName()) ?? overview;

// Returns [tone, headline, sentence]. Old data never yields a statement about the cluster's health.
function banner() {
  const age = status.value ? ` The data below is from ${clock(status.updatedMs)}.` : "";
  if (polling.paused) return ["plain", "Paused", `The console is not updating.${age}`];
  if (status.denied) return ["plain", "Health unknown", "This user has no right to run SYNOD STATUS."];
  if (status.rejected) return ["warn", "Health unknown", `${visible(status.error)}${age}`];
  if (status.error) return ["bad", "Disconnected", `${visible(status.error)}${age} Reconnecting…`];
  if (!status.value) return ["plain", "Connecting", "Waiting for the node."];
  const { state, summary } = status.value.cluster;
  return state === "ok" ? verdict(summary, load.error ? null : load.value?.p99) : health(status.value);
}

// Links to the other nodes' consoles while this one's node does not answer.
function otherConsoles() {
  if (polling.paused || !status.error || status.rejected || !status.value) return null;
  const { nodes: all, cluster } = status.value;
  const links = all.filter((other) => other.id !== cluster.self && consoleOf(other)).sort((a, b) => b.up - a.up)
    .map((other) => [" ", h("a", { href: consoleOf(other) }, `Node ${other.id}`)]);
  return links.length > 0 && h("span.others", null, "Open another node's console:", links);
}

function navigation(current) {
  return [...PAGES].filter(([, page]) => !page.parent).map(([name, page]) => h("a",
    { href: `#${name}`, "aria-current": page === (current.parent ?? current) && "page" },
    h("svg", { viewBox: "0 0 24 24", "aria-hidden": "true" }, h("path", { d: page.icon })), page.title));
}

function render() {
  if (byId("app").hidden) return;
  const page = currentPage(), cluster = status.value?.cluster;
  const [tone, headline, sentence] = banner();
  document.title = `${page.title} · ${headline} · synod`;
  byId("app").classList.toggle("stale", Boolean(status.error && status.value));
  patch(byId("nav"), navigation(page));
  patch(byId("title"), page.title);
  patch(byId("user"), `User ${visible(currentUser())}`);
  patch(byId("pause"), polling.paused ? "Resume" : "Pause");
  patch(byId("source"), cluster && `Cluster ${cluster.id} · version ${cluster.version} · seen from node ${cluster.self}`);
  patch(byId("health"), h(`div.banner.${tone}`, null, symbol(tone), h("p", null, h("strong", null, headline), " ", sentence, otherConsoles())));
  patch(byId("page"), page.render(render));
  page.draw?.();
}

// Reloading discards everything that the user has seen.
async function leave(reason) {
  await logout();
  sessionStorage.setItem("synod-left", reason);
  location.reload();
}

function poll() {
  if (polling.paused || document.hidden) return;
  const statusDue = Date.now() - status.updatedMs >= (status.value?.groups.length ?? 0) * POLL_MS_PER_GROUP;
  pollEach([...(statusDue ? [status] : []), load, ...(currentPage().sources?.() ?? [])]);
}

function pollEach(sources) {
  for (const source of sources)
    source.poll().then((polled) => {
      if (source.unauthenticated) leave("Your session has ended. Log in again.");
      else if (polled && !polling.paused) render();
      if (polled && source === status && !status.error) pollEach([...findingSources(), ...recordedSources()]);
    });
}

function navigate() {
  byId("page").replaceChildren();
  render();
  byId("title").focus();
  poll();
}

function enter() {
  byId("login").hidden = true;
  byId("app").hidden = false;
  byId("skip").onclick = () => byId("title").focus();
  byId("logout").onclick = () => leave("You have logged out.");
  byId("pause").onclick = () => {
    polling.paused = !polling.paused;
    render();
    poll();
  };
  addEventListener("hashchange", navigate);
  addEventListener("resize", render);
  document.addEventListener("visibilitychange", poll);
  setInterval(poll, POLL_MS);
  render();
  poll();
}

function loginError(text) {
  if (text.startsWith("NOAUTH")) return "This cluster needs a password.";
  if (text.startsWith("WRONGPASS invalid username")) return "The user or the password is wrong, or the user is disabled.";
  return text.replace(/^WRONGPASS (.)/, (_, first) => first.toUpperCase());
}

function askForPassword(message) {
  const form = byId("login-form");
  byId("login").hidden = false;
  byId("login-error").textContent = message;
  form.elements.user.focus();
  form.onsubmit = async (event) => {
    event.preventDefault();
    const { user, password } = Object.fromEntries(new FormData(form));
    try {
      await login(user || password ? { user: user || "default", password } : {});
    } catch (error) {
      byId("login-error").textContent = error instanceof Refused ? loginError(error.message) : "The node did not answer.";
      return;
    }
    form.reset();
    if (byId("app").hidden) enter();
  };
}

// The theme follows the system until the user chooses one.
function setUpTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)");
  const isDark = () => (localStorage.getItem("synod-theme") ?? (system.matches ? "dark" : "light")) === "dark";
  const apply = () => {
    document.documentElement.dataset.theme = isDark() ? "dark" : "light";
    byId("theme").textContent = isDark() ? "Light mode" : "Dark mode";
    render();
  };
  byId("theme").onclick = () => {
    localStorage.setItem("synod-theme", isDark() ? "light" : "dark");
    apply();
  };
  system.onchange = apply;
  apply();
}

async function start() {
  const left = sessionStorage.getItem("synod-left");
  sessionStorage.removeItem("synod-left");
  if (left) return askForPassword(left);
  try {
    if (!currentUser()) await login();
  } catch (error) {
    return askForPassword(error.status === 401 ? "" : error.message);
  }
  enter();
}

setUpTheme();
start();
