//! The header `Location`, whose URL may contain a user's text.

use std::fmt::Write as _;

use http::HeaderValue;

/// Percent-encodes the bytes of `url` that a header or a URL cannot contain: spaces, controls and all beyond ASCII.
pub fn encode(url: &str) -> HeaderValue {
    let mut encoded = String::with_capacity(url.len());
    for byte in url.bytes() {
        if byte.is_ascii_graphic() {
            encoded.push(char::from(byte));
        } else {
            write!(encoded, "%{byte:02X}").expect("a string accepts any text");
        }
    }
    HeaderValue::try_from(encoded).expect("the text is visible ASCII")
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
