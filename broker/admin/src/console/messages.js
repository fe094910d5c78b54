// The records of a topic in one list. Owns the filter, which is also in the URL, the pages of a scan, and following.

import { EVERY_MS, get } from "./api.js";
import { command, el, empty, failure, field, fill, link, notice, pending, select } from "./dom.js";
import { exportRecords } from "./export.js";
import { counted } from "./format.js";
import { outcome, rememberInAddress } from "./forms.js";
import { searchPattern } from "./marks.js";
import { current, isReadOnly } from "./mirrors.js";
import { mayHere } from "./permissions.js";
import { produceButton } from "./produce.js";
import { SearchBox } from "./query.js";
import { record, recordList } from "./record.js";
import { Scan } from "./scan.js";
import { topicSummary } from "./topic.js";
import { isInternal, partitionsAre, topicHash, topicPage } from "./topics.js";

const PAGE_COUNT = 50;
/** Records in the list. A longer list loses those at the other end from the new ones. */
const LIST_COUNT_MAX = 1000;
const FOLLOW_EVERY_MS = 1000;
/** A running scan only says that it has no matches after this many records, so that the note does not flash up. */
const QUIET_SCANNED_COUNT = 10_000;

export function messages(name, query) {
  const summary = el("div", { class: "summary" });
  const node = pending("records");
  let summaryDue = 0;
  let [browser, isOver] = [null, false];
  // The list gets its offsets from here too, so the summary is never older than the records below it.
  const describe = async () => {
    const topic = await get("topics", name);
    fill(summary, topicSummary(topic));
    summaryDue = performance.now() + EVERY_MS;
    return topic;
  };
  const refresh = async () => {
    await browser?.follow();
    if (performance.now() < summaryDue) return;

    const { partitions } = await describe();
    if (browser || isOver) return;

    browser = new Browser(name, partitions, query, describe);
    fill(node, browser.node);
    browser.read();
  };
  const end = () => {
    isOver = true;
    browser?.end();
  };
  const page = topicPage(name, "Messages", refresh, summary, node);
  const produce = mayProduce(name) && produceButton(name, outcome, (place) => browser?.expect(place));
  return { ...page, actions: [produce, page.actions], every_ms: FOLLOW_EVERY_MS, end };
}

function mayProduce(topic) {
  return mayHere("write") && !isInternal(topic) && !isReadOnly(current.mirror);
}

/** Returns the form of the filter, with the values of `query`. */
function filterForm(partitions, query, searchInput, ...more) {
  const moment = (name) => el("input", { name, type: "datetime-local", step: 1, min: "1970-01-02T00:00" });
  const offset = (name) => el("input", { name, type: "number", min: 0 });
  const range = el("div", { class: "bar range" }, field("From time", moment("since")), field("To time", moment("until")),
    field("From offset", offset("first")), field("To offset", offset("last")));
  range.hidden = !["since", "until", "first", "last"].some((name) => query.has(name));
  const reveal = el("button", { type: "button", id: "range", hidden: !range.hidden, onclick: () => {
    [range.hidden, reveal.hidden] = [false, true];
    range.querySelector("input").focus();
  } }, "Time or offset…");
  const form = el("form", { id: "filter" }, el("div", { class: "bar toolbar" },
    el("div", { class: "search" }, field("Search", searchInput), el("button", { class: "main" }, "Search")),
    field("Partition", select([["", "all partitions"], ...partitions.map(({ partition }) => [partition, `partition ${partition}`])], { name: "partition" })),
    field("Order", select([["", "newest first"], ["oldest", "oldest first"]], { name: "order" })),
    field("Isolation", select([["", "read committed"], ["read_uncommitted", "read uncommitted"]], { name: "isolation" })),
    reveal, more), range);
  for (const control of form.querySelectorAll("[name]")) control.value = query.get(control.name) ?? "";
  return form;
}

class Browser {
  #topic;
  #describe;
  #form;
  #search;
  #view = select([["text", "one line"], ["tree", "expanded"], ["hex"]], { onchange: () => this.#list.replaceChildren(...this.#items(this.#rows)) });
  #follow = el("input", { type: "checkbox", id: "follow" });
  #status = el("span", { role: "status" });
  #progress = el("progress", { max: 1, hidden: true, "aria-label": "Scan progress" });
  #stop = el("button", { class: "small", id: "stop", hidden: true, onclick: () => this.#reading?.scan?.pause() }, "Stop");
  #resume = el("button", { class: "small", id: "resume", hidden: true, onclick: () => this.#readMore(this.#reading) }, "Continue");
  #export = el("button", { class: "small", id: "export", hidden: true, onclick: () => this.#exportMatches() }, "Export as JSON lines");
  #exported = el("div", { "aria-live": "polite" });
  #notes = el("div");
  #list = recordList();
  #more = el("button", { id: "more", hidden: true, onclick: () => this.#readMore(this.#reading) });
  #rows = [];
  /** The controller that stops the last export. */
  #exporting = null;
  /** The state of the last filter that was sent. Results of earlier ones are dropped. */
  #reading = null;
  /** The place of a produced record that this node has not shown yet. */
  #awaited = null;

