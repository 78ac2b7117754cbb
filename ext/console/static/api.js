// Talks to the node that served this page. The password stays in memory, for logging in again after
// the node restarts. The token is kept per tab, so that it survives a reload.

const TIMEOUT_MS = 20_000;
const STORAGE_KEY = "synod-session";

// The server answered with an HTTP error, so no command ran.
export class Refused extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

// An error reply to a command.
export class ReplyError extends Error {}

let session = JSON.parse(sessionStorage.getItem(STORAGE_KEY));
let credentials = session?.isAnonymous ? {} : null; // A reload forgets a password.
let renewal = null;

export const currentUser = () => session?.user;

async function post(path, body, timeoutMs = TIMEOUT_MS) {
  const headers = { "Content-Type": "application/json" };
  if (session) headers.Authorization = `Bearer ${session.token}`;
  const response = await fetch(path,
    { method: "POST", headers, body: JSON.stringify(body), signal: AbortSignal.timeout(timeoutMs) });
  if (response.ok) return response.json();
  const { error } = await response.json().catch(() => ({}));
  throw new Refused(response.status, error ?? `The node answered with HTTP status ${response.status}.`);
}

// Without arguments, this succeeds only if the node needs no password.
export async function login(given = {}) {
  session = { ...await post("/api/login", given), isAnonymous: !given.user };
  credentials = given;
  sessionStorage.setItem(STORAGE_KEY, JSON.stringify(session));
}

// Forgets the session even if the node is unreachable.
export async function logout() {
  if (session) await post("/api/logout", {}, 2000).catch(() => {});
  session = credentials = null;
  sessionStorage.removeItem(STORAGE_KEY);
}

// Runs commands on one connection and returns their replies in the server's JSON form. Status 401
// means that nothing ran, so it is safe to log in again and resend.
export async function send(commands, timeoutMs, db, options = {}) {
  const attempt = async () => (await post("/api/commands", { commands, db, ...options }, timeoutMs)).replies;
  try {
    return await attempt();
  } catch (error) {
    if (error.status !== 401 || !credentials) throw error;
    await (renewal ??= login(credentials).finally(() => (renewal = null)));
    return attempt();
  }
}

// Binary text keeps each byte above 127 as a lone surrogate, which no valid text has.
const BYTE_BASE = 0xdc00;

function encodeArgument(value) {
  const text = String(value);
  return text.isWellFormed() ? text : { base64: btoa(text.replace(/\p{Cs}/gu, (c) => String.fromCharCode(c.charCodeAt(0) - BYTE_BASE))) };
}

// Converts a reply to plain values. A map becomes an object.
export function decode(reply) {
  if (reply === null || typeof reply !== "object") return reply;
  if (Array.isArray(reply)) return reply.map(decode);
  if ("map" in reply) return Object.fromEntries(reply.map.map((pair) => pair.map(decode)));
  if ("error" in reply) return new ReplyError(decode(reply.error));
  if ("base64" in reply) return atob(reply.base64).replace(/[\x80-\xff]/g, (c) => String.fromCharCode(BYTE_BASE + c.charCodeAt(0)));
  return decode(reply.status ?? reply.integer ?? reply.double);
}

// Runs one command and returns its decoded reply. Throws an error reply.
export async function call(command, timeoutMs, db) {
  const reply = decode((await send([command.map(encodeArgument)], timeoutMs, db))[0]);
  if (reply instanceof ReplyError) throw reply;
  return reply;
}

// Describes a failure. Without an answer, a change may or may not have happened.
export function describeFailure(error) {
  if (error instanceof ReplyError || error instanceof Refused) return error.message;
  return "The node did not answer, so the outcome is unknown. Check before you try again.";
}
