//! The web console, whose pages and scripts are compiled into the binary and use the JSON API. This module lists the
//! files with their content types, and tells browsers to allow nothing from other hosts, nothing inline and no framing.

use std::hash::{DefaultHasher, Hash, Hasher};

use super::gate::{RequiredPermission, Routes};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};

/// The content security policy: scripts, styles and requests of this server alone.
const POLICY: &str =
    "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; object-src 'none'";

/// One file of the console.
#[derive(Debug)]
struct Asset {
    path: &'static str,
    content_type: &'static str,
    text: &'static str,
}

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const SVG: &str = "image/svg+xml";

macro_rules! assets {
    ($($path:literal = $file:literal as $content_type:ident;)*) => {
        static ASSETS: &[Asset] = &[
            $(Asset { path: $path, content_type: $content_type, text: include_str!(concat!("console/", $file)) }),*
        ];
    };
}

assets! {
    "/" = "index.html" as HTML;
    "/console/style.css" = "style.css" as CSS;
    "/console/icon.svg" = "icon.svg" as SVG;
    "/console/main.js" = "main.js" as SCRIPT;
    "/console/api.js" = "api.js" as SCRIPT;
    "/console/dom.js" = "dom.js" as SCRIPT;
    "/console/table.js" = "table.js" as SCRIPT;
    "/console/format.js" = "format.js" as SCRIPT;
    "/console/health.js" = "health.js" as SCRIPT;
    "/console/permissions.js" = "permissions.js" as SCRIPT;
    "/console/operations.js" = "operations.js" as SCRIPT;
    "/console/setting_values.js" = "setting_values.js" as SCRIPT;
    "/console/topic_actions.js" = "topic_actions.js" as SCRIPT;
    "/console/quotas.js" = "quotas.js" as SCRIPT;
    "/console/plot.js" = "plot.js" as SCRIPT;
    "/console/overview.js" = "overview.js" as SCRIPT;
    "/console/cluster.js" = "cluster.js" as SCRIPT;
    "/console/limits.js" = "limits.js" as SCRIPT;
    "/console/backups.js" = "backups.js" as SCRIPT;
    "/console/topics.js" = "topics.js" as SCRIPT;
    "/console/topic.js" = "topic.js" as SCRIPT;
    "/console/traffic.js" = "traffic.js" as SCRIPT;
    "/console/mirrors.js" = "mirrors.js" as SCRIPT;
    "/console/messages.js" = "messages.js" as SCRIPT;
    "/console/scan.js" = "scan.js" as SCRIPT;
    "/console/record.js" = "record.js" as SCRIPT;
    "/console/query.js" = "query.js" as SCRIPT;
    "/console/content.js" = "content.js" as SCRIPT;
    "/console/marks.js" = "marks.js" as SCRIPT;
    "/console/json.js" = "json.js" as SCRIPT;
    "/console/export.js" = "export.js" as SCRIPT;
    "/console/produce.js" = "produce.js" as SCRIPT;
    "/console/forms.js" = "forms.js" as SCRIPT;
    "/console/settings.js" = "settings.js" as SCRIPT;
    "/console/reset.js" = "reset.js" as SCRIPT;
    "/console/dead_letters.js" = "dead_letters.js" as SCRIPT;
    "/console/schemas.js" = "schemas.js" as SCRIPT;
    "/console/subject.js" = "subject.js" as SCRIPT;
    "/console/diff.js" = "diff.js" as SCRIPT;
    "/console/groups.js" = "groups.js" as SCRIPT;
    "/console/queues.js" = "queues.js" as SCRIPT;
    "/console/transactions.js" = "transactions.js" as SCRIPT;
    "/console/session.js" = "session.js" as SCRIPT;
    "/console/access.js" = "access.js" as SCRIPT;
    "/console/shards.js" = "shards.js" as SCRIPT;
    "/console/configuration.js" = "configuration.js" as SCRIPT;
}

/// Adds each file at its path. The files need no authentication, because they have its form.
pub(super) fn pages(routes: Routes) -> Routes {
    ASSETS.iter().fold(routes, |routes, asset| {
        let tag = tag(asset);
        let handler = async move |headers: HeaderMap| serve(asset, &tag, &headers);
        routes.add(Method::GET, asset.path, RequiredPermission::Nothing, handler)
    })
}

/// Serves a file, or 304 if the browser has this version. Browsers ask each time, so that no old script runs in a new
/// page after an upgrade.
fn serve(asset: &Asset, tag: &str, request_headers: &HeaderMap) -> Response {
    let headers = [
        (header::CONTENT_TYPE, asset.content_type),
        (header::ETAG, tag),
        (header::CACHE_CONTROL, "no-cache"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    if request_headers.get(header::IF_NONE_MATCH).is_some_and(|has| has == tag) {
        return (StatusCode::NOT_MODIFIED, headers).into_response();
    }
    (headers, asset.text).into_response()
}

/// Returns the `ETag` of a file: a hash of its content.
fn tag(asset: &Asset) -> String {
    let mut hasher = DefaultHasher::new();
    asset.text.hash(&mut hasher);
    format!("\"{:016x}\"", hasher.finish())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    #[test]
    fn every_file_of_the_directory_is_served_and_names_no_other_host() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/console");
        let there: BTreeSet<String> = std::fs::read_dir(directory)
            .expect("the files of the console")
            .map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned())
            .collect();
        let served: BTreeSet<String> = ASSETS
            .iter()
            .map(|asset| if asset.path == "/" { "index.html" } else { asset.path.trim_start_matches("/console/") })
            .map(str::to_owned)
            .collect();
        assert_eq!(there, served);
        for asset in ASSETS {
            // SVG's namespace is only a name: no browser requests it.
            let text = asset.text.replace("http://www.w3.org/2000/svg", "");
            for word in [
                "http://",
                "https://",
                "innerHTML",
                "outerHTML",
                "insertAdjacentHTML",
                "eval(",
                "style=",
                "document.write",
            ] {
                assert!(!text.contains(word), "{} has {word}", asset.path);
            }
        }
    }
}
