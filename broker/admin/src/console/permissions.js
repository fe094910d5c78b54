// The user's permissions, so that pages offer only the actions that the broker allows. `main.js` sets them.

export const permissions = {
  /** The user and its operations on the cluster; null if it must log in. Until the broker responds, all pages are offered. */
  session: { mode: "open", user: null, cluster: ["describe", "describe-configs"] },
  /** The operations on the topic or the group of the page. */
  here: [],
};

export function mayOnCluster(operation) {
  return permissions.session?.cluster.includes(operation) ?? false;
}

export function mayHere(operation) {
  return permissions.here.includes(operation);
}
