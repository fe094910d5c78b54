// Takes records out of the console: to the clipboard, or into a file in the format of `ouzel consume -f json`.

import { records } from "./api.js";
import { command, el, failure, notice } from "./dom.js";
import { bytes, counted } from "./format.js";

export const RECORD_BYTES_MAX = 458_752;
/** The limits of one file, which the browser holds in memory. */
const FILE_RECORD_COUNT_MAX = 10_000;
const FILE_CHARACTERS_MAX = 64 * 1024 * 1024;
const FILE_KEPT_MS = 60_000;

/** Reads a record again, with as many bytes as the broker shows. Without `decode`, schemas are not applied. */
export async function reread(topic, { partition, offset }, decode = true) {
  const query = { offset, limit: 1, record_bytes: RECORD_BYTES_MAX, isolation: "read_uncommitted", decode };
  const { records: [row] } = await records(topic, partition, query);
  if (row?.offset !== offset) throw new Error(`Offset ${offset} no longer exists.`);
  return { ...row, partition };
}

/** Copies the whole value: its text, the JSON that its schema gives, or hex digits. */
export async function copyValue(topic, row) {
  const { value } = row.value.cut ? await reread(topic, row) : row;
  if (value.cut) throw tooLarge(topic, row);
  await copy(value.text ?? value.hex);
}

/** Copies a record as one line of an export. */
export async function copyRecord(topic, row) {
  const line = await lineOf(topic, row);
  if (line === null) throw tooLarge(topic, row);
  await copy(line);
}

/**
 * Saves the first matches of a scan as a file, the oldest first. Calls `progress` with the number of records so far.
 * Returns notices about the file. `offline` has the partitions that the scan may lack. Once `signal` is aborted, it
 * sends no further request, saves nothing, and throws.
 */
export async function exportRecords(topic, scan, offline, progress, signal) {
  signal.throwIfAborted();
  signal.addEventListener("abort", () => scan.pause());

  const [rows, lines] = [[], []];
  await scan.next(FILE_RECORD_COUNT_MAX, (found) => progress(rows.push(...found)));
  let [characters, skipped] = [0, 0];
  for (const row of rows) {
    if (signal.aborted || characters > FILE_CHARACTERS_MAX) break;
    const line = row.unreadable ? null : await lineOf(topic, row);
    if (line === null) skipped += row.unreadable ? row.last_offset - row.offset + 1 : 1;
    else lines.push(`${line}\n`);
    characters += line?.length ?? 0;
  }
  signal.throwIfAborted();

  const name = `${topic}.jsonl`;
  if (lines.length > 0) save(name, scan.isNewestFirst ? lines.toReversed() : lines);
  const lacks = [
    (!scan.isDone || characters > FILE_CHARACTERS_MAX) && "The export hit its size or time limit, so it is incomplete.",
    skipped > 0 && `Skipped ${counted(skipped, "record")} (unreadable, or too large for the console).`,
    offline.length + scan.failures.length > 0 && "Some partitions could not be read.",
  ].filter(Boolean);
  const outcome = lines.length > 0 ? `Exported ${counted(lines.length, "record")} to ${name}.` : "No records were exported.";
  if (lacks.length === 0) return notice(lines.length > 0 ? "good" : "", outcome);
  return [el("p", { class: "notice busy" }, el("strong", {}, outcome), ` ${lacks.join(" ")} To export the whole topic, run `,
    command(`ouzel consume ${topic} --until end --format json`)), scan.failures.slice(0, 3).map(failure)];
}

/** Returns a record with its original bytes as one line of JSON, or null if the console does not have all of it. */
async function lineOf(topic, shown) {
  // JavaScript has rounded a timestamp of 2^53 or more, such as one in nanoseconds.
  if (!Number.isSafeInteger(shown.timestamp)) return null;
  const parts = ({ key, value, headers }) => [key, value, ...headers.flatMap((header) => [header.key, header.value])];
  const row = parts(shown).some((part) => part?.cut || part?.schema?.format) ? await reread(topic, shown, false) : shown;
  if (row.headers_left_out > 0 || parts(row).some((part) => part?.cut)) return null;
  const { partition, offset, timestamp } = row;
  const headers = row.headers.map(({ key, value }) => ({ ...field("name", key), ...field("value", value) }));
  return JSON.stringify({ topic, partition, offset, timestamp, headers, ...field("key", row.key), ...field("value", row.value) });
}

/** Returns bytes as text if they are UTF-8, also with invisible characters. Else the field is `NAME_hex`. */
function field(name, part) {
  try {
    return { [name]: part === null ? null : part.text ?? textOf(part.hex) };
  } catch {
    return { [`${name}_hex`]: part.hex };
  }
}

/** Decodes hex digits as UTF-8. Throws if they are not UTF-8. */
function textOf(hex) {
  return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(Uint8Array.from(hex.match(/../g), (pair) => parseInt(pair, 16)));
}

function tooLarge(topic, { partition, offset }) {
  return new Error(`The console can only copy records of up to ${bytes(RECORD_BYTES_MAX)} and 256 headers, with a timestamp below 2^53. `
    + `To print this one, run: ouzel consume ${topic} --partition ${partition} --from ${offset} --count 1 --format json`);
}

/** Browsers offer `navigator.clipboard` only with TLS or on localhost. Other pages need the older command. */
async function copy(text) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text);
  const oncopy = (event) => {
    event.clipboardData.setData("text/plain", text);
    event.preventDefault();
  };
  document.addEventListener("copy", oncopy);
  const isCopied = document.execCommand("copy");
  document.removeEventListener("copy", oncopy);
  if (!isCopied) throw new Error("Your browser blocked access to the clipboard. Select the text and copy it manually.");
}

function save(name, lines) {
  const href = URL.createObjectURL(new Blob(lines, { type: "application/jsonl" }));
  el("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), FILE_KEPT_MS);
}
