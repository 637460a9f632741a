//! Cookies and HTML, for the few routes that browsers use.

use http::HeaderMap;
use http::header::COOKIE;

/// The names and values of a request's cookies.
pub fn list_cookies(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    // Split as bytes: another application's cookie on the same line may not be ASCII.
    let pairs = headers.get_all(COOKIE).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs.filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='))
}

/// Escapes `text` for an element, or for an attribute in double quotes.
pub fn escape_html(text: &str) -> String {
    escape_element(text).replace('"', "&quot;")
}

/// Escapes `text` for an element only.
pub(crate) fn escape_element(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
