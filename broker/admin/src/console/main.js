// Shows the page that the URL names, and refreshes it. Owns the route, the polling, the message for a broker that does
// not respond, the session, and the state of the broker at the top.

import { EVERY_MS, get, optional } from "./api.js";
import { badge, el, failure, fill, link, notice, pending } from "./dom.js";
import { announce, outcome } from "./forms.js";
import { showHeaderHealth } from "./health.js";
import { current, mirrorsByTopic } from "./mirrors.js";
import { overview } from "./overview.js";
import { topics } from "./topics.js";
import { topic } from "./topic.js";
import { messages } from "./messages.js";
import { schemas, topicSchemas } from "./schemas.js";
import { subject } from "./subject.js";
import { group, groups, readers } from "./groups.js";
import { queue, queues } from "./queues.js";
import { transactions } from "./transactions.js";
import { settings } from "./settings.js";
import { cluster } from "./cluster.js";
import { limits } from "./limits.js";
import { backups } from "./backups.js";
import { shards } from "./shards.js";
import { configuration } from "./configuration.js";
import { access, topicAcls } from "./access.js";
import { quotas } from "./quotas.js";
import { mayHere, mayOnCluster, permissions } from "./permissions.js";
import { rewindTables } from "./table.js";
import { account, login } from "./session.js";

const ROUTES = [
  [/^overview$/, overview],
  [/^topics$/, topics],
  [/^topics\/([^/]+)(?:\/messages)?$/, (name, query) => (mayHere("read") ? messages(name, query) : topic(name))],
  [/^topics\/([^/]+)\/partitions$/, topic],
  [/^topics\/([^/]+)\/groups$/, readers],
  [/^topics\/([^/]+)\/schemas$/, topicSchemas],
  [/^topics\/([^/]+)\/acls$/, topicAcls],
  [/^(topic|group)s\/([^/]+)\/settings$/, settings],
  [/^schemas$/, schemas],
  [/^schemas\/([^/]+)$/, subject],
  [/^groups$/, groups],
  [/^groups\/([^/]+)$/, (name) => group(name)],
  [/^queues$/, queues],
  [/^queues\/([^/]+)$/, queue],
  [/^queues\/([^/]+)\/settings$/, (name) => settings("group", name)],
  [/^transactions$/, transactions],
  [/^cluster$/, cluster],
  [/^cluster\/limits$/, limits],
  [/^backups$/, backups],
  [/^shards$/, shards],
  [/^configuration$/, configuration],
  [/^quotas$/, quotas],
  [/^access$/, access],
  [/^login$/, login],
];
const STATE_EVERY_MS = 5000;

const main = document.getElementById("main");
const state = document.getElementById("state");
let end = () => {};

