#!/bin/sh
# RedisVectorStore.addVectors of @langchain/redis 1.1.2 executes one node-redis MULTI object after
# every batchSize documents, and node-redis does not empty that object. Each transaction therefore
# repeats all earlier documents: the work is quadratic, and batchSize does not bound a transaction.
# A server that limits the size of transactions needs callers to split their documents themselves.
#
# The program uses the real MULTI object, and counts its commands instead of sending them. Output
# seen on 2026-12-29:
#   500 documents, batchSize 100: transactions of 1 101 201 301 401 500 HSETs
#
# Needs Node.js 20 and npm; changes nothing outside a temporary folder.
set -eu
here=$(mktemp -d)
trap 'rm -rf "$here"' EXIT
cd "$here"
npm install --prefix . --silent --no-audit --no-fund --ignore-scripts @langchain/redis@1.1.2 @langchain/core@1.5.1 redis@4.7.1

cat >main.mjs <<'END'
import { RedisVectorStore } from "@langchain/redis";
import { createClient } from "redis";
const redisClient = createClient(), sizes = [];
redisClient.ft.info = async () => ({ numDocs: "0" });
redisClient.multiExecutor = async (commands) => (sizes.push(commands.length), [commands.map(() => 1)]);
const documents = Array.from({ length: 500 }, (_, i) => ({ pageContent: `${i}`, metadata: {} }));
await new RedisVectorStore({}, { redisClient, indexName: "docs" })
  .addVectors(documents.map(() => [1, 2]), documents, { batchSize: 100 });
console.log(`500 documents, batchSize 100: transactions of ${sizes.join(" ")} HSETs`);
END
seen=$(node main.mjs)
echo "$seen"
[ "$seen" = "500 documents, batchSize 100: transactions of 1 101 201 301 401 500 HSETs" ]
