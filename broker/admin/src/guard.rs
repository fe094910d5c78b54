//! Protection against pages of other sites. Without a token, a client that reaches the port may read and change
//! everything. With one, a browser sends its cookie for the pages of all ports of the host. These checks stop a page of
//! another site that runs in such a browser. `routes.rs` selects the checks for each route:
//!
//! - `/metrics`, `/health`, `/ready` and `/api/v1`: `Origin`, if present, names this server, and the browser does not
//!   say that the request is from a page of another site.
//! - `/api/v1`: `Host` is an IP address, `localhost`, or a name in the setting `admin`, `admin.hosts`, `advertise` or
//!   `tls.names`. If another site points its own name at this server (DNS rebinding), its pages send that name. The
//!   other routes accept any name.
//! - Changes: the request has a header that no form can send, and a content type that no form has. Before a browser
//!   sends such a request from a page of another site, it asks the server for permission. This server never gives it.
//!
//! The `http` listener checks `Origin` in the same way. Applications reach it under names that the node doesn't know,
//! such as that of a container, so it accepts every `Host` that another site cannot own.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use ouzel_admin_api::client::{CLUSTER_HEADER, NODE_HEADER};
use ouzel_broker_core::ListenerProtocol;

use super::Admin;
use super::responses::HttpError;

/// The header that each change must have, besides its content type.
const CONSOLE: HeaderName = HeaderName::from_static("x-ouzel-console");

/// The header in which browsers say whether a request is from a page of the same site. Other clients do not send it.
pub(super) const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Top-level domains under which nobody can register a public name.
const PRIVATE_DOMAINS: [&str; 4] = ["svc", "local", "localhost", "internal"];

/// Logs a warning if other machines can reach the admin server.
pub(super) fn warn_of_others(listens: SocketAddr) {
    if is_reached_by_others(listens) {
        tracing::warn!(
            admin = %listens,
            "the admin port is not on the loopback interface and has no authentication: anyone who can reach it can \
             read every record and delete every topic; set `admin` to 127.0.0.1 and use a tunnel, `ssh -L \
             {port}:127.0.0.1:{port} HOST`, or give the broker a cluster token",
            port = listens.port(),
        );
    }
}

fn is_reached_by_others(listens: SocketAddr) -> bool {
    !listens.ip().to_canonical().is_loopback()
}

/// Refuses requests from pages of other sites, as far as the browser's headers show them.
pub(super) async fn no_other_site(request: Request, next: Next) -> Result<Response, HttpError> {
    check_site(request.headers())?;
    Ok(next.run(request).await)
}

/// Refuses requests from pages of other sites, DNS rebinding included, and changes without their two headers.
pub(super) async fn own_pages(
    State(admin): State<Arc<Admin>>,
    request: Request,
    next: Next,
) -> Result<Response, HttpError> {
    let configured = admin.settings.iter().find(|setting| setting.key == "admin").map(|setting| name(&setting.value));
    let listeners = admin.broker.addresses().listeners.iter().map(|listener| &listener.endpoint);
    let advertised = listeners.filter(|endpoint| endpoint.protocol == ListenerProtocol::Admin);
    let advertised = advertised.filter_map(|endpoint| endpoint.host.as_deref());
    let listed = admin.host_names.iter().map(String::as_str);
    let names: Vec<&str> = configured.into_iter().chain(advertised).chain(listed).collect();
    check(request.method(), request.headers(), &names)?;
    Ok(next.run(request).await)
}

/// Rejects a request whose headers name another cluster or node. The same address, such as 127.0.0.1:9191, leads to
/// different nodes from different hosts, so only the node that receives the request can check this.
pub(super) async fn intended_recipient(
    State(admin): State<Arc<Admin>>,
    request: Request,
    next: Next,
) -> Result<Response, HttpError> {
    if request.headers().get(NODE_HEADER).is_some_and(|node| *node != admin.node.to_string()) {
        let why = "this is not the node in the X-Ouzel-Node header";
        return Err(HttpError::of(StatusCode::MISDIRECTED_REQUEST, "the request is for another node", why));
    }

    let Some(expected) = request.headers().get(CLUSTER_HEADER).cloned() else { return Ok(next.run(request).await) };

    let own_id = admin.calls().view().await.map(|view| view.image.cluster_id());
    // A node that is starting or stuck cannot tell its id. It may still report on itself, but must not make changes.
    if own_id.is_err() && request.method().is_safe() {
        return Ok(next.run(request).await);
    }
    if own_id?.is_none_or(|id| expected != id.to_string()) {
        let why = "this node is not a member of the cluster in the X-Ouzel-Cluster header";
        return Err(HttpError::of(StatusCode::MISDIRECTED_REQUEST, "the request is for another cluster", why));
    }
    Ok(next.run(request).await)
}

