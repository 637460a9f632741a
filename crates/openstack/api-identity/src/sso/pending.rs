//! The cookie that carries a browser login from its start to the provider's callback.
//!
//! Its whole value is the secret of the [`CodeFlow`], so a changed cookie matches neither the state nor the code. It needs no
//! signature: a browser can only forge a login of its own, and the target is checked again at the end.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::HeaderMap;
use identity_backends::oidc::CodeFlow;
use serde::{Deserialize, Serialize};

use super::failure::SsoError;

/// `__Host-` stops other subdomains from planting a login. The state follows, so that each tab has its own cookie.
const COOKIE_PREFIX: &str = "__Host-sso-";
/// The time that a person has at the provider.
const LOGIN_SECONDS: u32 = 30 * 60;
/// The most unfinished logins of one browser. Their cookies must fit into the header limits of proxies.
const PENDING_MAX: usize = 4;
const PATH_BYTES_MAX: usize = 1024;

/// The recipient of the token.
#[derive(Serialize, Deserialize)]
pub(super) enum Target {
    /// The dashboard with this URL.
    Dashboard(String),
    /// The console, which then shows this path.
    Console(String),
}

impl Target {
    /// Refuses any target but the console and the URLs in `trusted_dashboards`.
    pub(super) fn check(&self, trusted_dashboards: &str) -> Result<(), SsoError> {
        match self {
            Target::Dashboard(url) if trusted_dashboards.split_terminator(',').any(|trusted| trusted == url) => Ok(()),
            Target::Dashboard(url) => Err(SsoError::UntrustedDashboard(url.clone())),
            Target::Console(path) if is_local_path(path) => Ok(()),
            Target::Console(path) => Err(SsoError::ConsolePath(path.clone())),
        }
    }
}

fn is_local_path(path: &str) -> bool {
    // Browsers read both `//` and `/\` as the start of a host name.
    let is_local = path.strip_prefix('/').is_some_and(|rest| !rest.starts_with(['/', '\\']));
    is_local && path.len() <= PATH_BYTES_MAX && path.bytes().all(|byte| byte.is_ascii_graphic())
}

/// The content of the cookie.
#[derive(Serialize, Deserialize)]
pub struct PendingLogin {
    pub(super) random: [u8; 32],
    pub(super) provider: String,
    pub(super) protocol: String,
    pub(super) target: Target,
}

impl PendingLogin {
    /// The cookie's value.
    pub fn encode(&self) -> String {
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).expect("it consists of texts and numbers"))
    }

    /// Reads a cookie's value.
    pub fn decode(secret: &str) -> Option<PendingLogin> {
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(secret).ok()?).ok()
    }
}

fn list_secrets(headers: &HeaderMap) -> Vec<&str> {
    api::browser::list_cookies(headers)
        .filter(|(name, _)| name.starts_with(COOKIE_PREFIX))
        .map(|(_, value)| value)
        .collect()
}

/// The secret of the browser's login with this state.
pub fn find_secret<'a>(headers: &'a HeaderMap, state: &str) -> Option<&'a str> {
    list_secrets(headers).into_iter().find(|secret| CodeFlow::derive_state(secret) == state)
}

/// The `Set-Cookie` values that add a login, and drop the excess. Browsers send their oldest cookie first.
pub fn store_cookie(headers: &HeaderMap, secret: &str) -> Vec<String> {
    let excess = list_secrets(headers).into_iter().rev().skip(PENDING_MAX - 1).take(PENDING_MAX);
    excess.map(clear_cookie).chain([format_cookie(secret, secret, LOGIN_SECONDS)]).collect()
}

/// The `Set-Cookie` value that ends a login.
pub(super) fn clear_cookie(secret: &str) -> String {
    format_cookie(secret, "", 0)
}

fn format_cookie(secret: &str, value: &str, seconds: u32) -> String {
    let state = CodeFlow::derive_state(secret);
    // Lax, because the callback is a navigation from the provider's site.
    format!("{COOKIE_PREFIX}{state:.12}={value}; Path=/; Secure; HttpOnly; SameSite=Lax; Max-Age={seconds}")
}
