// Repeats the quick start of one library that uses JSON and search, for ext/search/tests/search_apps.py.
//
// Usage: node quick_starts.js LIBRARY PORT
//
// Each round uses new names, and prints "done" or "failed: REASON". When stdin ends, the program
// checks that the library still finds the data of every round that was done.
import assert from "node:assert/strict";
import { createClient } from "redis";
import { DIMENSIONS, embed } from "./models.js";

const [library, port] = process.argv.slice(2);
const url = `redis://127.0.0.1:${port}`;
const embeddings = {
  embedQuery: async (text) => embed(text),
  embedDocuments: async (texts) => texts.map(embed),
};
const connect = (create = createClient) => create({ url }).on("error", () => {}).connect();

// Each function sets its library up, and returns the functions `round` and `check`.

async function langgraphCheckpointer() {
  const { MessagesAnnotation, START, StateGraph } = await import("@langchain/langgraph");
  const { RedisSaver } = await import("@langchain/langgraph-checkpoint-redis");
  const { ShallowRedisSaver } = await import("@langchain/langgraph-checkpoint-redis/shallow");
  const savers = [
    await RedisSaver.fromUrl(url, { defaultTTL: 60, refreshOnRead: true }),
    await ShallowRedisSaver.fromUrl(url),
  ];
  const count = ({ messages }) => ({ messages: [{ role: "assistant", content: `${messages.length}` }] });
  const graphs = savers.map((checkpointer) =>
    new StateGraph(MessagesAnnotation).addNode("count", count).addEdge(START, "count").compile({ checkpointer }));
  const config = (id, kind) => ({ configurable: { thread_id: `${id}-${kind}` } });
  return {
    async round(id) {
      for (const [kind, graph] of graphs.entries()) {
        for (const content of ["hello", "again"]) {
          await graph.invoke({ messages: [{ role: "user", content }] }, config(id, kind));
        }
      }
    },
    async check(id) {
      for (const [kind, graph] of graphs.entries()) {
        const { values } = await graph.getState(config(id, kind));
        assert.deepEqual(values.messages.map((m) => m.content), ["hello", "1", "again", "3"]);
      }
      const steps = [];
      for await (const state of graphs[0].getStateHistory(config(id, 0))) steps.push(state.metadata.step);
      assert.deepEqual(steps.sort(), [-1, 0, 1, 2, 3, 4]);
    },
  };
}

async function langgraphStore() {
  const { RedisStore } = await import("@langchain/langgraph-checkpoint-redis/store");
  const store = await RedisStore.fromConnString(url, {
    index: { dims: DIMENSIONS, embed: embeddings, distanceType: "cosine", fields: ["text"] },
    ttl: { defaultTTL: 60, refreshOnRead: true },
  });
  const keys = (items) => items.map((item) => item.key);
  return {
    async round(id) {
      await store.put([id, "notes"], "food", { text: "likes soup", kind: "taste" });
      await store.put([id, "notes"], "food", { text: "likes pizza with olives", kind: "taste" });
      await store.put([id, "notes"], "home-town", { text: "lives in Lisbon", kind: "fact" });
      await store.put([id, "notes"], "old", { text: "lives in Oslo", kind: "fact" });
      await store.delete([id, "notes"], "old");
    },
    async check(id) {
      assert.equal((await store.get([id, "notes"], "food")).value.text, "likes pizza with olives");
      assert.equal(await store.get([id, "notes"], "old"), null);
      assert.deepEqual(keys(await store.search([id])), ["home-town", "food"]);
      assert.deepEqual(keys(await store.search([id], { filter: { kind: "taste" } })), ["food"]);
      assert.deepEqual(keys(await store.search([id], { query: "who lives in Lisbon", limit: 1 })), ["home-town"]);
      assert.deepEqual(await store.listNamespaces({ prefix: [id] }), [[id, "notes"]]);
    },
  };
}

