// A scan of several partitions that merges their records by time. Each partition keeps the order of its offsets. The
// broker keeps no state: each request examines a bounded part of one partition. Knows no element of the page.

import { records } from "./api.js";

/** Concurrent requests. The broker handles eight at once, of all its clients. */
const REQUEST_COUNT_MAX = 3;
const ROW_COUNT_MAX = 500;
/** The scan for one page pauses after this many records or this time. */
const SCANNED_COUNT_MAX = 1_000_000;
const SCAN_MS_MAX = 20_000;

export class Scan {
  /** The number of examined records, and the refusals of partitions that cannot be read. */
  scanned = 0;
  failures = [];
  #topic;
  #filter;
  #cursors;
  /** -1 if the newest records come first, else 1. Records are ordered by their timestamp times this number. */
  #sign;
  #isPaused = false;

  /** Takes ranges `{ partition, low, high }`, without `high` itself, and the other parameters of the API. */
  constructor(topic, ranges, filter, isNewestFirst) {
    this.#topic = topic;
    this.#filter = filter;
    this.#sign = isNewestFirst ? -1 : 1;
    this.#cursors = ranges.filter(({ low, high }) => low < high)
      .map((range) => ({ ...range, total: range.high - range.low, rows: [], reached: -Infinity }));
  }

  get isDone() {
    return this.#cursors.every(({ low, high, rows }) => low >= high && rows.length === 0);
  }

  get isNewestFirst() {
    return this.#sign < 0;
  }

  /** The share of the offsets that were examined. */
  get progress() {
    const sum = (of) => this.#cursors.reduce((total, cursor) => total + Math.max(0, of(cursor)), 0);
    return 1 - sum(({ low, high }) => high - low) / (sum(({ total }) => total) || 1);
  }

  pause() {
    this.#isPaused = true;
  }

  /** Finds up to `limit` further records. Calls `found` with the new ones after each round of requests. */
  async next(limit, found) {
    const [ends, scannedMax] = [Date.now() + SCAN_MS_MAX, this.scanned + SCANNED_COUNT_MAX];
    const share = Math.min(limit, ROW_COUNT_MAX, Math.ceil((2 * limit) / this.#cursors.length));
    this.#isPaused = false;
    for (let left = limit; ;) {
      this.#isPaused ||= Date.now() > ends || this.scanned >= scannedMax;
      const rows = this.#take(left);
      left -= rows.length;
      found(rows);
      if (left === 0 || this.#isPaused || this.isDone) return;
      const waiting = this.#ordered().filter(({ rows }) => rows.length === 0).slice(0, REQUEST_COUNT_MAX);
      await Promise.all(waiting.map((cursor) => this.#advance(cursor, share).catch((refusal) => {
        this.failures.push(refusal);
        cursor.low = cursor.high;
      })));
    }
  }

  /** Takes the records that no unread one precedes. A paused scan does not wait for unread records. */
  #take(limit) {
    const taken = [];
    while (taken.length < limit) {
      const row = this.#ordered()[0]?.rows.shift();
      if (!row) break;
      taken.push(row);
    }
    return taken;
  }

  #ordered() {
    const rank = ({ rows, reached }) => (rows[0]?.timestamp === undefined ? reached : this.#sign * rows[0].timestamp);
    return this.#cursors.filter(({ low, high, rows }) => rows.length > 0 || (low < high && !this.#isPaused))
      .sort((a, b) => rank(a) - rank(b) || a.partition - b.partition);
  }

  async #advance(cursor, share) {
    if (cursor.size === undefined) {
      cursor.size = share;
      await this.#narrow(cursor);
    } else if (this.#sign < 0) {
      await this.#readBackwards(cursor);
    } else {
      const { rows, next, times } = await this.#read(cursor, cursor.low, cursor.size);
      Object.assign(cursor, { rows, low: next, reached: times?.[1] ?? cursor.reached, size: Math.min(2 * cursor.size, ROW_COUNT_MAX) });
    }
  }

  /** Limits a range to the times of the filter. */
  async #narrow(cursor) {
    const { since, until } = this.#filter;
    const at = async (timestamp) => (await records(this.#topic, cursor.partition, { timestamp, end: 0 })).first_offset;
    if (since !== undefined) cursor.low = Math.max(cursor.low, await at(since));
    if (until !== undefined) cursor.high = Math.min(cursor.high, await at(until + 1));
    cursor.total = cursor.high - cursor.low;
  }

  /**
   * Reads on in a window of offsets below `high`, because a log can only be read forwards. Windows grow while they have
   * few matches. A window with too many is given up for a smaller one.
   */
  async #readBackwards(cursor) {
    const start = Math.max(cursor.low, cursor.high - cursor.size);
    const window = (cursor.window ??= { at: start, rows: [], requests: 0 });
    const { rows, next, times } = await this.#read(cursor, window.at, ROW_COUNT_MAX);
    window.rows.push(...rows);
    window.at = next;
    window.requests += 1;
    window.oldest ??= times?.[0];
    if (next >= cursor.high) {
      if (window.requests <= 2 && window.rows.length < ROW_COUNT_MAX / 4) cursor.size *= 4;
      // The row of an unreadable batch may begin below the window.
      cursor.high = Math.min(start, window.rows[0]?.offset ?? start);
      Object.assign(cursor, { rows: window.rows.reverse(), reached: -(window.oldest ?? -cursor.reached), window: null });
    } else if (window.rows.length >= ROW_COUNT_MAX) {
      Object.assign(cursor, { size: Math.ceil((cursor.high - next) / 2), window: null });
    }
  }

  async #read({ partition, high }, offset, limit) {
    const part = await records(this.#topic, partition, { ...this.#filter, offset, end: high, limit });
    this.scanned += part.scanned;
    // If the offset has not moved, no record follows.
    const next = part.next_offset > offset ? part.next_offset : high;
    return { rows: part.records.map((row) => ({ ...row, partition })), next, times: part.scanned_ms };
  }
}
