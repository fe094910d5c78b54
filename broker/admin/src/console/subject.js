// One subject: a version of its schema, what has changed in it, and the list of all versions. Anyone who may produce
// can choose the names and the texts, so they are always shown as text, and the number of lines is limited.

import { registry } from "./api.js";
import { lineDiff } from "./diff.js";
import { badge, command, el, empty, facts, failure, fill, known, link, pending } from "./dom.js";
import { count, visible } from "./format.js";
import { coloured, indentedLines, isJson } from "./json.js";
import { SCHEMAS_EVERY_MS, SCHEMA_COLUMNS, optionalSchemas, subjectHash, typeName } from "./schemas.js";
import { ROW_COUNT_MAX, pager, table } from "./table.js";

const LINE_COUNT_MAX = 5000;
const DIFF_TAGS = { "+": "ins", "-": "del" };

export function subject(name, query) {
  const shown = pending("the schema");
  const list = el("div");
  let start = 0;

  const refresh = async () => {
    const version = query.has("id") ? await versionWithId(name, query.get("id")) : query.get("version");
    if (version === undefined) {
      return fill(shown, empty(`Schema ${query.get("id")} is not a version of this subject.`,
        "If the broker decodes records with an external registry, look the schema up there."));
    }

    const { all, live } = await versionsOf(name, version !== null);
    const selected = Number(version ?? live.at(-1) ?? all.at(-1));
    fill(shown, await versionDetails(name, selected, all.findLast((number) => number < selected)));
    if (start >= all.length) start = 0;
    fill(list, all.length > 0 && await versionList(name, all, live, start, showFrom));
  };
  const showFrom = (from) => {
    start = from;
    refresh().catch((refusal) => fill(list, failure(refusal)));
  };

  const path = [link("#/schemas", "Schemas"), ` / ${visible(name)}`];
  return { title: visible(name), path, node: el("div", {}, shown, list), refresh, every_ms: SCHEMAS_EVERY_MS };
}

async function versionWithId(name, id) {
  const places = await registry(["schemas", "ids", id, "versions"], { deleted: true }).catch(noneIf(404));
  return places.findLast(({ subject }) => subject === name)?.version;
}

/**
 * Returns the numbers of `all` versions, and of the `live` ones that are not deleted. A user who follows a reference
 * may be allowed to read only that version, so the lists are optional if one was asked for.
 */
async function versionsOf(name, isOptional) {
  const path = ["subjects", name, "versions"];
  const all = await registry(path, { deleted: true }).catch(noneIf(isOptional && 403));
  return { all, live: all.length > 0 ? await registry(path).catch(noneIf(404)) : [] };
}

/** Returns an error handler that turns a refusal with this status into an empty list. */
function noneIf(status) {
  return (refusal) => {
    if (refusal.status !== status) throw refusal;
    return [];
  };
}

async function versionDetails(name, version, previousVersion) {
  const read = (number) => registry(["subjects", name, "versions", number], { deleted: true });
  const setting = (kind) => registry([kind, name], { defaultToGlobal: true }).catch(() => ({}));
  const [schema, previous, { compatibilityLevel }, { mode }] =
    await Promise.all([read(version), previousVersion && read(previousVersion), setting("config"), setting("mode")]);

  const lines = linesOf(schema);
  const text = lines.slice(0, LINE_COUNT_MAX).join("\n");
  return [
    facts([
      ["Version", String(schema.version)],
      ["Schema ID", String(schema.id)],
      ["Type", typeName(schema)],
      ["State", stateBadge(!schema.deleted)],
      ["Compatibility", known(compatibilityLevel, String)],
      ["Mode", known(mode, String)],
    ]),
    previous && [el("h2", {}, `Changes since version ${previous.version}`), changes(linesOf(previous), lines)],
    el("h2", {}, "Schema"),
    el("pre", { class: "schema", tabIndex: 0, "aria-label": "Schema" }, isJson(schema.schema) ? coloured(text) : text),
    lines.length > LINE_COUNT_MAX && el("p", { class: "quiet" },
      `Only the first ${count(LINE_COUNT_MAX)} lines are shown. To see the whole schema, use `, command("ouzel schema get")),
    schema.references?.length > 0 && [el("h2", {}, "References"), referenceTable(schema.references)],
  ];
}

/** Returns the lines of a schema, or at least one more than we show. */
function linesOf({ schema: text }) {
  const lines = isJson(text) ? indentedLines(text, LINE_COUNT_MAX + 1) : text.trimEnd().split(/\r?\n/, LINE_COUNT_MAX + 1);
  return lines.map(visible);
}

function changes(before, after) {
  const diff = Math.max(before.length, after.length) <= LINE_COUNT_MAX && lineDiff(before, after);
  if (!diff) return el("p", { class: "quiet" }, "These versions are too large to compare here.");
  if (diff.length === 0) return el("p", { class: "quiet" }, "The text is the same, but the references may differ.");
  return el("pre", { class: "schema", tabIndex: 0, "aria-label": "Changes" },
    diff.map(({ sign, line }) => el(DIFF_TAGS[sign] ?? "span", {}, `${sign} ${line}\n`)));
}

function referenceTable(references) {
  return table("References", [
    { name: "Name", of: ({ name }) => el("code", {}, visible(name)) },
    { name: "Subject", of: ({ subject, version }) => link(subjectHash(subject, { version }), visible(subject)) },
    { name: "Version", kind: "number", of: ({ version }) => String(version) },
  ], references);
}

/** Returns one page of the versions, newest first. */
async function versionList(name, all, live, start, showFrom) {
  const end = all.length - start;
  const offset = Math.max(end - ROW_COUNT_MAX, 0);
  // The versions of this subject come before those of longer names with the same start.
  const found = await optionalSchemas({ subjectPrefix: name, deleted: true, offset, limit: end - offset });
  const rows = all.slice(offset, end).reverse()
    .map((version) => ({ version, schema: found.find((schema) => schema.subject === name && schema.version === version) }));
  return [
    el("h2", {}, "Versions"),
    all.length > ROW_COUNT_MAX && pager("Versions", start, all.length, showFrom),
    table("Versions", [
      { name: "Version", of: ({ version }) => link(subjectHash(name, { version }), `Version ${version}`) },
      ...SCHEMA_COLUMNS,
      { name: "State", of: ({ version }) => stateBadge(live.includes(version)) },
    ], rows),
  ];
}

function stateBadge(isLive) {
  return isLive ? badge("active", "good") : badge("deleted");
}
