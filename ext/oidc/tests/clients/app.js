// An application with node-redis. real_issuers.py describes its arguments and its output.
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { createClient } from "redis";

const [host, port, path, name, mode] = process.argv.slice(2);
const read = () => ({ password: readFileSync(path, "ascii") });

const plain = { type: "async-credentials-provider", credentials: async () => read() };
const streaming = {
  type: "streaming-credentials-provider",
  async subscribe(listener) {
    let last = read();
    const timer = setInterval(() => {
      const next = read();
      if (next.password !== last.password) listener.onNext(last = next);
    }, 100);
    return [last, { dispose: () => clearInterval(timer) }];
  },
  onReAuthenticationError: (error) => console.log("error renewal", error.message),
};

const connect = () => createClient({ socket: { host, port }, RESP: 3, credentialsProvider: { plain, streaming }[mode] })
  .on("error", () => {}).connect();

async function repeat(kind, call) {
  for (;;) {
    await call().then((value) => console.log(kind, value), (error) => console.log("error", kind, error.message));
    await sleep(20);
  }
}

const [writer, worker, subscriber] = await Promise.all([connect(), connect(), connect()]);
await subscriber.subscribe("news", (message) => console.log("message", message));
repeat("write", () => writer.incr(`count:${name}`));
repeat("item", async () => (await worker.blPop(`queue:${name}`, 0)).element);
