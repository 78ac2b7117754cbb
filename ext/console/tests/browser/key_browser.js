// Drives redis-commander, the key browser that docs/how-to/console.md names, through its own pages.
//
// It works only in the layout of a global installation (findings/redis-commander-local-install.sh),
// so update package-lock.json with `npm install --install-strategy=shallow`.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { fileURLToPath } from "node:url";

const PROGRAM = fileURLToPath(new URL("node_modules/redis-commander/bin/redis-commander.js", import.meta.url));
const DATABASE = 5;
const MANY = 500; // more than one page of its SCAN

// For each type: how to create it with the value "old", and how to read it.
const TYPES = {
  string: { create: ["SET", "old"], read: ["GET"] },
  json: { create: ["JSON.SET", "$", '{"name":"old"}'], read: ["JSON.GET"] },
  list: { create: ["RPUSH", "old", "kept"], read: ["LRANGE", 0, -1], form: "ListValue", field: "#listValue", remove: "ListValue" },
  set: { create: ["SADD", "old", "kept"], read: ["SMEMBERS"], form: "SetMember", field: "#setMember", remove: "SetMember" },
  zset: { create: ["ZADD", 1, "old", 2, "kept"], read: ["ZRANGE", 0, -1], form: "ZSetValue", field: "#zSetValue", remove: "ZSetValue" },
  hash: { create: ["HSET", "a", "old", "b", "kept"], read: ["HVALS"], form: "HashField", field: "#hashFieldValue", remove: "HashField" },
  stream: { create: ["XADD", "1-1", "a", "old"], read: ["XRANGE", "-", "+"] },
};

async function drive(page, port, url) {
  const load = () => page.goto(url, { waitUntil: "networkidle" });
  const redis = (...args) => execFileSync("redis-cli", ["-p", port, "-n", DATABASE, ...args].map(String), { encoding: "utf8" }).trim();
  const on = (type, [name, ...args]) => redis(name, `shop:${type}`, ...args);
  const node = (text) => page.locator("#keyTree a", { hasText: text }).first();
  async function until(what, check) {
    for (let tries = 0; !check(); tries++) {
      assert(tries < 300, `timed out waiting until ${what}`);
      await page.waitForTimeout(100);
    }
  }
  async function openShop() {
    await load();
    await page.locator("#keyTree li li", { hasText: "shop:*" }).locator(".jstree-ocl").first().click();
  }
  async function open(type, text) {
    await openShop();
    await node(new RegExp(`^${type}`)).click();
    await page.waitForFunction((wanted) => (document.querySelector("#stringValue")?.value ?? document.querySelector("#itemData")?.innerText)?.includes(wanted), text);
  }
  const row = (text) => page.locator("#itemData tbody tr", { hasText: text });

  for (const [type, { create }] of Object.entries(TYPES)) on(type, create);
  redis("MSET", ...Array.from({ length: MANY }, (_, i) => [`many:${i}`, i]).flat());
  await load();
  await node(`many:* (${MANY})`).waitFor();
  await node("local").click();
  await page.locator("#body", { hasText: /redis version/i }).waitFor();

  for (const [type, { read, form, field, remove }] of Object.entries(TYPES)) {
    await open(type, "old");
    if (form) {
      await row("old").dblclick();
      await page.locator(field).fill("new");
      await page.locator(`#edit${form}Button`).click();
    } else if (type === "stream") {
      await page.locator("#itemActionsBar button", { hasText: "Add" }).click();
      for (const [id, text] of [["Timestamp", "2-1"], ["Field", "a"], ["Value", "new"]]) await page.locator(`#addXSet${id}`).fill(text);
      await page.locator("#saveXMemberButton").click();
      await open(type, "new");
      await row("old").locator(".btn-remove").click();
    } else {
      await page.locator("#stringValue").fill(type === "json" ? '{"name":"new"}' : "new");
      await page.locator("#body #saveKeyButton").click();
    }
    await until(`the ${type} is edited`, () => /new/.test(on(type, read)) && !/old/.test(on(type, read)));
    if (remove) {
      await open(type, "new");
      await row("new").dblclick();
      await page.locator(`#remove${remove}Button`).click();
      await until(`an element of the ${type} is removed`, () => on(type, read) === "kept");
    }
    await open(type, remove ? "kept" : "new");
    await page.locator("#itemActionsBar button", { hasText: "Delete Key" }).click();
    await until(`the ${type} is deleted`, () => on(type, ["EXISTS"]) === "0");
  }

  await load();
  await node("many:*").click();
  await page.locator("button", { hasText: "Delete Branch" }).click();
  await until("the branch is deleted", () => redis("DBSIZE") === "0");
}

// Lists, shows, edits and deletes a key of each type on the node at `port`. The key browser listens
// on `webPort`, and keeps its files in `dir`.
export async function testKeyBrowser(browser, port, webPort, dir) {
  const server = spawn(process.execPath, [PROGRAM, "--redis-host", "127.0.0.1", "--redis-port", port, "--redis-db", DATABASE,
    "--address", "127.0.0.1", "--port", webPort, "--nosave", "--noload"].map(String), { env: { ...process.env, HOME: dir } });
  let output = "", errors = "";
  server.stdout.on("data", (text) => (output += text));
  server.stderr.on("data", (text) => (errors += text));
  const page = await browser.newPage();
  try {
    while (!/listening on/.test(output)) await once(server.stdout, "data", { signal: AbortSignal.timeout(60_000) });
    page.on("dialog", (dialog) => dialog.accept());
    await drive(page, port, `http://127.0.0.1:${webPort}/`);
    assert.doesNotMatch(output + errors, /ReplyError|not supported/);
  } catch (error) {
    console.log(errors, await page.locator("body").innerText());
    throw error;
  } finally {
    server.kill();
    await page.close();
  }
}