/// Returns the names of this node that the settings give to the `http` listener.
pub(super) fn names_for_applications(admin: &Admin) -> Vec<String> {
    let configured = admin.settings.iter().find(|setting| setting.key == "http").map(|setting| name(&setting.value));
    let advertised = admin.broker.addresses().listeners.iter().filter_map(|listener| listener.endpoint.host.as_deref());
    configured.into_iter().chain(advertised).map(str::to_owned).chain(admin.host_names.iter().cloned()).collect()
}

/// Rejects requests to the `http` listener from pages of other sites. DNS rebinding cannot work over TLS, because the
/// browser would not accept our certificate for the other site's name.
pub(super) fn check_application(headers: &HeaderMap, has_tls: bool, names: &[String]) -> Result<(), HttpError> {
    let host = text(headers, &header::HOST).unwrap_or_default();
    let name = name(host);
    if !(has_tls || is_address(name) || is_private(name) || names.iter().any(|known| is_same_name(known, name))) {
        return Err(unknown_host(host));
    }
    check_site(headers)
}

fn check_site(headers: &HeaderMap) -> Result<(), HttpError> {
    let host = text(headers, &header::HOST).unwrap_or_default();
    let origin = headers.get(header::ORIGIN).map(|_| text(headers, &header::ORIGIN).unwrap_or_default());
    let is_own = |origin: &str| origin.split_once("://").is_some_and(|(_, origin)| origin.eq_ignore_ascii_case(host));
    if let Some(origin) = origin.filter(|origin| !is_own(origin)) {
        return Err(forbidden(format!("requests from {origin} are not allowed"), "the origin is not this broker"));
    }
    if text(headers, &FETCH_SITE) == Some("cross-site") {
        let why = "the origin is not this broker; enter the address directly instead of following a link";
        return Err(forbidden("cross-site requests are not allowed", why));
    }
    Ok(())
}

fn check(method: &Method, headers: &HeaderMap, names: &[&str]) -> Result<(), HttpError> {
    let host = text(headers, &header::HOST).unwrap_or_default();
    let is_host = |known: &&str| is_same_name(known, name(host));
    if !(is_address(name(host)) || names.iter().chain(&["localhost"]).any(is_host)) {
        return Err(unknown_host(host));
    }
    check_site(headers)?;
    if method.is_safe() {
        return Ok(());
    }
    let is_json = text(headers, &header::CONTENT_TYPE)
        .is_some_and(|content| content.split(';').next().unwrap_or_default().trim() == "application/json");
    if text(headers, &CONSOLE) != Some("1") || !is_json {
        let why = "send `X-Ouzel-Console: 1` and `Content-Type: application/json`, which protect against cross-site \
             request forgery";
        return Err(forbidden("requests that make changes require two headers", why));
    }
    Ok(())
}

fn unknown_host(host: &str) -> HttpError {
    let why = "if this host name is yours, add it to the `admin.hosts` setting; otherwise use an IP address or \
         localhost (this check prevents DNS rebinding attacks)";
    forbidden(format!("the API is not available under the host name {host}"), why)
}

fn forbidden(what: impl Into<String>, why: impl Into<String>) -> HttpError {
    HttpError::of(StatusCode::FORBIDDEN, what, why)
}

/// Returns a header as text if it is present exactly once.
fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    let mut values = headers.get_all(name).iter();
    let first = values.next()?.to_str().ok()?;
    values.next().is_none().then_some(first)
}

/// Returns a host without its port.
fn name(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port))
            if port.bytes().all(|byte| byte.is_ascii_digit()) && (!name.contains(':') || name.ends_with(']')) =>
        {
            name
        }
        _ => host,
    }
}

fn is_same_name(one: &str, other: &str) -> bool {
    one.trim_end_matches('.').eq_ignore_ascii_case(other.trim_end_matches('.'))
}

/// Returns whether a name only exists inside a network, because it has a single label or a private domain.
fn is_private(name: &str) -> bool {
    let domain = name.trim_end_matches('.').rsplit('.').next().unwrap_or_default();
    !name.contains('.') || PRIVATE_DOMAINS.iter().any(|private| private.eq_ignore_ascii_case(domain))
}