async function langchain() {
  const { RedisVectorStore } = await import("@langchain/redis");
  const redisClient = await connect();
  const store = new RedisVectorStore(embeddings, { redisClient, indexName: "docs", customSchema: { id: { type: "TAG" } } });
  const texts = ["the cat sleeps all day", "stocks fell on Monday", "rain is expected tomorrow"];
  return {
    // The library numbers new keys by the index's num_docs, so a wrong count overwrites documents.
    round: (id) => store.addDocuments(texts.map((text) => ({ pageContent: `${text} ${id}`, metadata: { id } }))),
    async check(id) {
      for (const text of texts) {
        const [[document, distance]] = await store.similaritySearchWithScore(`${text} ${id}`, 1);
        assert.ok(document.pageContent.startsWith(text) && distance < 1e-5, `${document.pageContent}: ${distance}`);
      }
      const info = await redisClient.ft.info("docs"); // node-redis 4 reads this reply by position.
      assert.deepEqual([info.hashIndexingFailures, info.indexing, info.percentIndexed].map(Number), [0, 0, 1]);
      const filtered = await store.similaritySearchVectorWithScoreAndMetadata(embed("stocks fell"), 5, { id });
      assert.deepEqual(filtered.map(([document]) => document.metadata), texts.map(() => ({ id })));
      assert.equal(filtered[0][0].pageContent, `${texts[1]} ${id}`);
    },
  };
}

async function mem0() {
  const { Memory } = await import("mem0ai/oss");
  const facts = ["Likes science fiction films", "Is allergic to peanuts", "Works in Lisbon"];
  const model = { invoke: async () => ({ content: JSON.stringify({ memory: facts.map((text, id) => ({ id: `${id}`, text })) }) }) };
  const open = () => new Memory({
    embedder: { provider: "langchain", config: { model: embeddings } },
    llm: { provider: "langchain", config: { model } },
    vectorStore: { provider: "redis", config: { collectionName: "memories", embeddingModelDims: DIMENSIONS, redisUrl: url } },
    disableHistory: true,
  });
  let memory = open();
  return {
    async round(userId) {
      const { results } = await memory.add([{ role: "user", content: "Let me introduce myself." }], { userId });
      await memory.update(results[2].id, "Works in Porto");
      await memory.delete(results[0].id);
    },
    async check(id) {
      const filters = { user_id: id };
      assert.equal((await memory.search("allergic to what", { filters })).results[0].memory, facts[1]);
      const all = (await memory.getAll({ filters })).results.map((result) => result.memory);
      assert.deepEqual(all.sort(), [facts[1], "Works in Porto"]);
    },
    restart() { memory = open(); }, // mem0 drops its index and creates it again.
  };
}

async function redisOm() {
  const { EntityId, Repository, Schema } = await import("redis-om");
  const client = await connect();
  const fields = {
    owner: { type: "string" }, title: { type: "text" }, year: { type: "number", sortable: true },
    genres: { type: "string[]" }, live: { type: "boolean" }, studio: { type: "point" }, bought: { type: "date" },
  };
  const repositories = ["JSON", "HASH"].map((dataStructure) =>
    new Repository(new Schema(`album${dataStructure}`, fields, { dataStructure }), client));
  for (const repository of repositories) await repository.createIndex();
  const albums = [
    { title: "Running Rivers", year: 1984, genres: ["rock", "new wave"], live: true, studio: { longitude: -0.18, latitude: 51.53 } },
    { title: "Quiet Gardens", year: 1999, genres: ["jazz"], live: false, studio: { longitude: 13.4, latitude: 52.5 } },
    { title: "Lost Tapes", year: 2005, genres: ["rock"], live: false },
  ];
  return {
    async round(owner) {
      for (const repository of repositories) {
        const saved = [];
        for (const album of albums) saved.push(await repository.save({ ...album, owner, bought: new Date(album.year, 5) }));
        assert.equal((await repository.fetch(saved[0][EntityId])).title, albums[0].title);
        await repository.remove(saved[2][EntityId]);
      }
    },
    async check(owner) {
      for (const repository of repositories) {
        const mine = () => repository.search().where("owner").equals(owner);
        const years = async (search) => (await search.return.all()).map((album) => album.year);
        assert.deepEqual(await years(mine().sortDescending("year")), [1999, 1984]);
        assert.deepEqual(await years(mine().and("title").matches("garden")), [1999]);
        assert.deepEqual(await years(mine().and("title").matchesExactly("running rivers")), [1984]);
        assert.deepEqual(await years(mine().and("genres").contains("new wave").and("live").is.true()), [1984]);
        assert.deepEqual(await years(mine().and("year").is.not.between(1980, 1990)), [1999]);
        assert.deepEqual(await years(mine().and("bought").after(new Date(1990, 0))), [1999]);
        assert.deepEqual(await years(mine().and("studio").inRadius((c) => c.origin(0, 51.5).radius(50).miles)), [1984]);
        assert.equal(await mine().return.count(), 2);
      }
    },
  };
}

