// Users and ACLs: the Access page with its dialogs, and a topic's ACLs tab.

import { change, get } from "./api.js";
import { badge, el, empty, failure, field, fill, link, notice, pending, select } from "./dom.js";
import { count } from "./format.js";
import { announce, dialog, pageButton } from "./forms.js";
import { mayOnCluster, permissions } from "./permissions.js";
import { table } from "./table.js";
import { topicPage } from "./topics.js";

const EVERY_MS = 5000;
const PRESETS = [
  ["producer", "producer: can create and write to these topics"],
  ["consumer", "consumer: can read these topics in these groups"],
  ["reader", "reader: can view the cluster and these topics and groups"],
];
const OPERATIONS = ["read", "write", "create", "delete", "alter", "describe", "describe-configs", "alter-configs", "idempotent-write", "all"];
const NAMES_HINT = "separate names with spaces; use orders-* for a prefix, or * for all";
const ACL_COLUMNS = [
  { name: "Principal", kind: "name", of: ({ principal }) => principal },
  { name: "Permission", of: ({ permission }) => badge(permission, permission === "allow" ? "good" : "bad") },
  { name: "Operation", of: ({ operation }) => operation },
];

export function access() {
  const [users, acls] = [pending("users"), pending("ACLs")];
  const mayChange = permissions.session.may_grant;
  const refresh = async () => {
    const known = await Promise.all([get("users"), get("acls")]);
    fill(users, usersOf(known[0], deleter));
    fill(acls, aclsOf(known[1], deleter));
  };
  const changed = async (sentence, ...request) => {
    await change(...request);
    await refresh();
    announce(notice("good", sentence));
  };
  const deleter = (subject, effect, ...request) => {
    const onclick = async () => {
      if (!confirm(`Delete ${subject}? ${effect}`)) return;
      await changed(`Deleted ${subject}.`, "DELETE", ...request).catch((refusal) => announce(failure(refusal)));
    };
    return mayChange && el("button", { class: "small", "aria-label": `Delete ${subject}`, "data-key": subject, onclick }, "Delete");
  };
  const actions = mayChange && [
    pageButton("user", "Create user", () => createUser(changed), "main"),
    pageButton("password", "Change password", () => changePassword(changed)),
    pageButton("preset", "Grant a role", () => grantRole(changed)),
    pageButton("acl", "Add an ACL", () => addAcl(changed)),
  ];
  const node = el("div", {}, el("h2", {}, "Users"), users, el("h2", {}, "ACLs"), acls);
  return { title: "Access", actions, node, refresh, every_ms: EVERY_MS };
}

/** Returns the tab that lists the ACLs that apply to a topic. */
export function topicAcls(topic) {
  const list = pending("ACLs");
  const refresh = async () => {
    // Like the other tabs, this one fails if the topic does not exist.
    await get("topics", topic);
    if (permissions.session.mode === "open") {
      fill(list, empty("Security is off, so no ACLs apply.",
        "Anyone who can connect has full access to this topic. To turn on authentication and ACLs, give the nodes a cluster token."));
    } else if (!mayOnCluster("describe")) {
      fill(list, empty("You need describe permission on the cluster to view ACLs.", `Your own permissions on this topic: ${permissions.here.join(", ")}.`));
    } else {
      fill(list, topicAclsOf(topic, await get("acls")));
    }
  };
  return { ...topicPage(topic, "ACLs", refresh, list), every_ms: EVERY_MS };
}

function topicAclsOf(topic, { acls, left_out }) {
  const denyFirst = (a, b) => (b.permission === "deny") - (a.permission === "deny") || a.principal.localeCompare(b.principal);
  const rows = acls.filter((acl) => appliesTo(topic, acl)).sort(denyFirst);
  return [
    permissions.session.mode === "permissive" && notice("busy", "ACLs are not enforced yet.", "This node is in permissive mode."),
    left_out > 0 && notice("busy", "This list may be incomplete.", "The cluster has too many ACLs for the console. Run `ouzel acl list` to see them all."),
    rows.length === 0 && left_out === 0 && empty("No ACLs apply to this topic.", "While ACLs are enforced, only superusers can access it."),
    rows.length > 0 && table("Topic ACLs", [
      ...ACL_COLUMNS,
      { name: "Pattern type", of: ({ pattern_type, name }) => (name === "*" ? "wildcard" : pattern_type) },
      { name: "Name", of: ({ name }) => el("code", {}, name) },
      { name: "Host", of: ({ host }) => host },
    ], rows),
    el("p", { class: "quiet" }, "Deny takes precedence over allow, and superusers bypass ACLs.",
      permissions.session.may_grant && [" You can add and delete ACLs on the ", link("#/access", "Access"), " page."]),
  ];
}

function appliesTo(topic, { resource_type, pattern_type, name }) {
  if (resource_type !== "topic") return false;
  return pattern_type === "prefixed" ? topic.startsWith(name) : name === topic || name === "*";
}

