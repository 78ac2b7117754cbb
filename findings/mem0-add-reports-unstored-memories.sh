#!/bin/sh
# Memory.add of mem0ai 3.3.1 reports a memory as added even if the vector store rejects every
# attempt to write it. It only logs the error. A durable database therefore does not make a
# successful add() durable: the application must read the memory back. The code is the same for all
# vector stores; this program uses a stand-in that always fails.
#
# Output seen on 2026-12-29:
#   every write failed; add() returned: ADD Likes tea
#
# Needs Node.js 20 and npm; changes nothing outside a temporary folder.
set -eu
here=$(mktemp -d)
trap 'rm -rf "$here"' EXIT
cd "$here"
npm install --prefix . --silent --no-audit --no-fund --ignore-scripts --legacy-peer-deps mem0ai@3.3.1 @langchain/core@1.5.1 better-sqlite3@12.11.1

cat >main.mjs <<'END'
import { Memory } from "mem0ai/oss";
const embeddings = { embedQuery: async () => [1, 2], embedDocuments: async (texts) => texts.map(() => [1, 2]) };
const model = { invoke: async () => ({ content: '{"memory": [{"id": "0", "text": "Likes tea"}]}' }) };
const client = {
  addVectors: async () => { throw new Error("the database is full"); },
  similaritySearchVectorWithScore: async () => [],
};
const memory = new Memory({
  embedder: { provider: "langchain", config: { model: embeddings } },
  llm: { provider: "langchain", config: { model } },
  vectorStore: { provider: "langchain", config: { client, dimension: 2 } },
  disableHistory: true,
});
const { results } = await memory.add("I like tea.", { userId: "ada" });
console.log("every write failed; add() returned:", ...results.map((r) => `${r.metadata.event} ${r.memory}`));
END
seen=$(MEM0_TELEMETRY=false MEM0_DIR=$here node main.mjs 2>log)
echo "$seen"
grep -q 'Failed to insert memory.*the database is full' log
[ "$seen" = "every write failed; add() returned: ADD Likes tea" ]
