// Mirrors, which are read-only topics that follow another cluster. All numbers come from the copier's last report.

import { optional, sentence } from "./api.js";
import { badge, notice } from "./dom.js";
import { count, counted, duration } from "./format.js";

/** A copier reports at least every 30 seconds. This is also when the alert OuzelMirrorCopierSilent starts. */
const SILENCE_MS_MAX = 5 * 60_000;

/** The mirror or promoted topic that the page is about, if any. `main.js` sets it. */
export const current = { mirror: null };

/** Returns the mirrors and promoted topics by name, or null if the broker does not respond. */
export async function mirrorsByTopic() {
  const listed = await optional("mirrors");
  return listed && new Map(listed.mirrors.map((mirror) => [mirror.topic, mirror]));
}

/** Returns whether only the copier can write to a topic. */
export function isReadOnly(mirror) {
  return Boolean(mirror) && mirror.state !== "promoted";
}

/** Returns the notices for the pages of a topic. */
export function mirrorNotices(mirror) {
  if (!mirror) return [];

  const problems = mirror.problems.map((problem) => notice(isSerious(problem) ? "bad" : "busy",
    problem.partition === null ? "Mirror:" : `Mirror, partition ${problem.partition}:`, sentence(problem.text)));
  if (!isReadOnly(mirror)) return problems;

  const what = `This topic is a read-only mirror of cluster ${mirror.source_cluster}.`;
  const advice = isSilent(mirror) ? "Check that `ouzel mirror run` is running." : "Retention is paused until you promote it.";
  return [notice(isSilent(mirror) ? "bad" : "", what, `${sentence(progress(mirror))} ${advice}`), ...problems];
}

/** Returns a column for the list of topics, if one of its rows is a mirror. */
export function mirrorColumns(rows) {
  if (!rows.some(({ report }) => isReadOnly(report) || report?.problems.length > 0)) return [];
  return [{ name: "Mirror", by: ({ report }) => report?.lag, of: ({ report }) => (report ? summary(report) : "–") }];
}

/** Returns whether a mirror needs an operator. */
export function isTroubled(mirror) {
  return isReadOnly(mirror) && (isSilent(mirror) || mirror.problems.some(isSerious));
}

function summary(mirror) {
  const parts = [isReadOnly(mirror) && progress(mirror), mirror.problems.length > 0 && counted(mirror.problems.length, "problem")];
  const kind = isTroubled(mirror) ? "bad" : mirror.problems.length > 0 ? "busy" : "";
  return [badge(isReadOnly(mirror) ? "mirror" : "promoted", kind), ` ${parts.filter(Boolean).join(", ")}`];
}

function progress(mirror) {
  if (mirror.reported_ms === 0) return "no copier has reported yet";
  return `lag ${count(mirror.lag)}, reported ${duration(Math.max(0, Date.now() - mirror.reported_ms))} ago`;
}

function isSilent({ reported_ms }) {
  return Date.now() - reported_ms > SILENCE_MS_MAX;
}

function isSerious({ kind, blocks_promotion }) {
  return blocks_promotion || kind === "lost";
}
