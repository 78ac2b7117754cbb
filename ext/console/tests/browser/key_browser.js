// Drives redis-commander, the key browser that docs/how-to/console.md names, through its own pages.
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
  list: { create: ["RPUSH", "old", "kept"], read: ["LRANGE", 0, -1], hasElements: true },
  set: { create: ["SADD", "old", "kept"], read: ["SMEMBERS"], hasElements: true },
  zset: { create: ["ZADD", 1, "old", 2, "kept"], read: ["ZRANGE", 0, -1], hasElements: true },
  hash: { create: ["HSET", "a", "old", "b", "kept"], read: ["HVALS"], hasElements: true },
  stream: { create: ["XADD", "1-1", "a", "old"], read: ["XRANGE", "-", "+"] },
};

async function drive(page, port, url) {
  const load = () => page.goto(url, { waitUntil: "networkidle" });
  const redis = (...args) => execFileSync("redis-cli", ["-p", port, "-n", DATABASE, ...args].map(String), { encoding: "utf8" }).trim();
  const on = (type, [name, ...args]) => redis(name, `shop:${type}`, ...args);
  const node = (name) => page.getByRole("treeitem", { name, exact: true });
  const dialog = page.getByRole("dialog").last(), main = page.getByRole("main");
  const press = (where, name) => where.getByRole("button", { name, exact: true }).click();
  const fill = (where, name, text) => where.getByRole("textbox", { name, exact: true }).fill(text);
  async function until(what, check) {
    for (let tries = 0; !check(); tries++) {
      assert(tries < 300, `timed out waiting until ${what}`);
      await page.waitForTimeout(100);
    }
  }
  async function open(type, text) {
    await load();
    if (await node("shop").getAttribute("aria-expanded") !== "true") await node("shop").click();
    await node(type).click();
    await main.filter({ hasText: `shop:${type}` }).getByText(text).first().waitFor();
  }
  const openRow = (text) => main.getByRole("row").filter({ hasText: text }).click();
  async function removeRow(type, text) {
    await open(type, text);
    await openRow(text);
    await press(dialog, "Delete");
    await press(dialog, "Yes, delete");
  }

  for (const [type, { create }] of Object.entries(TYPES)) on(type, create);
  // The name of the folder "m*" would match the other one as a pattern.
  redis("MSET", "m*:0", 0, ...Array.from({ length: MANY }, (_, i) => [`many:${i}`, i]).flat());
  await load();
  await node("many").filter({ hasText: String(MANY) }).waitFor();
  await main.getByRole("row", { name: /^redis_version/ }).waitFor();

  for (const [type, { read, hasElements }] of Object.entries(TYPES)) {
    await open(type, "old");
    if (hasElements) {
      await openRow("old");
      await fill(dialog, "Value", "new");
      await press(dialog, "Save");
    } else if (type === "stream") {
      await press(main, "Add entry");
      await fill(dialog, "Name 1", "a");
      await fill(dialog, "Value 1", "new");
      await press(dialog, "Add");
      await until("the entry is added", () => on(type, ["XLEN"]) === "2");
      await removeRow(type, "old");
    } else {
      on(type, ["EXPIRE", 1000]);
      await main.getByText("Text", { exact: true }).click();
      await fill(main, ...(type === "json" ? ["Document", '{"name":"new"}'] : ["Value", "new"]));
      await press(main, "Save");
    }
    await until(`the ${type} is edited`, () => /new/.test(on(type, read)) && !/old/.test(on(type, read)));
    if (type === "string") assert(on(type, ["TTL"]) > 0);
    if (hasElements) {
      await removeRow(type, "new");
      await until(`an element of the ${type} is removed`, () => on(type, read) === "kept");
    }
    await open(type, hasElements ? "kept" : "new");
    await press(main, "Delete…");
    await press(dialog, "Delete");
    await until(`the ${type} is deleted`, () => on(type, ["EXISTS"]) === "0");
  }

  for (const [folder, left] of [["m*", MANY], ["many", 0]]) {
    await load();
    await node(folder).click({ button: "right" });
    await page.getByRole("menuitem", { name: "Delete folder…" }).click();
    await press(dialog, "Delete all");
    await until(`the folder ${folder} is deleted`, () => redis("DBSIZE") === String(left));
  }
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
