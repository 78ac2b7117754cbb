// Tests the console in Chromium against a real three-node cluster under light load. The steps share
// the cluster, so they run in order and stop at the first failure.
//
// Usage: node browser.js SYNOD [SCREENSHOT_DIRECTORY]
// SYNOD_TEST_PORT sets the first client port (default: 7391).
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { chromium } from "playwright-core";

const [synod, shots] = process.argv.slice(2);
const port = Number(process.env.SYNOD_TEST_PORT ?? 7391), origin = `http://127.0.0.1:${port + 1000}`;
const dir = mkdtempSync(`${tmpdir()}/synod-console-`);
const HOSTILE = "<img/src=x/onerror=alert(1)>";
const run = (program, ...args) => execFileSync(program, args.map(String), { encoding: "utf8" }).trim();
const cluster = (...args) => run(synod, "cluster", ...args, "--dir", dir);
const redis = (...args) => run("redis-cli", "-p", port, ...args);
const problems = [];
let page;

const see = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
const press = (name) => page.getByRole("button", { name, exact: true }).click();
const open = (name) => page.locator("nav").getByRole("link", { name }).click();

async function shot(name) {
  if (!shots) return;
  await page.evaluate(() => scrollTo(0, 0));
  await page.screenshot({ path: `${shots}/${name}.png`, fullPage: true });
}

async function command(line, button) {
  await page.locator("#command").fill(line);
  await press(button);
}

async function login(user, password) {
  await page.locator("[name=user]").fill(user);
  await page.locator("[name=password]").fill(password);
  await page.keyboard.press("Enter");
}

function startLoad() {
  let socket, turn = 0;
  return setInterval(() => {
    if (!socket || socket.destroyed) socket = connect(port, "127.0.0.1").on("error", () => {}).resume();
    if (socket.writableLength === 0) socket.write(`SET key:${turn++ % 5000} 1\r\nGET key:${turn % 97}\r\n`.repeat(4));
  }, 20);
}

const steps = {
  async "the overview shows health, the ring and both charts"() {
    await see("#health", "All 3 nodes are up");
    await see(".ring .total", "16");
    await see("#chart-throughput .u-value", /[1-9]/);
    await see("#chart-latency .u-value", /[1-9]/);
  },
  async "explain draws a write and a two-phase commit"() {
    await open("Command");
    await command("SET a 1", "Explain");
    for (const step of ["Accept", "Chosen"]) await see(".timeline th strong", step);
    await command("MSET a 1 b 2", "Explain");
    for (const step of ["Prepare", "Decide"]) await see(".timeline th strong", step);
    await shot("explain");
  },
  async "a hostile key name is text in a reply and in a job's result"() {
    redis("CONFIG", "SET", "slowlog-log-slower-than", 0);
    await command(`SET ${HOSTILE} 999 ; KEYS <*`, "Run");
    await see("pre", `1) "${HOSTILE}"`);
    redis("CONFIG", "SET", "slowlog-log-slower-than", 10_000_000);
    await open("Activity");
    await see("[aria-label='Slow log'] td", /\d/);
    await shot("activity");
    redis("JOB", "SUBMIT", "top", "MAP", "TOP", 3);
    await open("Jobs");
    await press("Details of job top");
    await see("#job td", HOSTILE);
    assert.equal(await page.locator("#page img").count(), 0);
    await shot("jobs");
  },
  async "a killed node is reported while the keyboard focus stays in place"() {
    await open("Overview");
    await page.getByRole("button", { name: "Drain node 2" }).focus();
    cluster("kill", 3);
    await see("#health", "Every group has a leader, but node 3 is unreachable");
    await see(".events", "became the leader");
    await shot("degraded");
    await page.keyboard.press("Enter");
    await see("dialog[open]", "Drain node 2?");
    await see(":focus", "Cancel");
    await page.keyboard.press("Escape");
    await see("[aria-label='Drain node 2']:focus");
    cluster("start", 3);
    await see("#health", "Healthy");
    assert.doesNotMatch(redis("SYNOD", "STATUS"), /draining/);
  },
  async "every page fits a phone, and the theme follows the system"() {
    await shot("light");
    await page.emulateMedia({ colorScheme: "dark" });
    await see("html[data-theme=dark]");
    await shot("dark");
    await page.setViewportSize({ width: 375, height: 740 });
    for (const name of ["Nodes", "Groups", "Activity", "Events", "Jobs", "Command", "Overview"]) {
      await open(name);
      await see("#title", name);
      assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 375, name);
    }
    await shot("phone");
    await page.setViewportSize({ width: 1360, height: 860 });
  },
  async "the console marks its data as stale while its node is down, and reconnects"() {
    cluster("kill", 1);
    await see(".stale #health", "Disconnected");
    cluster("start", 1);
    await see("#health", "Healthy");
  },
  async "a transfer and a drain run after confirmation"() {
    await open("Groups");
    await press("Transfer the leadership of group 5");
    const node = await page.locator("dialog select").inputValue();
    await press("Transfer leadership");
    await see("tr[data-key='5'] .node", `Node ${node}`);
    await open("Nodes");
    await press("Drain node 2");
    await press("Drain node");
    await see("dialog .error", "would leave 2 nodes");
    redis("SYNOD", "SET", "replicas", 2);
    await press("Drain node");
    await see("tr[data-key='2']", "Draining");
    await press("Stop draining node 2");
    await press("Stop draining");
    await see("tr[data-key='2'] .badge", "Up");
  },
  async "a wrong password is rejected, and a missing right is named"() {
    redis("ACL", "SETUSER", "reader", "on", ">secret", "~*", "+get");
    await press("Log out");
    await see("#login-error", "logged out");
    await login("reader", "wrong");
    await see("#login-error", /^(?!.*logged out).+/);
    await login("reader", "secret");
    await see("#health", "no right");
    await see(".denied", "NOPERM");
  },
  async "there was no script error, policy violation or request to another host"() {
    assert.deepEqual(problems, []);
  },
};

// Failed requests are expected, because the tests kill the node and send a wrong password.
function watch() {
  page.on("pageerror", (error) => problems.push(error.stack));
  page.on("console", (message) => {
    if (message.type() === "error" && !/net::ERR_|status of 401/.test(message.text())) problems.push(message.text());
  });
  page.on("request", (request) => request.url().startsWith(`${origin}/`) || problems.push(request.url()));
}

let browser, load;
try {
  cluster("up", "--port", port, "--groups", 16);
  load = startLoad();
  browser = await chromium.launch({
    executablePath: run("sh", "-c", "command -v chromium"),
    chromiumSandbox: process.getuid() !== 0,
    args: ["--disable-gpu", "--disable-quic"],
  });
  page = await browser.newPage({ viewport: { width: 1360, height: 860 } });
  page.setDefaultTimeout(Number(process.env.SYNOD_TEST_TIMEOUT_MS ?? 90_000));
  watch();
  await page.goto(origin);
  for (const [name, step] of Object.entries(steps)) {
    await step();
    console.log(`ok ${name}`);
  }
} catch (error) {
  console.log("not ok", error, problems, await page?.locator("body").innerText());
  process.exitCode = 1;
} finally {
  clearInterval(load);
  await browser?.close();
  cluster("down");
  rmSync(dir, { recursive: true });
}
process.exit();