// Version 6 uses RESP3.
async function nodeRedis() {
  const client = await connect((await import("redis6")).createClient);
  await client.ft.create("users", { "$.team": { type: "TAG", AS: "team" }, "$.name": { type: "TEXT", AS: "name" },
    "$.age": { type: "NUMERIC", AS: "age" },
    "$.v": { type: "VECTOR", AS: "v", ALGORITHM: "FLAT", TYPE: "FLOAT32", DIM: 1, DISTANCE_METRIC: "L2" } }, { ON: "JSON", PREFIX: "user:" });
  return {
    async round(team) {
      await client.json.set(`user:${team}:1`, "$", { team, name: "Ada Lovelace", age: 35 });
      await client.multi().json.set(`user:${team}:2`, "$", { team, name: "Alan Turing", age: 41, v: [3] })
        .json.numIncrBy(`user:${team}:1`, "$.age", 1).exec();
    },
    async check(team) {
      const { total, documents } = await client.ft.search("users", `@team:{${team}} love* @age:[30 40]`);
      assert.deepEqual([total, { ...documents[0].value }], [1, { team, name: "Ada Lovelace", age: 36 }]);
      const { results } = await client.ft.aggregate("users", `@team:{${team}}`,
        { STEPS: [{ type: "GROUPBY", REDUCE: [{ type: "SUM", property: "@age", AS: "years" }] }] });
      assert.equal(results[0].years, "77");
      const hybrid = await client.ft.hybrid("users", { SEARCH: { query: `@team:{${team}} ada` },
        VSIM: { field: "@v", vector: "$q", FILTER: `@team:{${team}}` }, LOAD: "@age", PARAMS: { q: Buffer.alloc(4) },
        COMBINE: { method: { type: "RRF", CONSTANT: 1 }, YIELD_SCORE_AS: "score" } });
      assert.deepEqual(hybrid.results, [{ age: "36", score: "0.5" }, { age: "41", score: "0.5" }]);
    },
  };
}

async function glide() {
  const { GlideClient, GlideFt } = await import("@valkey/valkey-glide");
  const client = await GlideClient.createClient({ addresses: [{ host: "127.0.0.1", port: Number(port) }], requestTimeout: 15000 });
  const vector = (...numbers) => Buffer.from(new Float32Array(numbers).buffer);
  await GlideFt.create(client, "notes", [{ type: "TAG", name: "team" }, { type: "NUMERIC", name: "n" },
    { type: "VECTOR", name: "v", attributes: { algorithm: "HNSW", type: "FLOAT32", dimensions: 2, distanceMetric: "L2" } }],
    { dataType: "HASH", prefixes: ["note:"] });
  return {
    async round(team) {
      for (const n of [1, 2]) await client.hset(`note:${team}:${n}`, { team, n: `${n}`, v: vector(n, 0) });
    },
    async check(team) {
      const found = await GlideFt.search(client, "notes", `@team:{${team}}=>[KNN 1 @v $q]`,
        { params: [{ key: "q", value: vector(4, 0) }], returnFields: [{ fieldIdentifier: "__v_score" }] });
      assert.deepEqual(found, [1, [{ key: `note:${team}:2`, value: [{ key: "__v_score", value: "4" }] }]]);
      const rows = await GlideFt.aggregate(client, "notes", `@team:{${team}}`,
        { clauses: [{ type: "GROUPBY", properties: ["@team"], reducers: [{ function: "SUM", args: ["@n"], name: "sum" }] }] });
      assert.deepEqual(rows, [[{ key: "team", value: team }, { key: "sum", value: "3" }]]);
      assert.equal((await GlideFt.info(client, "notes")).index_name, "notes");
    },
  };
}

const app = await {
  "langgraph-checkpointer": langgraphCheckpointer, "langgraph-store": langgraphStore,
  langchain, mem0, "redis-om": redisOm, "node-redis": nodeRedis, glide,
}[library]();
let running = true;
process.stdin.on("end", () => { running = false; }).resume();
const done = [];
for (let n = 0; running; n++) {
  const id = `r${n}x`; // No id is a prefix of another.
  try {
    await app.round(id);
    await app.check(id);
    done.push(id);
    console.log("done");
  } catch (error) {
    console.error(error);
    console.log("failed:", String(error).replaceAll("\n", " "));
  }
  await new Promise((resolve) => setTimeout(resolve, 20));
}
app.restart?.();
for (const id of done) await app.check(id);
process.exit(0);
