// Shows the values of settings in human units, and suggests values for the common ones.

import { bytes, counted, exactBytes, seconds } from "./format.js";

/** The largest 64-bit value, which Kafka uses for "no limit". */
export const FOREVER = "9223372036854775807";
const TIME_UNITS = [["d", 86_400_000], ["h", 3_600_000], ["m", 60_000], ["s", 1000], ["ms", 1]];

/** Suggested values, each with its label. */
export const PRESETS = {
  "retention.ms": [["3600000", "1 hour"], ["86400000", "1 day"], ["604800000", "7 days"], ["2592000000", "30 days"], ["31536000000", "1 year"], ["-1", "unlimited"]],
  "retention.bytes": [["1073741824", "1 GiB"], ["10737418240", "10 GiB"], ["107374182400", "100 GiB"], ["-1", "unlimited"]],
  "max.message.bytes": [["1048576", "1 MiB"], ["8388608", "8 MiB"], ["33554432", "32 MiB"]],
  "cleanup.policy": [["delete", "delete"], ["compact", "compact"], ["compact,delete", "compact and delete"]],
};

/** Returns a value as a person would say it, which may round it. */
export function readable(key, value) {
  if (value === FOREVER || (value === "-1" && /\bretention\./.test(key))) return "unlimited";
  if (value === "") return "none";
  if (!isCount(value)) return value;
  if (/\.ms\b/.test(key)) return value < 1000 ? `${value} ms` : seconds(value / 1000);
  return /\.bytes\b/.test(key) && value >= 1024 ? bytes(Number(value)) : value;
}

/** Returns the exact value in its largest whole unit, such as 7d, if the setting's `range` allows units. */
export function editable(value, range) {
  if (!isCount(value) || value === "0") return value;
  if (range.includes("a size like")) return value % 1024 === 0 ? exactBytes(Number(value)) : value;
  if (!isTime(range)) return value;

  const [unit, ms] = TIME_UNITS.find(([, size]) => value % size === 0);
  return `${value / ms}${unit}`;
}

export function isTime(range) {
  return range.includes("a time like");
}

/**
 * Returns a typed time as the broker takes it. Throws if it has no unit, because the broker would read `2` as 2 ms.
 * Zero, negative numbers and huge ones need none, because they mean "none" or "no limit".
 */
export function parseTime(typed) {
  const text = typed.trim();
  if (isCount(text.replace(/^\+/, "")) && text > 0) throw new Error(`“${text}” needs a unit: ms, s, m, h or d. For example, ${text}d is ${counted(Number(text), "day")}.`);
  return text;
}

function isCount(value) {
  return /^\d+$/.test(value) && Number.isSafeInteger(Number(value));
}
