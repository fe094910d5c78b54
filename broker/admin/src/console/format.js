// Formats numbers, sizes and times for people.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
const NUMBERED_COUNT_MAX = 20;

export function bytes(value) {
  let unit = 0;
  // A value that would be rounded to 1,024 takes the next unit too.
  while (Math.abs(value) >= (unit === 0 ? 1023.5 : 1023.95) && unit < UNITS.length - 1) {
    value /= 1024;
    unit += 1;
  }
  return `${digits(value, unit === 0 ? 0 : 1)} ${UNITS[unit]}`;
}

/** Parses a size such as "10 MiB", "10MB" or "10MiB/s". Throws unless it has at least one byte. */
export function parseBytes(text) {
  const [, number, unit] = /^(\d+(?:\.\d+)?) *([a-z]*)(?:\/s)?$/i.exec(text) ?? [];
  const isBinary = /i/i.test(unit ?? "");
  const names = isBinary ? UNITS : UNITS.map((name) => name.replace("i", ""));
  const power = names.findIndex((name) => name.toLowerCase() === (unit || "B").toLowerCase());
  const value = Math.round(number * (isBinary ? 1024 : 1000) ** power);
  if (power < 0 || value < 1 || !Number.isSafeInteger(value)) throw new Error(`“${text}” is not a valid size. Enter a positive value, such as 500KiB or 10MiB.`);
  return value;
}

/** Formats a size without rounding, for a field of a form. */
export function exactBytes(value) {
  const power = UNITS.findLastIndex((_, index) => value % 1024 ** index === 0);
  return `${value / 1024 ** power}${UNITS[power]}`;
}

export function count(value) {
  return digits(value, 0);
}

/** Returns a number with its noun, whose plural ends in s. */
export function counted(value, noun) {
  return `${count(value)} ${noun}${Number(value) === 1 ? "" : "s"}`;
}

/** Returns a noun with the numbers of its items: "Partition 0", or "Partitions 0, 3 and 4". */
export function numbered(noun, numbers) {
  const named = numbers.slice(0, NUMBERED_COUNT_MAX).map(String);
  if (numbers.length > named.length) named.push(`${count(numbers.length - named.length)} more`);
  return `${noun}${numbers.length === 1 ? "" : "s"} ${new Intl.ListFormat("en-GB").format(named)}`;
}

/** Formats a number per second. Numbers below 10 have a decimal. */
export function rate(value) {
  return `${digits(value, value < 10 ? 1 : 0)}/s`;
}

export function byteRate(value) {
  return `${bytes(value)}/s`;
}

function digits(value, decimals) {
  return value.toLocaleString("en", { maximumFractionDigits: decimals, minimumFractionDigits: value % 1 ? decimals : 0 });
}

/** Formats a latency in seconds. */
export function latency(seconds) {
  if (seconds === null || !Number.isFinite(seconds)) return "–";
  if (seconds >= 1) return `${seconds.toPrecision(3)} s`;
  const ms = seconds * 1000;
  return ms >= 1 ? `${ms.toPrecision(3)} ms` : `${Math.round(ms * 1000)} µs`;
}

/** Formats a duration in milliseconds. */
export function duration(ms) {
  const seconds = Math.floor(ms / 1000);
  const [days, hours, minutes] = [Math.floor(seconds / 86400), Math.floor(seconds / 3600) % 24, Math.floor(seconds / 60) % 60];
  if (days > 0) return `${days} d ${hours} h`;
  if (hours > 0) return `${hours} h ${minutes} min`;
  return minutes > 0 ? `${minutes} min ${seconds % 60} s` : `${seconds} s`;
}

/** Formats a duration in seconds, without a last part of zero. */
export function seconds(value) {
  return duration(value * 1000).replace(/ 0 \w+$/, "");
}

/**
 * Formats milliseconds since 1970 in the reader's time zone. A record can have any number: one that is no date is shown
 * as it is.
 */
export function time(ms) {
  if (ms < 0) return "none";
  const date = dateOf(ms);
  if (date === null) return String(ms);
  const two = (number, width = 2) => String(number).padStart(width, "0");
  const day = `${date.getFullYear()}-${two(date.getMonth() + 1)}-${two(date.getDate())}`;
  return `${day} ${two(date.getHours())}:${two(date.getMinutes())}:${two(date.getSeconds())}.${two(date.getMilliseconds(), 3)}`;
}

/** Formats the same in UTC. Returns null if the number is no date. */
export function utcTime(ms) {
  return ms < 0 ? null : (dateOf(ms)?.toISOString() ?? null);
}

/** Returns a Date, or null after the year 275760: such a Date is invalid, and formatting it throws. */
function dateOf(ms) {
  const date = new Date(ms);
  return Number.isNaN(date.getTime()) ? null : date;
}

/** Escapes the characters of a line that are invisible or would reorder it, so that it cannot pass for another one. */
export function visible(line) {
  const escaped = (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return line.replace(/(?!\t)[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (character) => character.split("").map(escaped).join(""));
}

/** Formats hex digits as lines of 16 bytes, with offsets and printable characters. */
export function hexDump(hex) {
  const lines = [];
  for (let at = 0; at < hex.length; at += 32) {
    const pairs = hex.slice(at, at + 32).match(/../g) ?? [];
    const text = pairs.map((pair) => {
      const code = parseInt(pair, 16);
      return code >= 32 && code < 127 ? String.fromCharCode(code) : ".";
    });
    lines.push(`${(at / 2).toString(16).padStart(6, "0")}  ${pairs.join(" ").padEnd(47)}  ${text.join("")}`);
  }
  return lines.join("\n");
}

export function hexOf(text) {
  return Array.from(new TextEncoder().encode(text), (byte) => byte.toString(16).padStart(2, "0")).join("");
}
