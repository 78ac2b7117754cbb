// Stand-ins for an embedding model and a language model, so that the example needs no API key.
import { createHash } from "node:crypto";

export const DIMENSIONS = 256;

// Texts that share words get similar vectors.
export function embed(text) {
  const vector = new Array(DIMENSIONS).fill(0);
  for (const word of text.toLowerCase().match(/\w+/g) ?? [""]) {
    vector[createHash("sha256").update(word).digest().readUInt32BE() % DIMENSIONS] += 1;
  }
  return vector;
}

export function respond(question, memories) {
  if (!question.endsWith("?")) return "Noted.";
  return memories.length ? `You told me: "${memories[0]}"` : "I do not know yet.";
}
