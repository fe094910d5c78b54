// The subjects of the built-in schema registry, and those of one topic. There can be 100,000 of them, so the broker
// filters the list and returns one page at a time.

import { EVERY_MS, get, registry } from "./api.js";
import { command, el, empty, failure, field, fill, known, link, pending } from "./dom.js";
import { visible } from "./format.js";
import { ROW_COUNT_MAX, pager, table } from "./table.js";
import { topicPage } from "./topics.js";

/** Schemas rarely change, and each refresh transfers their texts. */
export const SCHEMAS_EVERY_MS = 5 * EVERY_MS;
const TYPING_PAUSE_MS = 200;
const TYPE_NAMES = { AVRO: "Avro", JSON: "JSON Schema", PROTOBUF: "Protobuf" };

/** The columns for rows with a `schema`, which may be missing. */
export const SCHEMA_COLUMNS = [
  { name: "Type", of: ({ schema }) => known(schema, typeName) },
  { name: "Schema ID", kind: "number", of: ({ schema }) => known(schema?.id, String) },
];
const SUBJECT_COLUMN = { name: "Subject", of: ({ subject }) => link(subjectHash(subject), visible(subject)) };

/** Returns the address of a subject's page. `query` selects a version by its `version` or its `id`. */
export function subjectHash(subject, query) {
  return `#/schemas/${encodeURIComponent(subject)}${query ? `?${new URLSearchParams(query)}` : ""}`;
}

export function typeName({ schemaType = "AVRO" }) {
  return TYPE_NAMES[schemaType];
}

/** Lists versions with their texts. Returns none if that fails, as it does when the texts are too large together. */
export function optionalSchemas(query) {
  return registry(["schemas"], query).catch(() => []);
}

export function schemas() {
  const list = pending("subjects");
  let [offset, requestCount, timer] = [0, 0, null];

  const refresh = async () => {
    const request = (requestCount += 1);
    const [subjectPrefix, deletedOnly] = [prefix.value, deleted.checked];
    // The extra row tells us whether there is a next page.
    const rows = await subjectRows({ subjectPrefix, offset, limit: ROW_COUNT_MAX + 1 }, deletedOnly);
    if (request !== requestCount) return;
    if (rows.length === 0 && offset > 0) return showFrom(0);
    if (rows.length === 0) return fill(list, noSubjects(subjectPrefix, deletedOnly));

    fill(list, (offset > 0 || rows.length > ROW_COUNT_MAX) && pager("Subjects", offset, offset + rows.length, showFrom, false),
      deletedOnly ? table("Subjects", [SUBJECT_COLUMN], rows.slice(0, ROW_COUNT_MAX)) : tableOf(rows.slice(0, ROW_COUNT_MAX)));
  };
  const showFrom = (from) => {
    offset = from;
    return refresh().catch((refusal) => fill(list, failure(refusal)));
  };
  const oninput = () => {
    clearTimeout(timer);
    timer = setTimeout(() => showFrom(0), TYPING_PAUSE_MS);
  };
  const prefix = el("input", { type: "search", autocomplete: "off", spellcheck: false, placeholder: "start of the name", oninput });
  const deleted = el("input", { type: "checkbox", id: "deleted", onchange: () => showFrom(0) });

  const bar = el("div", { class: "bar" }, field("Filter", prefix), el("label", { class: "check" }, deleted, " Only deleted subjects"));
  return { title: "Schemas", node: el("div", {}, bar, list), refresh, every_ms: SCHEMAS_EVERY_MS };
}

/** Returns the page with the two subjects that serializers use for a topic by default. */
export function topicSchemas(topic) {
  const list = pending("subjects");
  const names = [`${topic}-key`, `${topic}-value`];
  const refresh = async () => {
    await get("topics", topic);
    // A name sorts before all longer names that start with it.
    const found = await Promise.all(names.map((subjectPrefix) => subjectRows({ subjectPrefix, limit: 1 })));
    const rows = found.flat().filter(({ subject }) => names.includes(subject));
    fill(list, rows.length > 0 ? tableOf(rows) : empty("This topic has no schemas.",
      `Serializers register them as ${names.join(" and ")}. Subjects with other names are listed under `, link("#/schemas", "Schemas"), "."));
  };
  return { ...topicPage(topic, "Schemas", refresh, list), every_ms: SCHEMAS_EVERY_MS };
}

/** Returns each subject with its latest `schema`, which deleted subjects don't have. */
async function subjectRows(query, deletedOnly = false) {
  const [names, latest] = await Promise.all([
    registry(["subjects"], { ...query, deletedOnly }),
    deletedOnly ? [] : optionalSchemas({ ...query, latestOnly: true }),
  ]);
  return names.map((subject) => ({ subject, schema: latest.find((schema) => schema.subject === subject) }));
}

function tableOf(rows) {
  const latest = { name: "Latest version", kind: "number", of: ({ schema }) => known(schema?.version, String) };
  return table("Subjects", [SUBJECT_COLUMN, ...SCHEMA_COLUMNS, latest], rows);
}

function noSubjects(prefix, deletedOnly) {
  if (prefix) return empty("No subjects match the filter.", "It matches the start of a name, and is case-sensitive.");
  if (deletedOnly) return empty("There are no deleted subjects.", "A deleted subject is listed here until you delete it permanently.");
  return empty("There are no schemas yet.", "Start the broker with ", command("--http 8081"), " and point your serializers at that port, or run ",
    command("ouzel schema register orders-value order.avsc"));
}
