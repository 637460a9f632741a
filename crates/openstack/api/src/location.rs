//! The header `Location`, whose URL may contain a user's text.

use std::fmt::Write as _;

use http::HeaderValue;

/// Percent-encodes the bytes of `url` that a header or a URL cannot contain: spaces, controls and all beyond ASCII.
pub fn encode(url: &str) -> HeaderValue {
    HeaderValue::try_from(percent_encode(url, |byte| byte.is_ascii_graphic())).expect("the text is visible ASCII")
}

/// Percent-encodes a user's text for one segment of a path. Colons remain, as in `OS::Compute::Libvirt`.
pub fn encode_segment(text: &str) -> String {
    percent_encode(text, |byte| byte.is_ascii_alphanumeric() || b"-._~:".contains(&byte))
}

fn percent_encode(text: &str, is_plain: impl Fn(u8) -> bool) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if is_plain(byte) {
            encoded.push(char::from(byte));
        } else {
            write!(encoded, "%{byte:02X}").expect("a string accepts any text");
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_bytes_outside_visible_ascii_are_encoded() {
        assert_eq!(
            super::encode("https://cloud/a%20b/größe 1\n?c=d"),
            "https://cloud/a%20b/gr%C3%B6%C3%9Fe%201%0A?c=d"
        );
    }
}