fn is_address(name: &str) -> bool {
    let in_brackets = name.strip_prefix('[').and_then(|name| name.strip_suffix(']'));
    match in_brackets {
        Some(name) => name.parse::<Ipv6Addr>().is_ok(),
        None => name.parse::<IpAddr>().is_ok_and(|address| address.is_ipv4()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_allowed(method: &Method, headers: &[(&'static str, &str)]) -> bool {
        let headers =
            headers.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().expect("a legal header")));
        check(method, &headers.collect(), &["broker-1.internal"]).is_ok()
    }

    #[test]
    fn names_of_other_sites_are_refused() {
        for host in
            ["127.0.0.1:9191", "10.1.2.3", "localhost:9191", "LOCALHOST", "[::1]:9191", "[::1]", "Broker-1.internal:80"]
        {
            assert!(is_allowed(&Method::GET, &[("host", host)]), "{host}");
        }
        for host in
            ["evil.example:9191", "127.0.0.1.evil.example", "localhost.evil.example", "", ":9191", "::1", "[::1", "1"]
        {
            assert!(!is_allowed(&Method::GET, &[("host", host)]), "{host}");
        }
        assert!(!is_allowed(&Method::GET, &[]));
    }

    #[test]
    fn applications_may_use_any_host_name_that_another_site_cannot_own() {
        let is_allowed = |host: &str, has_tls| {
            let headers = HeaderMap::from_iter([(header::HOST, host.parse().expect("a legal header"))]);
            check_application(&headers, has_tls, &["registry.example".to_owned()]).is_ok()
        };
        for host in [
            "10.1.2.3:8081",
            "[::1]:8081",
            "localhost",
            "schema-registry:8081",
            "ouzel.kafka.svc:8081",
            "ouzel.kafka.svc.cluster.local.:8081",
            "app.localhost",
            "host.docker.INTERNAL",
            "Registry.example.:80",
        ] {
            assert!(is_allowed(host, false), "{host}");
        }
        for host in ["evil.example:8081", "ouzel.svc.evil.example", "evil.notlocal", "127.0.0.1.evil.example", "ai."] {
            assert!(!is_allowed(host, false) && is_allowed(host, true), "{host}");
        }
    }

    #[test]
    fn tls_does_not_admit_pages_of_other_sites_to_the_listener_for_applications() {
        let headers = [(header::HOST, "localhost"), (header::ORIGIN, "https://evil.example")];
        let headers = HeaderMap::from_iter(headers.map(|(name, value)| (name, value.parse().expect("a legal header"))));
        assert!(check_application(&headers, true, &[]).is_err());
    }

    #[test]
    fn pages_of_other_sites_are_refused_under_any_name() {
        let is_allowed = |headers: &[(&'static str, &str)]| {
            let headers = headers
                .iter()
                .map(|(name, value)| (HeaderName::from_static(name), value.parse().expect("a legal header")));
            check_site(&headers.collect()).is_ok()
        };
        let named = ("host", "ouzel.internal:9191");
        for page in [
            None,
            Some(("origin", "http://ouzel.internal:9191")),
            Some(("sec-fetch-site", "none")),
            Some(("sec-fetch-site", "same-origin")),
        ] {
            assert!(is_allowed(&[Some(named), page].into_iter().flatten().collect::<Vec<_>>()), "{page:?}");
        }
        for page in [("origin", "http://evil.example"), ("origin", "null"), ("sec-fetch-site", "cross-site")] {
            assert!(!is_allowed(&[named, page]), "{page:?}");
        }
        assert!(!is_allowed(&[named, ("origin", "http://evil.example"), ("origin", "http://ouzel.internal:9191")]));
        assert!(is_allowed(&[]), "a probe need not say whom it asks");
    }

    #[test]
    fn other_machines_reach_every_address_except_loopback() {
        for (address, expected) in [
            ("127.0.0.1:9191", false),
            ("127.8.8.8:1", false),
            ("[::1]:9191", false),
            ("[::ffff:127.0.0.1]:9191", false),
            ("0.0.0.0:9191", true),
            ("[::]:9191", true),
            ("10.1.2.3:9191", true),
        ] {
            assert_eq!(is_reached_by_others(address.parse().expect("an address")), expected, "{address}");
        }
    }

    #[test]
    fn a_change_needs_headers_that_no_page_of_another_site_can_send() {
        let good = [("host", "127.0.0.1:9191"), ("x-ouzel-console", "1"), ("content-type", "application/json")];
        assert!(is_allowed(&Method::POST, &good));
        for method in [Method::POST, Method::DELETE, Method::PUT] {
            for left_out in 0..good.len() {
                let headers: Vec<_> =
                    (0..).zip(good).filter(|(i, _)| *i != left_out).map(|(_, header)| header).collect();
                assert!(!is_allowed(&method, &headers), "{method} without {}", good[left_out].0);
            }
            let with_origin = |origin| is_allowed(&method, &[good[0], good[1], good[2], ("origin", origin)]);
            assert!(with_origin("http://127.0.0.1:9191"));
            for origin in ["http://127.0.0.1:80", "http://evil.example", "null", "127.0.0.1:9191", "https://"] {
                assert!(!with_origin(origin), "{method} from {origin}");
            }
        }
        let plain = [good[0], good[1], ("content-type", "text/plain")];
        assert!(!is_allowed(&Method::POST, &plain));
    }
}