function usersOf({ users, left_out }, deleter) {
  if (users.length === 0) return empty("No users have been created yet.", "The built-in admin user's password is derived from the cluster token.");
  const effect = (user) => (user === "admin" ? "The password will revert to the one derived from the cluster token." : "This closes the user's connections, but keeps their ACLs.");
  return [table("Users", [
    { name: "User", kind: "name", of: ({ user }) => user },
    { name: "Mechanisms", of: ({ mechanisms }) => mechanisms.join(", ") },
    { name: "Action", kind: "action", of: ({ user }) => deleter(`user ${user}`, effect(user), ["users", user]) },
  ], users), leftOut(left_out, "user")];
}

function aclsOf({ acls, left_out }, deleter) {
  if (acls.length === 0) return empty("There are no ACLs yet.", "While ACLs are enforced, only superusers have access.");
  const resource = ({ resource_type, pattern_type, name }) =>
    (resource_type === "cluster" ? "the cluster" : `${resource_type} ${pattern_type === "prefixed" ? "prefix " : ""}${name}`);
  const subject = (acl) => `the ACL “${acl.permission} ${acl.principal} ${acl.operation} on ${resource(acl)} from ${acl.host}”`;
  return [table("ACLs", [
    ...ACL_COLUMNS,
    { name: "Resource", kind: "name", of: resource },
    { name: "Host", of: ({ host }) => host },
    { name: "Action", kind: "action", of: (acl) => deleter(subject(acl), "This takes effect immediately.", ["acls"], { acls: [acl] }) },
  ], acls.toSorted((one, other) => one.principal.localeCompare(other.principal))), leftOut(left_out, "acl")];
}

function leftOut(number, noun) {
  return number > 0 && el("p", { class: "quiet" }, `${count(number)} more are not shown. Run ouzel ${noun} list to see them all.`);
}

function input(id, properties = {}) {
  return el("input", { id, required: true, autocomplete: "off", spellcheck: false, ...properties });
}

/** Returns the pattern type and the name. */
function pattern(text) {
  return text.length > 1 && text.endsWith("*") ? ["prefixed", text.slice(0, -1)] : ["literal", text];
}

function principal({ value }) {
  return `User:${value.trim().replace(/^User:/, "")}`;
}

function createUser(changed) {
  userDialog("Create user", null, (user, password) => changed(`Created user ${user}.`, "POST", ["users"], { user, password }));
}

function changePassword(changed) {
  userDialog("Change password", "changing it closes the user's connections and logs them out",
    (user, password) => changed(`Changed the password for ${user}.`, "PATCH", ["users", user], { password }));
}

function userDialog(title, hint, save) {
  const [name, secret] = [input("user-name"), input("user-password", { type: "password", autocomplete: "new-password" })];
  dialog(title, () => save(name.value.trim(), secret.value), [field("Name", name), field("Password", secret, hint)], el("button", { class: "main" }, title));
}

function grantRole(changed) {
  const [user, role] = [input("preset-user"), select(PRESETS, { id: "preset-role" })];
  const [topics, groups] = ["topics", "groups"].map((kind) => input(`preset-${kind}`, { required: false }));
  const patterns = ({ value }) => value.split(/\s+/).filter(Boolean).map(pattern);
  const send = async () => {
    const preset = { role: role.value, principal: principal(user), topics: patterns(topics), groups: patterns(groups) };
    if (role.value === "consumer" && preset.groups.length === 0) throw new Error("Enter at least one group for the consumer.");
    return changed(`Granted the ${role.value} role to ${preset.principal}.`, "POST", ["acls"], { preset });
  };
  dialog("Grant a role", send, [
    field("User", user), field("Role", role), field("Topics", topics, NAMES_HINT), field("Groups", groups, "not needed for producers"),
  ], el("button", { class: "main" }, "Add ACLs"));
}

function addAcl(changed) {
  const [user, named, host] = [input("acl-user"), input("acl-name"), input("acl-host", { value: "*" })];
  const choice = (id, words, more) => select(words.map((word) => [word]), { id, ...more });
  const [permission, operation] = [choice("acl-permission", ["allow", "deny"]), choice("acl-operation", OPERATIONS)];
  const onchange = () => { named.disabled = kind.value === "cluster"; };
  const kind = choice("acl-kind", ["topic", "group", "cluster", "transactional-id"], { onchange });
  const send = () => {
    const [pattern_type, name] = pattern(named.disabled ? "kafka-cluster" : named.value.trim());
    const acl = { principal: principal(user), permission: permission.value, operation: operation.value,
      resource_type: kind.value, pattern_type, name, host: host.value.trim() };
    return changed("Added the ACL.", "POST", ["acls"], { acls: [acl] });
  };
  dialog("Add an ACL", send, el("div", { class: "pair" },
    field("User", user, "use * for all users"), field("Permission", permission, "deny takes precedence over allow"), field("Operation", operation),
    field("Resource", kind), field("Name", named, "use orders-* for a prefix, or * for all"), field("Host", host, "an IP address, or * for any host"),
  ), el("button", { class: "main" }, "Add ACL"));
}
