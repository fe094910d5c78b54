// The quotas of users and client ids, and a dialog to add, change or delete one.

import { EVERY_MS, change, get } from "./api.js";
import { action, el, empty, field, fill, notice, pending } from "./dom.js";
import { byteRate, count, exactBytes, parseBytes } from "./format.js";
import { dialog } from "./forms.js";
import { mayOnCluster } from "./permissions.js";
import { table } from "./table.js";

export function quotas() {
  const list = pending("the quotas");
  const said = el("div", { role: "status" });
  let known = { quotas: [] };
  const refresh = async () => {
    known = await get("quotas");
    fill(list, listOf(known, mayOnCluster("alter-configs") && edit));
  };

  const quotaOf = (clients) => known.quotas.find((quota) => JSON.stringify(clientsOf(quota)) === JSON.stringify(clients));
  const edit = (listed) => editQuota(listed && quotaOf(clientsOf(listed)), async (clients, rates) => {
    if (!listed && quotaOf(clients)) throw new Error("These clients have a quota already. Change it in the list.");
    const { entity } = await change("POST", ["quotas"], { ...clients, ...rates });
    fill(said, notice("good", `The quota of ${entity} was ${rates ? "saved" : "deleted"}.`));
    await refresh();
  });

  const bar = el("div", { class: "heading" }, el("p", { class: "quiet" }, "A quota limits bytes per second at each node. The most specific one applies."),
    mayOnCluster("alter-configs") && el("button", { class: "main", id: "add-quota", onclick: () => edit(null) }, "Add a quota"));
  return { title: "Quotas", node: el("div", {}, bar, said, list), refresh, every_ms: EVERY_MS };
}

function listOf({ quotas: all, left_out }, edit) {
  if (all.length === 0) return empty("There are no quotas.", "No client is limited.");

  const limit = (name, key) => ({ name, kind: "number", by: (quota) => quota[key], of: (quota) => (quota[key] === null ? "not set" : byteRate(quota[key])) });
  return [table("Quotas", [
    { name: "Clients", of: ({ entity }) => entity },
    limit("Produce", "producer_byte_rate"),
    limit("Consume", "consumer_byte_rate"),
    edit && { name: "Action", kind: "action", of: (quota) => action("Change", `Change the quota of ${quota.entity}`, () => edit(quota)) },
  ], all), left_out > 0 && el("p", { class: "quiet" }, `${count(left_out)} more are not shown; ouzel quota list shows all.`)];
}

function clientsOf({ user, each_user, client_id, each_client_id }) {
  return { user, each_user, client_id, each_client_id };
}

/** Opens the dialog of a quota, or of a new one. Calls `save` with the clients, and with the rates or null to delete them. */
function editQuota(quota, save) {
  const input = (name, rate) => el("input", { id: `quota-${name}`, autocomplete: "off", spellcheck: false, value: rate ? exactBytes(rate) : "" });
  const user = input("user");
  const client = input("client");
  const produce = input("produce", quota?.producer_byte_rate);
  const consume = input("consume", quota?.consumer_byte_rate);
  const remove = quota && el("button", { id: "quota-delete" }, "Delete quota");

  const part = (key, text) => ({ [key]: ["", "*"].includes(text) ? null : text, [`each_${key}`]: text === "*" });
  const rateOf = ({ value }) => (value.trim() === "" ? null : parseBytes(value.trim()));
  const send = (button) => {
    const clients = clientsOf(quota ?? { ...part("user", user.value.trim().replace(/^User:/, "")), ...part("client_id", client.value.trim()) });
    if (quota && button === remove) return save(clients, null);
    if (!rateOf(produce) && !rateOf(consume)) throw new Error("A quota needs at least one rate.");
    return save(clients, { producer_byte_rate: rateOf(produce), consumer_byte_rate: rateOf(consume) });
  };

  dialog(quota ? `Quota of ${quota.entity}` : "Add a quota", send, [
    !quota && [field("User", user, "* is each user without a quota of its own"), field("Client id", client, "* is each client id; name a user, a client id, or both")],
    field("Produce, per second", produce, "such as 10MiB; may be empty"),
    field("Consume, per second", consume, "such as 50MiB; may be empty"),
  ], el("button", { class: "main" }, "Save"), remove);
}
