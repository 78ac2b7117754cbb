// Formats numbers, times and untrusted text for display.

const short = (value) => String(Number(value.toPrecision(3)));

export const count = (value) => Math.round(value).toLocaleString("en-US");
export const plural = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;
export const clock = (ms) => new Date(ms).toLocaleTimeString("en-GB");
export const capitalize = (text) => text.charAt(0).toUpperCase() + text.slice(1);
export const list = (items) => new Intl.ListFormat("en-GB").format(items.map(String));
export const percent = (value) => `${short(value)}%`;
export const commandName = (name) => visible(name.toUpperCase().replace("|", " "));

// Shows the date too, unless it is today.
export function moment(ms) {
  const date = new Date(ms);
  if (date.toDateString() === new Date().toDateString()) return clock(ms);
  return `${date.toLocaleDateString("en-GB", { day: "numeric", month: "short" })} ${clock(ms)}`;
}

function scaled(value, units) {
  let unit = 0;
  for (; value >= 999.5 && unit < units.length - 1; unit++) value /= 1000;
  return short(value) + units[unit];
}

export const compact = (value) => scaled(value, ["", "k", "M", "G"]);
export const bytes = (value) => scaled(value, [" B", " kB", " MB", " GB", " TB", " PB"]);
export const micros = (us) => scaled(us, [" µs", " ms", " s"]);

export function duration(ms) {
  if (ms < 1000) return `${Math.round(ms)} ms`;
  if (ms < 10_000) return `${(ms / 1000).toFixed(1)} s`;
  const s = Math.floor(ms / 1000);
  if (s < 60) return `${s} s`;
  if (s < 600 && s % 60) return `${Math.floor(s / 60)} min ${s % 60} s`;
  if (s < 3600) return `${Math.floor(s / 60)} min`;
  if (s < 86400) return `${Math.floor(s / 3600)} h ${Math.floor(s / 60) % 60} min`;
  return `${Math.floor(s / 86400)} d ${Math.floor(s / 3600) % 24} h`;
}

function escape(character) {
  const code = character.codePointAt(0), isByte = code < 0x80 || (code >= 0xdc80 && code <= 0xdcff); // see api.js
  if (character === "\\") return "\\\\";
  return isByte ? `\\x${(code & 0xff).toString(16).padStart(2, "0")}` : `\\u{${code.toString(16)}}`;
}

// Truncates untrusted text, and escapes binary bytes and the characters that are invisible or that
// reorder their neighbours, so that one key cannot pose as another.
export function visible(value, lengthMax = 200) {
  const text = String(value);
  const escaped = text.slice(0, lengthMax).replace(/[\\\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/gu, escape);
  return text.length > lengthMax ? `${escaped}…` : escaped;
}
