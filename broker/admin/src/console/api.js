// Requests to the broker: JSON over HTTP, to the server of this page. Each returns the response, or throws a Refusal
// with the failure and its reason.

/** The time between two refreshes of a page. */
export const EVERY_MS = 2000;
const PATIENCE_MS = 12_000;

export class Refusal extends Error {
  constructor(status, what, why, blockers = []) {
    super(`${what}: ${why}`);
    Object.assign(this, { status, what, why, blockers });
  }
}

async function ask(path, options) {
  try {
    const response = await fetch(path, { ...options, cache: "no-store", signal: AbortSignal.timeout(PATIENCE_MS) });
    if (response.status === 401) dispatchEvent(new Event("unauthorized"));
    return { response, text: await response.text() };
  } catch {
    throw new Refusal(0, "The broker is not responding.", "Check that it is running. This page will keep retrying.");
  }
}

async function json(path, options = {}) {
  const { response, text } = await ask(path, options);
  let value;
  try {
    value = JSON.parse(text);
  } catch {
    throw new Refusal(response.status, "The response is not valid JSON.", `The server returned HTTP ${response.status}.`);
  }
  if (response.ok) return value;
  // The schema registry reports errors in Confluent's format.
  if (value.error_code) throw new Refusal(response.status, sentence(value.message), "");
  throw new Refusal(response.status, sentence(value.what), sentence(value.why), value.blockers);
}

export function sentence(text = "no reason was given") {
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}${/[.!?]$/.test(text) ? "" : "."}`;
}

export function get(...segments) {
  return json(`/api/v1/${segments.map(encodeURIComponent).join("/")}`);
}

/** Returns null instead of a refusal, for a part without which a page is still useful. */
export function optional(...segments) {
  return get(...segments).catch(() => null);
}

export function records(topic, partition, query) {
  const path = `/api/v1/topics/${encodeURIComponent(topic)}/partitions/${partition}/records`;
  return json(`${path}?${new URLSearchParams(query)}`);
}

/** Reads from the built-in schema registry. */
export function registry(segments, query = {}) {
  return json(`/api/v1/registry/${segments.map(encodeURIComponent).join("/")}?${new URLSearchParams(query)}`);
}

/** Sends a change, with the header that pages of other sites cannot send. */
export function change(method, segments, body = {}, more = {}) {
  const headers = { "Content-Type": "application/json", "X-Ouzel-Console": "1", ...more };
  const path = `/api/v1/${segments.map(encodeURIComponent).join("/")}`;
  return json(path, { method, headers, body: JSON.stringify(body) });
}