  constructor(topic, partitions, query, describe) {
    this.#topic = topic;
    this.#describe = describe;
    this.#search = new SearchBox(query);
    this.#form = filterForm(partitions, query, this.#search.input, field("Values", this.#view), el("label", { class: "check" }, this.#follow, " Follow"));
    this.#form.addEventListener("submit", (event) => {
      event.preventDefault();
      this.read();
    });
    this.#form.addEventListener("change", ({ target }) => target.matches("select[name]") && this.#form.requestSubmit());
    const columns = ["Time", "Partition", "Offset", "Key", "Value"].map((name) => el("span", { class: name.toLowerCase() }, name));
    const status = el("span", { class: "scanning" }, this.#status, this.#progress, this.#stop, this.#resume, this.#export);
    this.node = el("div", {}, this.#form, el("p", { class: "scan-status quiet" }, this.#search.understood, status), this.#exported, this.#notes,
      el("div", { class: "columns", "aria-hidden": "true" }, columns), this.#list, this.#more);
  }

  /** Adds new records to the list until it has reached the partition and the offset of one that was just produced. */
  expect(place) {
    this.#awaited = place;
  }

  end() {
    this.#exporting?.abort();
    this.#reading?.scan?.pause();
    this.#reading?.newer?.pause();
    this.#reading = null;
  }

  /** Begins a new list with the filter of the form. */
  async read() {
    this.end();
    const asked = { ...this.#search.submit(), ...Object.fromEntries([...new FormData(this.#form)].filter(([, value]) => value !== "")) };
    rememberInAddress(`${topicHash(this.#topic)}?${new URLSearchParams(asked)}`.replace(/\?$/, ""));
    const reading = (this.#reading = { asked, ends: new Map(), isBusy: true });
    this.#follow.disabled = Boolean(asked.order);
    [this.#more, this.#export, this.#stop, this.#resume, this.#progress].forEach((node) => { node.hidden = true; });
    this.#rows = [];
    [this.#list, this.#status, this.#exported, this.#notes].forEach((node) => fill(node));
    try {
      const { partitions } = await this.#describe();
      if (reading !== this.#reading) return;
      reading.scan = this.#scanOfNew(reading, partitions);
      await this.#readMore(reading);
    } catch (refusal) {
      fill(this.#notes, failure(refusal));
    }
  }

  /** Puts new records at the top, if the reader follows the topic or has produced a record. */
  async follow() {
    const [reading, awaited] = [this.#reading, this.#awaited];
    if (!(this.#follow.checked || awaited) || this.#follow.disabled || reading.isBusy) return;
    const { partitions } = await this.#describe();
    if (awaited === this.#awaited && partitions[awaited?.partition]?.end_offset > awaited?.offset) this.#awaited = null;
    const [rows, ends] = [[], new Map(reading.ends)];
    reading.newer = this.#scanOfNew(reading, partitions);
    await reading.newer.next(2 * PAGE_COUNT, (found) => rows.push(...found));
    if (reading !== this.#reading) return;
    if (reading.newer.failures.length > 0) {
      reading.ends = ends;
      throw reading.newer.failures[0];
    }
    this.#rows.unshift(...rows);
    this.#list.prepend(...this.#items(rows));
    reading.hasGaps ||= !reading.newer.isDone || this.#rows.length > LIST_COUNT_MAX;
    this.#rows.splice(LIST_COUNT_MAX).forEach(() => this.#list.lastChild.remove());
    this.#say(reading);
  }

  /** Saves the matches of the filter, also those that the list does not show yet. */
  async #exportMatches() {
    const reading = { asked: this.#reading.asked, ends: new Map() };
    const exporting = (this.#exporting = new AbortController());
    const onclick = () => {
      exporting.abort();
      fill(this.#exported, notice("", "The export was stopped.", "No file was saved."));
    };
    const found = el("span");
    const progress = (number) => fill(found, `Found ${counted(number, "record")}.`);
    this.#exported.replaceChildren(el("p", { class: "notice scanning" },
      el("button", { class: "small", id: "stop-export", onclick }, "Stop"), el("strong", {}, "Exporting…"), found));

    this.#export.disabled = true;
    try {
      const scan = this.#scanOfNew(reading, (await this.#describe()).partitions);
      fill(this.#exported, await exportRecords(this.#topic, scan, reading.offline, progress, exporting.signal));
    } catch (refusal) {
      if (!exporting.signal.aborted) fill(this.#exported, failure(refusal));
    }
    this.#export.disabled = false;
  }

  /** Returns a scan of the selected offsets that no earlier scan of this reading has covered. */
  #scanOfNew(reading, partitions) {
    const { asked: { partition: only, search, filter, since, until, first = 0, last = Infinity, order, isolation }, ends } = reading;
    const selected = partitions.filter(({ partition }) => only === undefined || partition === Number(only));
    reading.offline = selected.filter(({ state, end_offset }) => state === "offline" || end_offset === null).map(({ partition }) => partition);
    reading.isEmpty = selected.every(({ log_start_offset, end_offset }) => log_start_offset === end_offset);
    // Without a last stable offset, a reading that follows stays where it is, so that it passes no open transaction.
    const endOf = ({ partition, last_stable_offset, end_offset }) =>
      (isolation ? end_offset : last_stable_offset ?? ends.get(partition) ?? end_offset);
    reading.isHeldBack = selected.some((described) => endOf(described) < described.end_offset);
    const ranges = selected.map((described) => {
      const { partition, log_start_offset } = described;
      const [seen, end] = [ends.get(partition) ?? 0, endOf(described)];
      ends.set(partition, Math.max(seen, end));
      return { partition, low: Math.max(log_start_offset, seen, Number(first)), high: Math.min(end, Number(last) + 1) };
    });
    // The form has whole seconds, and the last one is included.
    const query = { ...(search && { search }), ...(filter && { filter }), ...(isolation && { isolation }),
      ...(since && { since: Date.parse(since) }), ...(until && { until: Date.parse(until) + 999 }) };
    return new Scan(this.#topic, ranges, query, !order);
  }

  async #readMore(reading) {
    let left = PAGE_COUNT;
    reading.isBusy = true;
    await reading.scan.next(PAGE_COUNT, (rows) => {
      if (reading !== this.#reading) return;
      left -= rows.length;
      this.#rows.push(...rows);
      this.#list.append(...this.#items(rows));
      this.#rows.splice(0, this.#rows.length - LIST_COUNT_MAX).forEach(() => this.#list.firstChild.remove());
      this.#say(reading);
    });
    Object.assign(reading, { isBusy: false, isPaused: left > 0 && !reading.scan.isDone });
    if (reading === this.#reading) this.#say(reading);
  }

  #items(rows) {
    const { search, filter } = this.#reading.asked;
    const onfilter = (path, value) => this.#search.addCondition(filter, path, value);
    const options = { view: this.#view.value, pattern: search && searchPattern(search), onfilter };
    return rows.map((row) => record(this.#topic, row, options));
  }

  #say(reading) {
    const { scan, asked, isBusy, isPaused, hasGaps } = reading;
    const isSearch = Boolean(asked.search || asked.filter);
    const isStopped = isPaused && !isBusy;
    this.#stop.hidden = !isBusy;
    this.#resume.hidden = !isStopped;
    this.#progress.hidden = !isBusy && !isStopped;
    this.#progress.value = scan.progress;
    this.#export.hidden = isBusy || this.#rows.length === 0;
    this.#more.hidden = isBusy || scan.isDone || this.#rows.length === 0;
    this.#more.textContent = isPaused ? "Continue scanning" : "Show more";

    fill(this.#status, !isBusy ? `Showing ${counted(this.#rows.length, "record")}.` : isSearch ? "Searching…" : "Reading…",
      (isSearch || isPaused) && scan.failures.length === 0 && ` Scanned ${counted(scan.scanned, "record")}, ${Math.floor(100 * scan.progress)}% of the range.`,
      isStopped && " The scan is paused.", hasGaps && " Some records were skipped to keep up with the topic.");
    fill(this.#notes, this.#warnings(reading), this.#rows.length + scan.failures.length === 0 && this.#emptyNote(reading));
  }

  #warnings({ scan, offline, isHeldBack }) {
    // Every partition reports the same mistake in a filter.
    const failures = [...new Map(scan.failures.map((refusal) => [refusal.message, refusal])).values()];
    return [offline.length > 0 && notice("bad", partitionsAre(offline, "offline"), "Some records may be missing."),
      isHeldBack && el("p", { class: "notice" }, "An ", link("#/transactions", "open transaction"), " is holding back newer records. Choose “read uncommitted” to see them."),
      failures.slice(0, 3).map(failure)];
  }

  /** Returns the note that explains why the list is empty. */
  #emptyNote({ scan, asked, offline, isBusy, isEmpty }) {
    if (offline.length > 0 || (isBusy && scan.scanned < QUIET_SCANNED_COUNT)) return null;

    if (isEmpty) {
      const hint = `echo hello | ouzel produce ${this.#topic}${asked.partition ? ` --partition ${asked.partition}` : ""}`;
      return empty("There are no records yet.", mayProduce(this.#topic) && ["Produce a message above, or run ", command(hint)]);
    }
    const what = scan.isDone ? "No records match." : "No matches so far.";
    if (!asked.filter) return empty(what, scan.isDone && "Try a different search, partition or range.");

    return empty(what, el("code", {}, asked.filter), " is a filter, so it only looks at the fields of JSON values. Is it text in a log line, a key or a header? ",
      this.#search.switchButton("search", "Search as plain text", "main as-text"));
  }
}
