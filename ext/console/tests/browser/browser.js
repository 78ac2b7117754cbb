// Tests the console in Chromium against a real three-node cluster under light load, and then against
// a single node with a backup. The steps share them, so they run in order and stop at the first failure.
//
// Usage: node browser.js SYNOD [SCREENSHOT_DIRECTORY]
// The first screenshot, console.png, is the one in the README.
// CONSOLE_TEST_PORT sets the first client port (default: 7391). CONSOLE_TEST_ONLY is a regular
// expression that selects steps; some of them need earlier ones.
import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { mkdirSync, mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { chromium } from "playwright-core";
import { testKeyBrowser } from "./key_browser.js";

const [synod, shots] = process.argv.slice(2);
const port = Number(process.env.CONSOLE_TEST_PORT ?? 7391), origin = `http://127.0.0.1:${port + 1000}`;
const dir = mkdtempSync(`${tmpdir()}/synod-console-`);
const HOSTILE = "<img/src=x/onerror=alert(1)>";
const run = (program, ...args) => execFileSync(program, args.map(String), { encoding: "utf8" }).trim();
const cluster = (...args) => run(synod, "cluster", ...args, "--dir", dir);
const redis = (...args) => run("redis-cli", "-p", port, ...args);
const singlePort = port + 20, target = `${dir}/target`;
const single = (...args) => run("redis-cli", "-p", singlePort, ...args);
const singleCluster = (...args) => spawnSync(synod, ["cluster", ...args, "--dir", `${dir}/single`].map(String),
  { env: { ...process.env, SYNOD_BACKUP_LOG_LIMIT: "1mb" } });
const problems = [];
let browser, page;

const see = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
const press = (name) => page.getByRole("button", { name, exact: true }).click();
const incident = (kind) => `[aria-label='Incidents'] tr:has(.badge:has-text('${kind}'))`;
const FINDING = "[aria-label='Findings'] tbody tr";
const PAGES = ["History", "Nodes", "Groups", "Storage", "Backups", "Activity", "Events", "Jobs", "Command", "Overview"];

async function open(name) {
  await page.locator("nav").getByRole("link", { name }).click();
  await see("#title", name);
  await page.locator("#page .empty", { hasText: "Loading" }).first().waitFor({ state: "detached" });
}

// Opens a connection that sends these lines and then stays open.
function client(node, ...lines) {
  const socket = connect(port + node - 1, "127.0.0.1").on("error", () => {}).resume();
  socket.write(lines.map((line) => `${line}\r\n`).join(""));
  return socket;
}

// A group takes one change at a time, and the cluster makes changes of its own.
async function changeGroup(...args) {
  for (let tries = 0; ; tries++) {
    const reply = redis("SYNOD", "GROUP", ...args);
    if (!/^[A-Z]{3,} /.test(reply)) return;
    assert(tries < 300, reply);
    await page.waitForTimeout(200);
  }
}

async function eventually(what, check) {
  for (let tries = 0; !await check(); tries++) {
    assert(tries < 200, `timed out waiting until ${what}`);
    await page.waitForTimeout(1000);
  }
}

// Turns a real status into that of a large and old cluster in the middle of a split and a move.
function enlarge(status) {
  const ids = [1, 65, 129, 4100];
  status.nodes = ids.map((id) => ({ ...status.nodes[0], id }));
  status.groups = Array.from({ length: 4096 }, (_, i) => ({
    ...status.groups[0], id: i && i + 16384, slots: [[4 * i, 4 * i + 3]], leader: ids[i % 4],
    replicas: [0, 1, 2].map((k) => ({ node: ids[(i + k) % 4], role: k ? "follower" : "leader", lag: 0 })),
  }));
  status.groups[700].splits_at = 2802;
  status.groups[2500].target = ids.slice(1);
  return status;
}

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

// Returns the text of each cell of a table, by row.
const cells = (label) => page.locator(`[aria-label='${label} table'] tbody tr`).evaluateAll((rows) =>
  rows.map((row) => [...row.cells].map((cell) => cell.textContent)));

// Lets `edit` change the real replies to the commands that contain `word`, as JSON text.
const editReplies = (word, edit) => page.route("**/api/commands", async (route) => (route.request().postData().includes(`"${word}"`)
  ? route.fulfill({ contentType: "application/json", body: edit(await (await route.fetch()).text()) }) : route.continue()));

function startLoad() {
  const sockets = [];
  let turn = 0;
  return setInterval(() => {
    const i = [0, 1, 0, 2, 1, 0][turn++ % 6];
    if (sockets[i]?.destroyed ?? true) sockets[i] = client(i + 1);
    if (sockets[i].writableLength === 0) sockets[i].write(`SET key:${turn % 5000} 1\r\n${"GET popular\r\n".repeat(8)}`);
  }, 20);
}

const steps = {
  async "the overview shows health, the ring and both charts"() {
    await see("#health", /Healthy All 3 nodes are up/);
    await see(".ring .total", "16");
    await see("#chart-throughput .u-value", /[1-9]/);
    await see("#chart-latency .u-value", /[1-9]/);
    if (shots) await page.waitForTimeout(60_000); // fills the charts
    await shot("console");
  },
  async "the console, the metrics and synod doctor have the same findings"() {
    const distinct = (ids) => [...new Set(ids.filter(Boolean))].sort().join();
    redis("SYNOD", "SET", "moves-max", 0);
    await see(FINDING, /Moves are stopped.*synod set moves-max 2/);
    await eventually("the three agree", async () => {
      const { findings } = JSON.parse(spawnSync(synod, ["doctor", "--json", "--at", `127.0.0.1:${port}`]).stdout);
      const metrics = await Promise.all([0, 1, 2].map(async (i) => (await fetch(`http://127.0.0.1:${port + 1000 + i}/metrics`)).text()));
      const shown = distinct(await page.locator(FINDING).evaluateAll((rows) => rows.map((row) => row.dataset.key.split(" ")[0])));
      return shown === distinct(findings.map(({ id }) => id)) && shown === distinct(metrics.join().match(/(?<=finding=")[^"]+/g));
    });
    redis("SYNOD", "SET", "moves-max", 2);
  },
  async "slow commands end the headline Healthy, and become a finding"() {
    const holder = client(1), waiters = Array.from({ length: 40 }, () => client(2));
    let sawSlow = false;
    await eventually("the p99 and a finding show the slow commands", async () => {
      holder.write("BEGIN\r\nSET held 1\r\n");
      await page.waitForTimeout(100);
      for (const waiter of waiters) waiter.write("SET held 2\r\n");
      await page.waitForTimeout(1500);
      holder.write("COMMIT\r\n");
      await page.waitForTimeout(900);
      const text = await page.locator("#app").textContent(), isSlow = /p99 latency[\d.]+ s/.test(text);
      assert(!isSlow || !text.includes("Healthy"), text);
      sawSlow ||= isSlow;
      return sawSlow && /Needs attention.*of the commands took over 0.5 s/s.test(text);
    });
    await shot("slow");
    for (const socket of [holder, ...waiters]) socket.destroy();
  },
  async "the charts of a new page start with the recorded history"() {
    await page.route("**/api/commands", (route) => // leaves the page without samples of its own
      route.request().postData().includes('"LOAD"') ? route.fulfill({ json: { replies: [{ map: [] }] } }) : route.continue());
    await page.reload();
    await eventually("both charts have recorded values", () => page.evaluate(async () => {
      const { throughputChart, latencyChart } = await import(new URL("load.js", document.querySelector("script[type=module]").src));
      return [throughputChart, latencyChart].every((chart) => {
        let values = [];
        chart.plot = (times, lines) => ([{ values }] = lines);
        chart.draw();
        return values.some((value) => value > 0);
      });
    }));
    await page.unrouteAll({ behavior: "wait" });
    await page.reload();
    await see(".stats div", /Commands\/s\d/);
    await shot("reloaded");
  },
  async "explain draws a write and a two-phase commit"() {
    await open("Command");
    await command("SET a 1", "Explain");
    for (const step of ["Accept", "Chosen"]) await see(".timeline th strong", step);
    await command("MSET a 1 b 2", "Explain");
    for (const step of ["Prepare", "Decide"]) await see(".timeline th strong", step);
    await shot("explain");
  },
  async "the command page remembers SELECT, and runs nothing that is ambiguous or half a transaction"() {
    const LATEST = ".runs > div:first-child";
    const enter = async (line, expected) => {
      await page.locator("#command").fill(line);
      await page.keyboard.press("Enter");
      await see(`${LATEST}:not(:has-text('Running'))`, expected);
    };
    await open("Command");
    redis("MSET", "important", 1, "tmp", 1), redis("-n", 3, "SET", "scratch", 1);
    await enter("SELECT 3", "OK");
    await enter("FLUSHDB", /FLUSHDBDatabase 3.*OK/);
    await enter("SELECT 99 ; FLUSHDB", "out of range");
    await enter("START TRANSACTION ; SET tmp 3", "command 2 did not run");
    await enter("SORT none GET #", "(empty)");
    await see("#database", "Database 3");
    await enter("MULTI ; SELECT 0 ; EXEC", "QUEUED");
    await see("#database", "Database 0");
    assert.deepEqual([redis("-n", 3, "DBSIZE"), redis("EXISTS", "important")], ["0", "1"]);
    for (const line of ["BEGIN", "multi ; SET tmp 2", "WATCH tmp", "DEL tmp; GET important", "DEL tmp;important",
      "DEL tmp # but keep important", "DEL tmp && GET important"])
      await enter(line, line), await see(LATEST, "Nothing was run");
    await enter('DEL x:"very important thing"', "has an open quote");
    await enter("DEL x:“very important thing”", "straight quotes");
    await enter("DEL x\u3000important", "has an unusual space");
    await enter("BEGIN\nSET tmp 2\nROLLBACK", /OK\s+OK\s+OK/);
    await enter("GET tmp\r\nDEL tmp\nGET important", /"1"\s+\(integer\) 1\s+"1"/);
    await enter(String.raw`MSET "odd\xff" "(nil)\n" 'odd\xff' 2 ; KEYS odd* ; GET "odd\xff"`, String.raw`"(nil)\x0a"`);
    for (const name of [String.raw`"odd\xff"`, String.raw`"odd\\xff"`]) await see(`${LATEST} pre`, name);
  },
  async "a job with a binary name has details"() {
    await open("Command");
    await command(String.raw`JOB SUBMIT "odd\xff" MAP COUNT`, "Run");
    await open("Jobs");
    await press(String.raw`Details of job odd\xff`);
    await see("#job td", /\d/);
  },
  async "a new cluster has no incident, its data has a size, and a paused page says so"() {
    await open("Overview");
    await see(".stats div", /^Data[\d.]+ k?B/);
    await open("History");
    await see("[aria-label='Incidents']", /No outage|Outage|Slow|Lock|Hot/);
    assert.equal(await page.locator(incident("Stopped")).count(), 0);
    await page.reload();
    await press("Pause");
    await open("Jobs");
    await see("#page .empty", "Choose Resume");
    await press("Resume");
    await open("Command");
  },
  async "a hostile key name is text in a reply and in a job's result"() {
    redis("CONFIG", "SET", "slowlog-log-slower-than", 0);
    await command(`SET ${HOSTILE} 999 ; KEYS <*`, "Run");
    await see("pre", `1) "${HOSTILE}"`);
    redis("CONFIG", "SET", "slowlog-log-slower-than", 10_000_000);
    await open("Activity");
    await see("[aria-label='Slow log'] td", /\d/);
    redis("JOB", "SUBMIT", "top", "MAP", "TOP", 3);
    await open("Jobs");
    await press("Details of job top");
    await see("#job td", HOSTILE);
    assert.equal(await page.locator("#page img").count(), 0);
    await shot("jobs");
  },
  async "the slow log has one row per command, with computing and waiting apart"() {
    const SLOW = "[aria-label='Slow log']";
    redis("CONFIG", "SET", "slowlog-log-slower-than", 0);
    redis("EVAL", "for i = 1, 3e6 do end", 1, "slow");
    redis("-r", 200, "STRLEN", "burst");
    redis("CONFIG", "SET", "slowlog-log-slower-than", 10_000_000);
    await open("Activity");
    await see(`${SLOW} [data-key=strlen] td:nth-child(2)`, /^200$/);
    await see(`${SLOW} [data-key=eval] td:nth-child(3)`, /[1-9].* m?s$/);
    await see(`${SLOW} [data-key=eval] td:nth-child(5)`, "for i = 1, 3e6 do end");
    await shot("slow-log");
  },
  async "each command has its rate, errors and latency"() {
    const failing = client(3, "SET text x"), loop = setInterval(() => failing.write("INCR text\r\n"), 50);
    await open("Activity");
    await eventually("GET runs eight times as often as SET, and each INCR fails", async () => {
      const { GET, SET, INCR } = Object.fromEntries((await cells("Commands")).map((row) => [row[0], row]));
      return INCR && INCR[1] === INCR[3] && GET[3] === "0" && Math.abs(GET[1] / SET[1] - 8) < 0.5 && /^[\d.]+ [µm]?s$/.test(SET[6]);
    });
    assert.doesNotMatch((await cells("Commands")).join(), /SYNOD GATHER/);
    redis("EVAL", "for i = 1, 3e7 do end", 1, "slow");
    await page.getByLabel("Sort by").selectOption("p99");
    await eventually("the rare, slow command is first", async () => (await cells("Commands"))[0][0] === "EVAL");
    clearInterval(loop);
    failing.destroy();
  },
  async "the storage page shows caches, and scans a small database whole"() {
    redis("-n", 1, "MSET", "a:x:1", "1".repeat(2000), "a:y:1", "1".repeat(1000), `${HOSTILE}:1`, "1".repeat(4000), "plain", 1);
    await open("Storage");
    await see("[aria-label='Storage table'] tr[data-key='3']", /\d [kMG]B.*None/);
    await page.getByLabel("Database").selectOption("1");
    await press("Measure");
    await see("[aria-label='Space by key']", "The 4 keys in database 1");
    assert.deepEqual((await cells("Largest keys")).map(([name]) => name), [`${HOSTILE}:1`, "a:x:1", "a:y:1", "plain"]);
    assert.deepEqual((await cells("Prefixes")).map(([prefix, , keys]) => `${prefix} ${keys}`), [`${HOSTILE}: 1`, "a: 2", "No prefix 1"]);
    await page.getByLabel("Group by").selectOption("2");
    await see("[aria-label='Prefixes table'] tr", /a:y:.*1.0\d kB/);
    assert.equal(await page.locator("#page img").count(), 0);
    await shot("storage");
    await open("Backups");
    await see("#page", "Backups are off");
  },
  async "compaction debt, a damaged file and lost keys are shown"() {
    const repair = { map: Object.entries({ group: 7, reason: "a bad block", "has-lost-keys": true, "lacks-source": false, from: 0 }) };
    await editReplies("STORAGE", (text) => text.replace(/(pending_bytes",)0/, "$13000000000")
      .replace(/(files_damaged",)0/, (_, name) => `${name}1`).replace('"repairs",[]', `"repairs",${JSON.stringify([repair])}`));
    await open("Storage");
    await see("[aria-label='Storage table'] tr", /1 damaged file.*3 GB, slows writes/);
    await see("[aria-label='Repairs table'] tr", /group 7.*Unreadable keys.*synod repair.*A bad block/);
    await shot("damage");
    await page.unrouteAll({ behavior: "wait" });
  },
  async "the polling of no page enters the slow log or scans keys"() {
    redis("CONFIG", "SET", "slowlog-log-slower-than", 0);
    redis("SLOWLOG", "RESET");
    for (const name of PAGES) await open(name);
    const slow = JSON.parse(redis("--json", "SYNOD", "GATHER", "SLOW"))[1];
    redis("CONFIG", "SET", "slowlog-log-slower-than", 10_000_000);
    assert.deepEqual(slow.filter(({ slowest }) => slowest[5] === "console"), []);
    assert(slow.some(({ command: name }) => name === "get"));
  },
  async "redis-commander shows, edits and deletes each type in several groups"() {
    await testKeyBrowser(browser, port + 1, port + 1030, dir);
  },
  async "a hot key and a blocked command on other nodes are shown with their cause"() {
    await open("Activity");
    await see("[aria-label='Hot keys'] td", "popular");
    const holder = client(2, "CLIENT SETNAME billing", "BEGIN TIMEOUT 600000", `SET ${HOSTILE} 1`);
    await see("[aria-label='Open transactions'] tr", /its client.*name=billing/);
    await see("[aria-label='Open transactions'] tr", "participant");
    const waiter = client(3, ...Array(30).fill(`SET ${HOSTILE} 999`));
    await see("[aria-label='Open transactions'] td", `which has locked the key ${HOSTILE}`);
    await see("[aria-label='Open incidents'] tr", /Lock holder.*Client billing/);
    await shot("transactions");
    for (const socket of [waiter, holder]) socket.destroy();
  },
  async "a tenant's load and its incident are shown, and the history names its client afterwards"() {
    const OPEN = "[aria-label='Open incidents'] tr";
    const CLIENT = /Client <img\/src=x\/onerror=alert\(1\)> at 127\.0\.0\.1:\d+ user reports library redis-py/;
    redis("ACL", "SETUSER", "reports", "on", ">secret", "~*", "+@all", "-@admin");
    const tenant = client(2, "AUTH reports secret", `CLIENT SETNAME ${HOSTILE}`, "CLIENT SETINFO LIB-NAME redis-py");
    const loop = setInterval(() => tenant.write("KEYS report:*\r\n"), 100);
    await open("Activity");
    for (const column of [3, 4, 6]) await see(`[aria-label='Users'] [data-key=reports] td:nth-child(${column})`, /[1-9]/);
    await see(`${OPEN}:has-text('KEYS in a loop')`, CLIENT);
    await shot("users");
    await open("Overview");
    await see(FINDING, `name=${HOSTILE} user=reports`);
    await see("#health", "Needs attention");
    await shot("open-incident");
    clearInterval(loop);
    tenant.destroy();
    await page.locator(FINDING, { hasText: "KEYS in a loop" }).waitFor({ state: "detached" });
    await open("History");
    await see(`${incident("KEYS in a loop")}:not(:has-text('continues'))`, CLIENT);
    await see(incident("Lock holder"), "Client billing");
    assert.equal(await page.locator("#page img").count(), 0);
    await shot("past-incidents");
  },
  async "a killed node is reported while the keyboard focus stays in place"() {
    await open("Overview");
    await page.getByRole("button", { name: "Drain node 2" }).focus();
    cluster("kill", 3);
    await see("#health", "Every group has a leader, but node 3 is unreachable");
    await see(".events", /node \d/i);
    await shot("degraded");
    await page.keyboard.press("Enter");
    await see("dialog[open]", "Drain node 2?");
    await see(":focus", "Cancel");
    await page.keyboard.press("Escape");
    await see("[aria-label='Drain node 2']:focus");
    assert.deepEqual(await page.locator("tr[data-key='3'] button").allInnerTexts(), ["Recover"]);
    await press("Recover node 3");
    await see("dialog[open] code", `--seeds 127.0.0.1:${port + 10000}`);
    await shot("recover");
    await press("Close");
    cluster("start", 3);
    await see("#health", "All 3 nodes are up");
    assert.doesNotMatch(redis("SYNOD", "STATUS"), /draining/);
  },
  async "a lost majority is reported, and the pages that need none still work"() {
    for (const node of [2, 3]) cluster("kill", node);
    await see("#health", "can reach no group's leader, and nodes 2 and 3 are unreachable");
    await see(".legend li", /No leader\s*16 groups/);
    await see("#chart-throughput .u-legend", "Node 3");
    await shot("no-majority");
    await open("Activity");
    await see("[aria-label='Hot keys']", "1 of 3 nodes");
    await open("Jobs");
    await see("#page .problem", /Stale (?!The node did not answer)/);
    await open("Groups");
    assert.deepEqual(new Set((await cells("Groups")).map((row) => row[6])), new Set(["–"]));
    await open("Command");
    await command("SET a 1", "Explain");
    await see(".runs > div:first-child", "CLUSTERDOWN");
    assert.doesNotMatch(await page.locator(".runs > div").first().textContent(), /leads|forwarded/);
    await open("Overview");
    assert.doesNotMatch(await page.locator(".stats").textContent(), /latency1[1-9][\d.]* s/);
    await open("Events");
    await see(".events li", "Node 2 is unreachable");
    assert.match(redis("GET", "a"), /CLUSTERDOWN/);
    await open("History");
    await see(incident("Outage"), /continues.*nodes 2 and 3 were unreachable/);
    await see(".problem", "No data from node 3");
    await shot("history-during");
    for (const node of [2, 3]) cluster("start", node);
    await see("#health", "All 3 nodes are up");
  },
  async "the history gives the time and cause of the outage after every node has restarted"() {
    cluster("kill", 1);
    cluster("start", 1);
    await page.goto(`http://127.0.0.1:${port + 1002}`);
    await open("History");
    await see(incident("Outage"), /Node 1.*16 groups had no leader.*nodes 2 and 3 had crashed or been killed/);
    await see("[aria-label='Errors by code'] tr", "CLUSTERDOWN");
    await see("#chart-error-rate .u-legend", /CLUSTERDOWN\s*max [\d.]*[1-9]/);
    await shot("history");
    await page.locator(incident("Outage"), { hasText: "nodes 2 and 3 had crashed" }).getByText("Zoom").last().click();
    await page.waitForURL(/#history\?from=\d+&to=\d+/);
    for (const text of [/Node 1.*no majority/, /Node 2.*unclean stop/, /Node 3.*started/]) await see(".events li", text);
    await shot("history-zoom");
  },
  async "the time picker and a drag across a chart choose the range"() {
    const before = page.url(), box = await page.locator("#chart-commands .u-over").boundingBox();
    await page.locator("#chart-commands .u-over").dragTo(page.locator("#chart-commands .u-over"),
      { sourcePosition: { x: 20, y: 20 }, targetPosition: { x: box.width / 2, y: 20 } });
    await page.waitForURL((url) => url.href !== before);
    await page.getByLabel("From", { exact: true }).fill("2020-01-01T03:00");
    await page.getByLabel("To", { exact: true }).fill("2020-01-01T04:00");
    await press("Show");
    await see("[aria-label='Incidents']", /The records begin at.*No outage/);
    await page.getByRole("link", { name: "15 min" }).click();
    await see(incident("Outage"));
  },
  async "the page of a node shows its CPU, disk and network, and when it was down"() {
    await page.goto(origin);
    await open("Nodes");
    await page.getByRole("link", { name: "Node 2" }).click();
    await page.getByRole("link", { name: "15 min" }).click();
    await see("#title", "Node 2");
    await see(incident("Crashed"));
    for (const name of ["cpu", "memory", "disk-space", "free-disk-space", "disk-writes", "disk-latency"])
      await see(`#chart-${name} .u-value`, /[1-9]/);
    for (const line of ["From clients", "To clients", "From nodes", "To nodes"])
      await see("#chart-network .u-series", new RegExp(`${line}\\s*max [\\d.]*[1-9]`));
    await shot("node");
  },
  async "repeated outages are one row, and a replaced node is not taken for a network fault"() {
    const report = JSON.parse(redis("SYNOD", "HISTORY"));
    report.periods = Array.from({ length: 30 }, (_, i) => report.now_ms - 60_000 * (i + 1)).map((from_ms) =>
      ({ kind: "outage", from_ms, to_ms: from_ms + 4000, text: "1 group had no leader while node 9 was unreachable" }));
    await page.route("**/api/commands", (route) => route.request().postData().includes('"HISTORY"')
      ? route.fulfill({ json: { replies: [JSON.stringify(report)] } }) : route.continue());
    await open("History");
    await see(incident("Outage"), /30 times.*2 min.*node 9 was replaced or removed/);
    assert.equal(await page.locator(incident("Outage")).count(), 1);
    await shot("repetitions");
    await page.unrouteAll({ behavior: "wait" });
    await page.reload();
  },
  async "a merge and a split change the ring, and a group with a large id can be used"() {
    await open("Overview");
    await changeGroup("MERGE", 1);
    await see(".ring .total", "15");
    await changeGroup("SPLIT", 1);
    await see(".ring .total", "16");
    await open("Events");
    await see(".events li", "Group 1: split");
    await open("Groups");
    await page.getByRole("button", { name: /Transfer the leadership of group 16\d{3}/ }).click();
    await press("Transfer leadership");
    await see("#toast", /group 16\d{3}/);
  },
  async "every page fits a phone, and the theme follows the system"() {
    for (const [look, colorScheme, width] of [["dark", "dark", 1360], ["phone", "light", 375], ["light", "light", 1360]]) {
      await page.emulateMedia({ colorScheme });
      await page.setViewportSize({ width, height: 860 });
      await see(`html[data-theme=${colorScheme}]`);
      for (const name of PAGES) {
        await open(name);
        assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), width, name);
        await shot(`${look}-${name.toLowerCase()}`);
        assert.deepEqual(await page.locator("td").evaluateAll((all) => all.filter((cell) =>
          getComputedStyle(cell).position === "sticky" && !cell.querySelector("button")).map((cell) => cell.textContent)), [], "figures cover others");
        if (name !== "History") continue;
        const cause = await page.locator(`${incident("Outage")} .wrap`).first().boundingBox();
        assert(cause.x + cause.width <= width, "the cause of an outage is off the screen");
      }
    }
  },
  async "the overview shows the age of the last restore point"() {
    await see(".stats div", /Last restore point.*backup is off/);
    const status = JSON.parse(redis("SYNOD", "STATUS"));
    await page.route("**/api/commands", (route) => route.request().postData().includes('"STATUS"]')
      ? route.fulfill({ json: { replies: [JSON.stringify(status)] } }) : route.continue());
    status.cluster.backup = { state: "starting", last_point_ms: 0, last_point_age_ms: 0 };
    await see(".stats div", "none yet");
    status.cluster.backup = { state: "failing", last_point_ms: 1, last_point_age_ms: 180_000 };
    await see(".stats div", "3 min ago, failing");
    await shot("backup");
    await page.unrouteAll({ behavior: "wait" });
  },
  async "zones are shown with their round-trip times and the risk of losing one"() {
    await open("Nodes");
    await see("[aria-label='Zones'] .problem", "All nodes are in one zone");
    await see("tr[data-key='zone default']", /3 of 3.*\d [µm]s/);
    const status = JSON.parse(redis("SYNOD", "STATUS"));
    const zone = (name, rtt_us) => ({ name, nodes: 2, nodes_up: 2, leads: 0, groups_at_risk: 0, rtt_us });
    Object.assign(status.cluster.zones, { survives_zone_loss: true, leader_order: ["east"],
      list: [zone("east", [200, 70000]), zone(HOSTILE, [70000, -1])] });
    const replies = [JSON.stringify(status)];
    await page.route("**/api/commands", (route) =>
      route.request().postData().includes('"STATUS"]') ? route.fulfill({ json: { replies } }) : route.continue());
    await see("[aria-label='Zones'] .badge", "Survives the loss of a zone");
    await see("tr[data-key='zone east']", /preferred for leaders.*200 µs.*70(\.0)? ms/);
    await see("[aria-label='Zones'] th", `RTT to ${HOSTILE}`);
    await shot("zones");
    await page.unrouteAll({ behavior: "wait" });
    await open("Overview");
  },
  async "thousands of groups, large node ids, a split and a move are drawn"() {
    const replies = [JSON.stringify(enlarge(JSON.parse(redis("SYNOD", "STATUS"))))];
    await page.route("**/api/commands", (route) =>
      route.request().postData().includes('"STATUS"]') ? route.fulfill({ json: { replies } }) : route.continue());
    await see(".ring .total", "4,096");
    await see(".changes li", "Group 17084 Splitting at slot 2802");
    await see(".changes li", "Moving to nodes 65, 129, 4100");
    const colours = await page.locator(".ring .arc").evaluateAll((arcs) => arcs.map((arc) => getComputedStyle(arc).stroke));
    assert.equal(new Set(colours).size, 4);
    await shot("large");
    await open("Groups");
    await see(".toolbar", "Page 1 of 82");
    await page.getByLabel("Show").selectOption("attention");
    await see("tr[data-key='18884']", "Moving");
    await page.getByLabel("Show").selectOption("all");
    await page.unrouteAll({ behavior: "wait" });
    await see("tr[data-key='5']"); // only the real status has this group
  },
  async "the console marks its data as stale while its node is down, and reconnects"() {
    cluster("kill", 1);
    await see(".stale #health", "Disconnected");
    assert.equal(await page.locator("#health a", { hasText: "Node 2" }).getAttribute("href"),
      `http://127.0.0.1:${port + 1001}/#groups`);
    await shot("disconnected");
    cluster("start", 1);
    await see("#health", "All 3 nodes are up");
  },
  async "a repair is shown until it ends"() {
    await open("Storage");
    for (const node of [2, 3]) cluster("pause", node);
    redis("SYNOD", "REBUILD", 3);
    await see("[aria-label='Repairs table'] tr", /Node 1 group 3.*An operator requested a rebuild/);
    await see("[aria-label='Storage table'] tr[data-key='2']", /Down|No report/);
    await shot("repair");
    for (const node of [2, 3]) cluster("resume", node);
    await see(".stats div", /Repairs and copies0/);
    await see("#health", "All 3 nodes are up");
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
    redis("SYNOD", "SET", "replicas", 2, "FORCE");
    await press("Drain node");
    await see("tr[data-key='2']", "Draining");
    await press("Stop draining node 2");
    await press("Stop draining");
    await see("tr[data-key='2'] .badge", "Up");
    await open("Events");
    await see(".events li", "Node 2 is draining");
  },
  async "a node that is down can be removed if the others suffice"() {
    await open("Nodes");
    redis("SYNOD", "SET", "replicas", 3);
    cluster("add");
    await eventually("node 4 has replicas, and every group has three", () => {
      const { nodes, groups } = JSON.parse(redis("SYNOD", "STATUS"));
      return nodes[3]?.follows > 0 && groups.every(({ replicas }) => replicas.filter(({ votes }) => votes).length >= 3);
    });
    cluster("kill", 4);
    await see("[aria-label='Remove node 4']");
    await shot("remove");
    redis("SYNOD", "SET", "dead-node-timeout-ms", 1000);
    await eventually("node 4 has no replicas", () => /no longer needed/.test(redis("SYNOD", "STATUS")));
    await see("#health", /its replicas are up.*node 4 is dead and no longer needed/);
    await see("tr[data-key='4']", "no replicas");
    await shot("dead");
    await eventually("node 4 is removed", async () => {
      if (!await page.locator("tr[data-key='4']").count()) return true;
      await page.locator("[aria-label='Remove node 4']").evaluateAll(([button]) => button?.click());
      await page.locator("dialog[open] .primary").evaluateAll(([button]) => button?.click());
      return false;
    });
    await page.keyboard.press("Escape");
  },
  async "a wrong password is rejected, and a missing right is named"() {
    redis("ACL", "SETUSER", "reader", "on", ">secret", "~*", "+get");
    await press("Log out");
    await see("#login-error", "logged out");
    await login("reader", "wrong");
    await see("#login-error", "The user or the password is wrong");
    await shot("login");
    await login("reader", "secret");
    await see("#health", "no right");
    await see(".denied", "NOPERM");
    await open("History");
    await see("[aria-label='Incidents'] .denied", "NOPERM");
  },
  async "a restricted user causes few errors, and does not become the default user after a restart"() {
    const denials = () => Number(redis("INFO", "errorstats").match(/NOPERM:count=(\d+)/)[1]);
    await open("Activity");
    await see("[aria-label='Slow log'] .denied");
    const before = denials();
    await page.waitForTimeout(5000);
    assert(denials() <= before + 8, "the page keeps polling");
    await page.reload();
    await see("#user", "reader");
    cluster("kill", 1);
    cluster("start", 1);
    await open("Events");
    await see("#login-error", "Your session has ended");
  },
  async "a single group gets no ring"() {
    mkdirSync(target);
    assert.equal(singleCluster("up", "--port", singlePort, "--nodes", 1, "--groups", 1, "--backup-target", target).status, 0);
    await page.goto("about:blank");
    await page.goto(`http://127.0.0.1:${singlePort + 1000}`);
    await see("[aria-label='Recent events'] li");
    assert.equal(await page.locator(".ring").count(), 0);
    await shot("single");
  },
  async "redis-commander shows, edits and deletes each type in a single group"() {
    await testKeyBrowser(browser, singlePort, port + 1031, dir);
  },
  // The needle shares its slot with 20,000 keys, so that no sample finds it.
  async "a sample of a large database has the true shares, and finds a single large key"() {
    const sets = (count, name, size) => Array.from({ length: count }, (_, i) => `SET ${name}${i} ${"x".repeat(size)}\r\n`).join("");
    execFileSync("redis-cli", ["-p", String(singlePort), "--pipe"],
      { input: sets(60_000, "session:", 10) + sets(10_000, "page:", 500) + sets(20_000, "job:{queue}:", 10) + sets(1, "job:{queue}:needle", 50_000) });
    await open("Storage");
    await press("Measure");
    await see("[aria-label='Space by key']", /Estimate From [\d,]+ of 90,001 keys/);
    assert.equal((await cells("Largest keys"))[0][0], "job:{queue}:needle0");
    const keys = Object.fromEntries((await cells("Prefixes")).map(([prefix, , count]) => [prefix, parseFloat(count.slice(2))]));
    for (const [prefix, thousands] of [["session:", 60], ["page:", 10], ["job:", 20]])
      assert(Math.abs(keys[prefix] / thousands - 1) < 0.05, JSON.stringify(keys));
    await shot("estimate");
  },
  async "a few large keys that no sample finds have their own share"() {
    for (const [name, count, size] of [["img:", 25, 1e6], ["pdf:", 12, 9e5]])
      for (let i = 0; i < count; i++) execFileSync("redis-cli", ["-p", String(singlePort), "-x", "SET", `${name}${i}`], { input: randomBytes(size) });
    await press("Measure");
    await see("[aria-label='Space by key']", /of 90,038 keys/);
    const sizes = Object.fromEntries((await cells("Prefixes")).map(([prefix, , , size]) => [prefix, size]));
    assert.deepEqual([sizes["img:"], sizes["pdf:"]], ["≈ 25 MB", "≈ 10.8 MB"]);
    for (const pattern of ["img:*", "pdf:*"]) single("DELMATCH", pattern);
  },
  async "the backup's timeline shows a dead target, and then the gap that synod backup list has"() {
    await open("Backups");
    await see("[aria-label='Periods table'] tr", "Restorable");
    await see(".stats div", /Last check.* ago/);
    renameSync(target, `${target}.away`);
    writeFileSync(target, "");
    for (let i = 0; i < 14; i++) execFileSync("redis-cli", ["-p", String(singlePort), "-x", "SET", "filler"], { input: randomBytes(20e6) });
    single("DEL", "filler");
    await see("#page .banner", /The backup is failing.*Not a directory/);
    await see("[aria-label='Periods table'] tr", /Not backed up yet.*continues/);
    await shot("dead-target");
    rmSync(target);
    renameSync(`${target}.away`, target);
    await eventually("restore points follow the gap", async () => (await cells("Periods")).map(([kind]) => kind.slice(1)).join() === "Restorable,Gap,Restorable");
    const [{ ranges }] = JSON.parse(run(synod, "backup", "list", "--from", target, "--json")).clusters, shown = await cells("Periods");
    assert.deepEqual([shown[2][1], shown[2][2], shown[0][1]].map(Date.parse), [ranges[0].from_ms, ranges[0].to_ms, ranges[1].from_ms]);
    const [before, gap] = await Promise.all([0, 1].map((i) => page.locator(".periods .period").nth(i).boundingBox()));
    assert(Math.abs(before.x + before.width - gap.x) < 2 && gap.width > 4);
    await press("Take a full backup");
    await press("Start the backup");
    await see("[aria-label='Full backups']", "3 kept");
    await shot("gap");
  },
  async "a restore point that has failed its check is not shown as restorable"() {
    await editReplies("backup", (text) => text.replace("backup_damaged:0", "backup_damaged:1").replace(/(last_point_ms):\d+/, "$1:0"));
    await see(".stats", /Newest restore pointUnusable.*Last checkFailed/);
    await see("[aria-label='Periods table'] tbody tr:first-child", "Failed its check");
    await shot("damaged-backup");
    await page.unrouteAll({ behavior: "wait" });
  },
  async "a tenant's measurement names only its own keys"() {
    single("ACL", "SETUSER", "tenant", "on", ">secret", "~page:*", "+@all");
    await press("Log out");
    await see("#login-error", "logged out");
    await login("tenant", "secret");
    await open("Storage");
    await press("Measure");
    await see("[aria-label='Space by key']", "The scan stopped after");
    assert.deepEqual((await cells("Prefixes")).map(([prefix]) => prefix), ["page:"]);
    assert.doesNotMatch(await page.locator("#page").textContent(), /needle|session:/);
    await shot("tenant");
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
  page.on("request", (request) => {
    if (!request.isNavigationRequest() && new URL(request.url()).origin !== new URL(page.url()).origin) problems.push(request.url());
  });
}

let load;
try {
  cluster("up", "--port", port, "--groups", 16);
  load = startLoad();
  browser = await chromium.launch({
    executablePath: run("sh", "-c", "command -v chromium"),
    chromiumSandbox: process.getuid() !== 0,
    args: ["--disable-gpu", "--disable-quic"],
  });
  page = await browser.newPage({ viewport: { width: 1360, height: 860 } });
  page.setDefaultTimeout(Number(process.env.CONSOLE_TEST_TIMEOUT_MS ?? 90_000));
  watch();
  await page.goto(origin);
  for (const [name, step] of Object.entries(steps)) {
    if (!name.match(process.env.CONSOLE_TEST_ONLY)) continue;
    await step();
    console.log(`ok ${name}`);
  }
} catch (error) {
  console.log("not ok", error, problems, await page?.locator("body").innerText());
  process.exitCode = 1;
} finally {
  clearInterval(load);
  await browser?.close();
  singleCluster("down");
  cluster("down");
  rmSync(dir, { recursive: true });
}
process.exit();
