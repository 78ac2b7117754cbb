// Reads command lines and prints replies in the notation of redis-cli.
import { decode } from "./api.js";
import { visible } from "./format.js";

const ELEMENTS_MAX = 500;
const STRING_LENGTH_MAX = 4000;
const ESCAPES = { n: "\n", r: "\r", t: "\t", a: "\x07", b: "\b" };
const WORD = /^(?:"((?:\\.|[^"\\])*)"|'((?:\\'|[^'])*)'|([^ \t-\r"'][^ \t-\r]*))([ \t-\r]+|$)/;
// The commands that end what MULTI, BEGIN and WATCH begin.
const ENDS = { MULTI: ["EXEC", "DISCARD"], BEGIN: ["COMMIT", "ROLLBACK"], WATCH: ["EXEC", "DISCARD", "UNWATCH"] };
const PREFIXES = /^(EXPLAIN|TRACE|FIELDS)$/;

// An argument in double quotes may contain any byte as \xNN, so it is sent as Base64.
function unescape(text) {
  const latin1 = Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("");
  const binary = latin1.replace(/\\(?:x([0-9a-fA-F]{2})|([^]))/g,
    (_, hex, character) => (hex ? String.fromCharCode(parseInt(hex, 16)) : ESCAPES[character] ?? character));
  return { base64: btoa(binary) };
}

// Returns true if a shell or SQL would read this word as a comment or as a link between commands.
function looksLikeSyntax(word, before) {
  if (!/^(#|\/[/*]|--([a-z]|$))|&&|^(\|\|?|&)$/i.test(word)) return false;
  const [name, ...rest] = unwrap(before);
  if (word === "#" && /^SORT(_RO)?$/.test(name) && /^GET$/i.test(rest.at(-1))) return false;
  return name !== "ACL" || !/^#[0-9a-f]{64}$/i.test(word);
}

// Splits the input into commands, at line ends and at semicolons between spaces. Throws if it is
// malformed or ambiguous.
export function parseCommands(line) {
  const commands = [[]];
  for (let rest = line.replace(/^[ \t-\r]+/, ""); rest; ) {
    const [whole, double, single, bare, space] = rest.match(WORD) ?? [];
    if (!whole) throw new Error("A quoted argument must end with its quote, followed by a space.");
    if (/\s/.test(bare ?? ""))
      throw new Error(`Nothing was run, because ${bare} has an unusual space. Type it again, or quote the argument.`);
    if (/[\p{Pi}\p{Pf}„‚`＂＇；]|\\$/u.test(bare ?? ""))
      throw new Error(`Nothing was run, because ${bare} has a quote, an escape or a separator of another kind. Put straight quotes around the whole argument.`);
    if (/["']/.test(bare?.replace(/"(?:\\.|[^"\\])*"|'[^']*'/g, "") ?? ""))
      throw new Error(`Nothing was run, because ${bare} has an open quote. Put quotes around the whole argument.`);
    if (bare?.length > 1 && bare.includes(";"))
      throw new Error(`Nothing was run, because ${bare} has a semicolon. Put spaces around it to separate commands, or quote the argument.`);
    if (bare && looksLikeSyntax(bare, commands.at(-1)))
      throw new Error(`Nothing was run, because ${bare} looks like a comment or an operator, and the console has neither. Remove it, or quote it if it is an argument.`);
    if (bare !== ";") commands.at(-1).push(bare ?? single?.replaceAll("\\'", "'") ?? unescape(double));
    if (bare === ";" || /[\r\n\v\f]/.test(space)) commands.push([]);
    rest = rest.slice(whole.length);
  }
  return commands.filter((command) => command.length);
}

// Returns the command from its name on, without TRACE or IDEMPOTENT, and with that name in capitals.
export function unwrap(command) {
  const [name, ...rest] = command.map((word) => (word.base64 === undefined ? word : atob(word.base64)));
  if (PREFIXES.test(name?.toUpperCase())) return unwrap(rest);
  if (name?.toUpperCase() === "IDEMPOTENT") return unwrap(rest.slice(/^(PX|PXAT|EX)$/i.test(rest[1]) ? 3 : 1));
  return [name?.toUpperCase(), ...rest];
}

// Throws if the commands leave a transaction open, because the next input gets another connection.
export function checkClosed(commands) {
  const open = new Set();
  for (const [name, word] of commands.map(unwrap)) {
    if (Object.hasOwn(ENDS, name)) open.add(name);
    if (name === "ROLLBACK" && word) continue; // to a savepoint
    for (const begun of open) if (ENDS[begun].includes(name)) open.delete(begun);
  }
  for (const name of open)
    throw new Error(`Nothing was run, because ${name} would end with this input. Enter the whole transaction at once, up to ${ENDS[name][0]}.`);
}

function numbered(items, lines) {
  if (items.length === 0) return ["(empty)"];
  const shown = items.slice(0, ELEMENTS_MAX), width = `${shown.length}) `.length;
  const more = items.length > shown.length ? [`(${items.length - shown.length} more)`] : [];
  return [...shown.flatMap((item, index) =>
    lines(item).map((line, at) => (at ? "" : `${index + 1}) `).padStart(width) + line)), ...more];
}

// Returns the lines for a reply in the server's JSON form.
export function replyLines(reply) {
  const text = (value) => visible(decode(value), STRING_LENGTH_MAX);
  if (reply === null) return ["(nil)"];
  if (Array.isArray(reply)) return numbered(reply, replyLines);
  if (typeof reply === "boolean") return [`(${reply})`];
  if (typeof reply === "number" || reply.integer) return [`(integer) ${text(reply)}`];
  if (reply.double) return [`(double) ${text(reply)}`];
  if (reply.error !== undefined) return [`(error) ${text(reply.error)}`];
  if (reply.status !== undefined) return [text(reply)];
  if (reply.map)
    return numbered(reply.map, ([key, value]) =>
      replyLines(value).map((line, at) => (at ? `   ${line}` : `${replyLines(key)} => ${line}`)));
  if (/\n[^]*\n$/.test(reply)) return ["(text)", ...reply.trimEnd().split(/\r?\n/, ELEMENTS_MAX + 1).map((line, at) =>
    `  ${at < ELEMENTS_MAX ? text(line) : "(more lines)"}`)];
  return [`"${text(reply).replaceAll('"', '\\"')}"`];
}
