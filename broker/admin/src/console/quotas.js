// The quotas of users and client ids, and a dialog to add, change or delete one.

import { EVERY_MS, change, get } from "./api.js";
import { action, el, empty, field, fill, notice, pending } from "./dom.js";
import { byteRate, count, exactBytes, parseBytes } from "./format.js";
import { announce, dialog, pageButton } from "./forms.js";
import { mayOnCluster } from "./permissions.js";
import { table } from "./table.js";

export function quotas() {
  const list = pending("quotas");
  let known = { quotas: [] };
  const refresh = async () => {
    known = await get("quotas");
    fill(list, listOf(known, mayOnCluster("alter-configs") && edit));
  };

  const quotaOf = (clients) => known.quotas.find((quota) => JSON.stringify(clientsOf(quota)) === JSON.stringify(clients));
  const edit = (listed) => editQuota(listed && quotaOf(clientsOf(listed)), async (clients, rates) => {
    if (!listed && quotaOf(clients)) throw new Error("A quota for these clients already exists. Change that one instead.");
    const { entity } = await change("POST", ["quotas"], { ...clients, ...rates });
    announce(notice("good", `${rates ? "Saved" : "Deleted"} the quota for ${entity}.`));
    await refresh();
  });

  const about = el("p", { class: "quiet" }, "Quotas limit throughput per node. If several match a client, the most specific one applies.");
  const actions = [mayOnCluster("alter-configs") && pageButton("add-quota", "Add a quota", () => edit(null), "main")];
  return { title: "Quotas", actions, node: el("div", {}, about, list), refresh, every_ms: EVERY_MS };
}

function listOf({ quotas: all, left_out }, edit) {
  if (all.length === 0) return empty("There are no quotas.", "Clients can produce and consume at any rate.");

  const limit = (name, key) => ({ name, kind: "number", by: (quota) => quota[key], of: (quota) => (quota[key] === null ? "not set" : byteRate(quota[key])) });
  return [table("Quotas", [
    { name: "Clients", of: ({ entity }) => entity },
    limit("Produce", "producer_byte_rate"),
    limit("Consume", "consumer_byte_rate"),
    edit && { name: "Action", kind: "action", of: (quota) => action("Change", `Change the quota for ${quota.entity}`, () => edit(quota)) },
  ], all), left_out > 0 && el("p", { class: "quiet" }, `${count(left_out)} more are not shown. Run ouzel quota list to see them all.`)];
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
    if (!rateOf(produce) && !rateOf(consume)) throw new Error("Enter a produce rate, a consume rate or both.");
    return save(clients, { producer_byte_rate: rateOf(produce), consumer_byte_rate: rateOf(consume) });
  };

  dialog(quota ? `Quota for ${quota.entity}` : "Add a quota", send, [
    !quota && [field("User", user, "use * to set the default for all users"), field("Client ID", client, "use * for the default; enter a user, a client ID or both")],
    field("Produce rate (per second)", produce, "optional, for example 10MiB"),
    field("Consume rate (per second)", consume, "optional, for example 50MiB"),
  ], el("button", { class: "main" }, "Save"), remove);
}
