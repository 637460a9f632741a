//! What browsers load: pages, with what they may do, and the files that these name.

use std::io::Write;
use std::sync::{Arc, OnceLock};

use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, HeaderName, Method, StatusCode, header};

use crate::{Console, gate};

/// The addresses of pages. Each gets the same document, whose script draws the page.
pub(crate) const PAGES: [&str; 14] = [
    "/",
    "/servers",
    "/servers/{server}",
    "/servers/{server}/{part}",
    "/room",
    "/operations",
    "/operations/{operation}",
    "/requests/{request}",
    "/events",
    "/networks",
    "/networks/{network}",
    "/volumes",
    "/images",
    "/project",
];

/// No script but ours runs, no text becomes markup, and nothing is loaded from elsewhere or shown within another's page.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; \
                      frame-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'; trusted-types 'none'";

struct Asset {
    name: &'static str,
    kind: &'static str,
    content: &'static str,
    /// Its tag and its compressed form, from when somebody first asks.
    packed: OnceLock<(String, Bytes)>,
}

const fn file(name: &'static str, kind: &'static str, content: &'static str) -> Asset {
    Asset { name, kind, content, packed: OnceLock::new() }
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

impl Asset {
    fn packed(&self) -> &(String, Bytes) {
        self.packed.get_or_init(|| {
            let digest = ring::digest::digest(&ring::digest::SHA256, self.content.as_bytes());
            let mut packer = GzEncoder::new(Vec::new(), Compression::default());
            let packed = packer.write_all(self.content.as_bytes()).and_then(|()| packer.finish());
            (format!("W/\"{}\"", hex::encode(&digest.as_ref()[..12])), packed.expect("a Vec grows as needed").into())
        })
    }
}

fn names(headers: &HeaderMap, name: HeaderName, word: &str) -> bool {
    headers.get(name).and_then(|value| value.to_str().ok()).is_some_and(|value| value.contains(word))
}

/// A document that may do what `policy` says.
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

/// `GET` of a page, by a browser. Programs get at these addresses what the APIs say.
pub(crate) async fn page(State(console): State<Arc<Console>>, request: Request) -> Response {
    if request.method() == Method::GET && names(request.headers(), header::ACCEPT, "text/html") {
        return document(POLICY, include_str!("../web/app/page.html").to_owned());
    }
    gate::call(&console, request).await
}

/// `GET /console/{asset}`
pub(crate) async fn asset(Path(name): Path<String>, asked: HeaderMap) -> Response {
    let Some(asset) = ASSETS.iter().find(|asset| asset.name == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let (tag, packed) = asset.packed();
    let headers = [
        (header::CONTENT_TYPE, asset.kind),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-cache"),
        (header::VARY, "accept-encoding"),
        (header::ETAG, tag),
    ];
    if names(&asked, header::IF_NONE_MATCH, tag) {
        (StatusCode::NOT_MODIFIED, headers).into_response()
    } else if names(&asked, header::ACCEPT_ENCODING, "gzip") {
        (headers, [(header::CONTENT_ENCODING, "gzip")], packed.clone()).into_response()
    } else {
        (headers, asset.content).into_response()
    }
}

/// `GET /console/authority.crt`
pub(crate) async fn authority(State(console): State<Arc<Console>>) -> Response {
    ([(header::CONTENT_TYPE, "application/x-pem-file")], console.authority.clone()).into_response()
}
