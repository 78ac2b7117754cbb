// A LangGraph agent that keeps its conversations and its long-term memory in synod. See
// docs/how-to/agent-memory.md.
//
// Usage: node agent.js URL USER THREAD MESSAGE
import { createHash } from "node:crypto";
import { MessagesAnnotation, START, StateGraph } from "@langchain/langgraph";
import { RedisSaver } from "@langchain/langgraph-checkpoint-redis";
import { createClient } from "redis";
import { DIMENSIONS, embed, respond } from "./models.js";

if (process.argv.length !== 6) {
  console.error("usage: node agent.js URL USER THREAD MESSAGE");
  process.exit(2);
}
const [url, user, thread, message] = process.argv.slice(2);
const synod = await createClient({ url }).connect();

async function createIndex() {
  const schema = {
    "$.user": { AS: "user", type: "TAG", CASESENSITIVE: true },
    "$.text": { AS: "text", type: "TEXT" },
    "$.vector": {
      AS: "vector", type: "VECTOR", ALGORITHM: "FLAT",
      TYPE: "FLOAT32", DIM: DIMENSIONS, DISTANCE_METRIC: "COSINE",
    },
  };
  try {
    await synod.ft.create("memories", schema, { ON: "JSON", PREFIX: "memory:" });
  } catch (error) {
    if (error.message !== "Index already exists") throw error;
  }
}

// The key depends only on the content, so the write is safe to repeat.
async function remember(text) {
  const id = createHash("sha256").update(text).digest("hex").slice(0, 16);
  await synod.json.set(`memory:${user}:${id}`, "$", { user, text, vector: embed(text) });
}

async function recall(text) {
  const found = await synod.ft.search("memories", "@user:{$user}=>[KNN 3 @vector $v AS distance]", {
    PARAMS: { user, v: Buffer.from(new Float32Array(embed(text)).buffer) },
    SORTBY: "distance", RETURN: ["text"], DIALECT: 2,
  });
  return found.documents.map((document) => document.value.text);
}

async function answer({ messages }) {
  const text = messages.at(-1).content;
  const memories = await recall(text);
  if (!text.endsWith("?")) await remember(text);
  return { messages: [{ role: "assistant", content: respond(text, memories) }] };
}

await createIndex();
const checkpointer = await RedisSaver.fromUrl(url);
const agent = new StateGraph(MessagesAnnotation)
  .addNode("answer", answer)
  .addEdge(START, "answer")
  .compile({ checkpointer });

const { messages } = await agent.invoke(
  { messages: [{ role: "user", content: message }] },
  { configurable: { thread_id: `${user}_${thread}` } },
);
console.log(`${messages.at(-1).content} (${messages.length} messages in this thread)`);
await checkpointer.end();
await synod.quit();