/** Returns the page for the part of the URL after the `#`: `{ title, path, actions, node, refresh, every_ms, end }`. */
function pageOf(hash) {
  const [path, query] = hash.replace(/^#\/?/, "").split("?");
  for (const [pattern, page] of ROUTES) {
    const match = pattern.exec(path);
    if (match) return page(...match.slice(1).map(decodeURIComponent), new URLSearchParams(query));
  }
  return null;
}

function show() {
  if (!permissions.session) return display(login);
  if (["", "#/", "#main"].includes(location.hash)) return location.replace(mayOnCluster("describe") ? "#/overview" : "#/topics");

  const { hash } = location;
  const [, kind, name] = /^#\/?(topics|groups|queues)\/([^/?]+)/.exec(hash) ?? [];
  display(() => (kind ? awaitingPermissions(kind, decodeURIComponent(name), hash) : pageOf(hash)));
}

/** Returns a page that asks for the operations on a topic or a group, and then gives way to the page of `hash`. */
function awaitingPermissions(kind, name, hash) {
  const node = pending(name);
  const refresh = async () => {
    const resource = kind === "queues" ? "groups" : kind;
    const [{ operations }, mirrors] = await Promise.all([get("session", resource, name), kind === "topics" ? mirrorsByTopic() : null]);
    if (!node.isConnected) return;
    permissions.here = operations;
    current.mirror = mirrors?.get(name);
    display(() => pageOf(hash));
  };
  return { title: name, path: [link(`#/${kind}`, { topics: "Topics", groups: "Groups", queues: "Queues" }[kind]), ` / ${name}`], node, refresh, every_ms: EVERY_MS };
}

function display(createPage) {
  end();
  rewindTables();
  main.replaceChildren();

  let page = null;
  try {
    page = createPage();
  } catch (error) {
    // A hash with an illegal encoding names no page.
    if (!(error instanceof URIError)) throw error;
  }

  for (const anchor of document.querySelectorAll("#nav a")) {
    const isHere = location.hash === anchor.hash || location.hash.startsWith(`${anchor.hash}/`);
    if (isHere) anchor.setAttribute("aria-current", "page");
    else anchor.removeAttribute("aria-current");
  }
  if (!page) {
    fill(main, el("h1", {}, "Page not found"), notice("", "There is nothing here.", "Check the address, or pick a page from the menu."));
    return;
  }
  document.title = `${page.title} – ouzel`;
  const trouble = el("div");
  const title = el("div", { class: "title" }, el("h1", {}, page.path ?? page.title), el("div", { class: "actions" }, page.actions));
  fill(main, title, outcome, trouble, page.node);
  // On a phone, the menu and the tabs scroll sideways.
  for (const anchor of document.querySelectorAll("nav [aria-current]")) {
    const [item, menu] = [anchor, anchor.closest("nav")].map((node) => node.getBoundingClientRect());
    if (item.left < menu.left || item.right > menu.right) anchor.closest("nav").scrollLeft += item.right - menu.right;
  }
  end = refreshing(page, trouble);
}

/** Refreshes a page at its interval. Returns a function that ends this. */
function refreshing(page, trouble) {
  let timer;
  let isOver = false;
  const turn = async () => {
    try {
      // While a form is sent, a refresh could report a topic as missing that the form has just deleted.
      if (!document.hidden && !main.querySelector("form.sending")) {
        await page.refresh?.();
        fill(trouble);
        page.node.hidden = false;
        page.node.classList.remove("stale");
      }
    } catch (refusal) {
      // A page about something that is missing or forbidden, or that was never loaded, shows only the reason.
      page.node.hidden = [403, 404].includes(refusal.status) || page.node.matches("[aria-busy], :has([aria-busy])");
      page.node.classList.add("stale");
      if (refusal.status === 0) fill(state, badge("no response", "bad"));
      fill(trouble, failure(refusal), !page.node.hidden && el("p", { class: "quiet" }, "The page below is out of date."));
    }
    if (!isOver && page.every_ms) timer = setTimeout(turn, page.every_ms);
  };
  turn();
  return () => {
    isOver = true;
    clearTimeout(timer);
    page.end?.();
  };
}

/** Shows the user, and the links to the pages that it may see. */
function saySession() {
  const { session } = permissions;
  fill(document.getElementById("account"), session && account(session));
  for (const anchor of document.querySelectorAll("#nav a")) {
    const { needs } = anchor.dataset;
    anchor.hidden = !session || (needs && !mayOnCluster(needs)) || (anchor.hash === "#/access" && session.mode === "open");
  }
}

/** Asks for the session, and returns whether it has changed. A failure keeps the last one: the pages report it. */
async function askSession() {
  const before = permissions.session;
  const present = before && await optional("session");
  const hasChanged = present && permissions.session && JSON.stringify(present) !== JSON.stringify(before);
  if (hasChanged) permissions.session = present;
  saySession();
  return hasChanged;
}

async function sayState() {
  if (!mayOnCluster("describe")) return fill(state);
  try {
    showHeaderHealth(await get("cluster"));
  } catch ({ status }) {
    fill(state, permissions.session && badge(status === 0 ? "no response" : "state unknown", "bad"));
  }
}

addEventListener("hashchange", () => {
  // The link that skips to the content names an element and not a page.
  if (location.hash === "#main") return;
  announce();
  show();
  scrollTo(0, 0);
});
addEventListener("unauthorized", () => {
  if (!permissions.session || location.hash === "#/login") return;
  permissions.session = null;
  announce();
  saySession();
  sayState();
  show();
});
setInterval(async () => {
  if (document.hidden) return;
  if (await askSession()) show();
  // These pages update the badge themselves, so that it never contradicts them.
  if (!["#/overview", "#/cluster"].includes(location.hash)) sayState();
}, STATE_EVERY_MS);
await askSession();
sayState();
if (permissions.session) show();
