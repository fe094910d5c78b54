//! Finds out whether a Service still exists, without access to the Kubernetes API.

/// A name that resolves whenever the cluster's DNS works.
const API_SERVICE: &str = "kubernetes.default.svc";

/// Returns whether a Service is missing. The resolver's errors don't distinguish a missing name from a DNS outage, so
/// the lookup must fail both before and after one that succeeds.
pub(super) async fn is_missing(service: &str) -> bool {
    !resolves(service).await && resolves(API_SERVICE).await && !resolves(service).await
}

async fn resolves(host: &str) -> bool {
    tokio::net::lookup_host((host, 0)).await.is_ok()
}
