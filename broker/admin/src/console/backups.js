// The backups in the bucket, the newest first, with a button that creates one and the commands that restore one.

import { change, get, sentence } from "./api.js";
import { badge, command, el, empty, failure, fill, notice, pending, withCode } from "./dom.js";
import { bytes, count, counted, time } from "./format.js";
import { mayOnCluster } from "./permissions.js";
import { table } from "./table.js";

/** The time between two refreshes. It is long because listing backups sends requests to the bucket, which cost money. */
const REFRESH_MS = 60_000;
const POLL_PAUSE_MS = 250;

export function backups() {
  const shown = pending("backups");
  const said = el("div", { "aria-live": "polite" });
  let isOpen = true;

  const refresh = async () => {
    try {
      const [{ url }, list] = await Promise.all([get("bucket"), get("backups")]);
      fill(shown, el("p", { class: "quiet" }, "Bucket: ", el("code", {}, url)), listOf(list), restoreHelp(url));
      button.hidden = !mayOnCluster("alter");
    } catch (refusal) {
      if (refusal.status !== 404) throw refusal;
      fill(shown, empty("This cluster has no backups, because no bucket is configured.", "To get continuous backups, restart every node with ",
        command("--set remote.storage.url=s3://BUCKET/PREFIX")));
    }
  };
  const create = async () => {
    let request = await change("POST", ["backups"]);
    while (!request.is_done && isOpen) {
      await new Promise((resolve) => { setTimeout(resolve, POLL_PAUSE_MS); });
      request = await get("backups", request.id);
    }
    if (!isOpen) return null;
    if (request.error) return notice("bad", "The backup failed.", sentence(request.error));
    // The page repeats a refresh that fails.
    await refresh().catch(() => {});
    return notice("good", `Created backup ${request.number}.`);
  };
  const onclick = async () => {
    button.disabled = true;
    fill(said, notice("busy", "Creating a backup…", "It continues if you leave this page."));
    fill(said, await create().catch(failure));
    button.disabled = false;
  };
  const button = el("button", { type: "button", class: "main", id: "back-up", hidden: true, onclick }, "Back up now");

  return { title: "Backups", actions: [button], node: el("div", {}, said, shown), refresh, every_ms: REFRESH_MS, end: () => { isOpen = false; } };
}

function listOf({ backups: all, left_out }) {
  if (all.length === 0) return empty("There are no backups in the bucket.", "The first backup of a cluster appears once all of its data has been uploaded.");

  const optional = (name, key, format, kind = "number") =>
    ({ name, kind, by: (row) => row[key], of: (row) => ((row[key] ?? null) === null ? "–" : format(row[key])) });
  const toTheSecond = (ms) => time(ms).replace(/\.\d+$/, "");
  return [
    table("Backups", [
      optional("Number", "number", String),
      optional("Created", "time_ms", toTheSecond, ""),
      optional("Expires", "expires_ms", toTheSecond, ""),
      optional("Topics", "topics", count),
      optional("Partitions", "partitions", count),
      optional("Packed", "packed_bytes", bytes),
      all.some(({ tiered_bytes }) => tiered_bytes > 0) && optional("Tiered", "tiered_bytes", bytes),
      { name: "State", kind: "prose", of: stateOf },
    ], all),
    el("p", { class: "hint" }, "The counts include internal topics. A backup consists of its own packs, and of the records that it shares with tiered storage."),
    left_out > 0 && notice("", `${counted(left_out, "older backup")} not shown.`, "Run `ouzel backup list` to see all of them."),
  ];
}

function stateOf({ error, warnings }) {
  if (error) return [badge("unreadable", "bad"), " ", withCode(sentence(error))];
  if (warnings.length === 0) return badge("ok", "good");
  return [badge("warning", "busy"), " ", withCode(warnings.map((warning) => sentence(warning)).join(" "))];
}

function restoreHelp(url) {
  return [
    el("h2", {}, "Restore"),
    el("p", {}, "To restore one topic into this cluster, with its original offsets, run ", command("ouzel backup restore --topic NAME")),
    el("p", {}, "To restore the whole cluster into an empty data directory, run ", command(`ouzel backup restore --from ${url} --data-dir DIR`)),
  ];
}
