//! Static content: pages with their security policies, and the files that they reference.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::{Arc, LazyLock, OnceLock};

use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, HeaderName, Method, StatusCode, header};

use crate::{Console, gate};

/// The first segments of the pages' paths, as in `web/app/lib/sections.ts`. None may be the prefix of an API.
const SECTIONS: [&str; 40] = [
    "account",
    "audit",
    "backups",
    "capacity",
    "cli-login",
    "control",
    "deleted",
    "disks",
    "events",
    "failover",
    "flavors",
    "floating-ips",
    "history",
    "images",
    "load-balancers",
    "logins",
    "manual",
    "networks",
    "nodes",
    "operations",
    "pools",
    "project",
    "projects",
    "requests",
    "roles",
    "room", // compatibility: the released URL of the capacity page.
    "routers",
    "search",
    "secrets",
    "security-groups",
    "servers",
    "setup",
    "snapshots",
    "support",
    "throttling",
    "topology",
    "upgrade",
    "usage",
    "users",
    "volumes",
];

/// The routes of all pages. Each serves the same document, whose script renders the page.
pub(crate) fn page_routes() -> impl Iterator<Item = String> {
    let routes_of = |section: &str| ["", "/{id}", "/{id}/{part}"].map(|rest| format!("/{section}{rest}"));
    SECTIONS.into_iter().flat_map(routes_of).chain(["/".to_owned()])
}

/// The CSP: only our scripts run, no string becomes markup, nothing is loaded from other origins, and the page cannot
/// be framed.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; \
                      frame-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'; trusted-types 'none'";

struct Asset {
    name: &'static str,
    kind: &'static str,
    content: &'static str,
    /// Its ETag and gzipped content, computed on first request.
    compressed: OnceLock<(String, Bytes)>,
}

const fn file(name: &'static str, kind: &'static str, content: &'static str) -> Asset {
    Asset { name, kind, content, compressed: OnceLock::new() }
}

const SCRIPT: &str = "text/javascript; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";

static ASSETS: [Asset; 7] = [
    file("app.js", SCRIPT, include_str!("../assets/app.js")),
    file("app.css", STYLE, include_str!("../assets/app.css")),
    file("icon.svg", "image/svg+xml", include_str!("../web/icon.svg")),
    file("screen.js", SCRIPT, include_str!("../assets/screen.js")),
    file("serial.js", SCRIPT, include_str!("../assets/serial.js")),
    file("serial.css", STYLE, include_str!("../assets/serial.css")),
    file("page.css", STYLE, include_str!("../web/guest/page.css")),
];

/// The modules that `app.js` imports, by file name. A name contains the digest of its content.
static CHUNK_SOURCES: LazyLock<BTreeMap<String, String>> =
    LazyLock::new(|| serde_json::from_str(include_str!("../assets/chunks.json")).expect("build.mjs writes it"));
static CHUNKS: LazyLock<Vec<Asset>> =
    LazyLock::new(|| CHUNK_SOURCES.iter().map(|(name, source)| file(name, SCRIPT, source)).collect());

impl Asset {
    fn compressed(&self) -> &(String, Bytes) {
        self.compressed.get_or_init(|| {
            let digest = ring::digest::digest(&ring::digest::SHA256, self.content.as_bytes());
            let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
            let compressed = encoder.write_all(self.content.as_bytes()).and_then(|()| encoder.finish());
            (
                format!("W/\"{}\"", hex::encode(&digest.as_ref()[..12])),
                compressed.expect("a Vec grows as needed").into(),
            )
        })
    }
}

fn header_contains(headers: &HeaderMap, name: HeaderName, word: &str) -> bool {
    headers.get(name).and_then(|value| value.to_str().ok()).is_some_and(|value| value.contains(word))
}

/// An HTML response with the content security policy `policy`.
pub(crate) fn document(policy: &'static str, html: String) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, policy),
        (header::CACHE_CONTROL, "no-store"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (headers, html).into_response()
}

/// `GET` of a page by a browser. Other clients are forwarded to the APIs at these paths.
pub(crate) async fn page(State(console): State<Arc<Console>>, request: Request) -> Response {
    if request.method() == Method::GET && header_contains(request.headers(), header::ACCEPT, "text/html") {
        return document(POLICY, include_str!("../web/app/page.html").to_owned());
    }
    gate::call(&console, request).await
}

/// `GET /console/{asset}`
pub(crate) async fn asset(Path(name): Path<String>, request_headers: HeaderMap) -> Response {
    let files = ASSETS.iter().map(|asset| (asset, "no-cache"));
    let chunks = CHUNKS.iter().map(|asset| (asset, "max-age=31536000, immutable"));
    let Some((asset, caching)) = files.chain(chunks).find(|(asset, _)| asset.name == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let (tag, compressed) = asset.compressed();
    let headers = [
        (header::CONTENT_TYPE, asset.kind),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, caching),
        (header::VARY, "accept-encoding"),
        (header::ETAG, tag),
    ];
    if header_contains(&request_headers, header::IF_NONE_MATCH, tag) {
        (StatusCode::NOT_MODIFIED, headers).into_response()
    } else if header_contains(&request_headers, header::ACCEPT_ENCODING, "gzip") {
        (headers, [(header::CONTENT_ENCODING, "gzip")], compressed.clone()).into_response()
    } else {
        (headers, asset.content).into_response()
    }
}

/// `GET /console/authority.crt`
pub(crate) async fn authority(State(console): State<Arc<Console>>) -> Response {
    match std::fs::read(&console.authority) {
        Ok(pem) => ([(header::CONTENT_TYPE, "application/x-pem-file")], pem).into_response(),
        Err(error) => {
            (StatusCode::SERVICE_UNAVAILABLE, format!("The CA certificate cannot be read: {error}\n")).into_response()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_imported_chunk_is_served() {
        let scripts = ASSETS.iter().filter(|asset| asset.name == "app.js").chain(CHUNKS.iter());
        let imports = scripts.flat_map(|script| script.content.split("\"./").skip(1));
        let mut imported: Vec<&str> = imports.filter_map(|rest| rest.split('"').next()).collect();
        imported.sort_unstable();
        imported.dedup();
        assert_eq!(imported, CHUNKS.iter().map(|chunk| chunk.name).collect::<Vec<_>>());
    }
}
