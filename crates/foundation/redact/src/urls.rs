//! Removes the parts of URLs that can hold credentials: the user information, the query and the fragment.

use std::borrow::Cow;

use crate::PLACEHOLDER;

/// `text` without the credentials of its URLs, and of addresses of the form `user:password@host`.
pub fn text(text: &str) -> Cow<'_, str> {
    if !text.contains('@') && !text.contains("://") {
        return text.into();
    }
    let mut out = String::with_capacity(text.len());
    for part in text.split_inclusive(is_separator) {
        let word = part.trim_end_matches(is_separator);
        out.push_str(&without_credentials(word));
        out.push_str(&part[word.len()..]);
    }
    out.into()
}

fn is_separator(character: char) -> bool {
    character.is_whitespace() || character == '"'
}

fn without_credentials(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else {
        // `rbd:pool/image@snapshot` is a name.
        return match word.rsplit_once('@') {
            Some((user, host)) if user.contains(':') && !user.starts_with("rbd:") => format!("{PLACEHOLDER}@{host}"),
            Some(_) | None => word.to_owned(),
        };
    };
    let (address, query) = rest.split_at(rest.find(['?', '#']).unwrap_or(rest.len()));
    if query.contains('@') {
        // Either the password has a question mark, or the query has an at sign.
        return format!("{scheme}://{PLACEHOLDER}");
    }
    let address =
        address.rsplit_once('@').map_or_else(|| address.to_owned(), |(_, host)| format!("{PLACEHOLDER}@{host}"));
    if query.is_empty() { format!("{scheme}://{address}") } else { format!("{scheme}://{address}?{PLACEHOLDER}") }
}

#[cfg(test)]
mod tests {
    #[test]
    fn urls_lose_their_credentials() {
        for (text, expected) in [
            ("to \"https://me:p@ss@host:1/a\" failed", "to \"https://[redacted]@host:1/a\" failed"),
            ("GET http://host/image?signature=x failed", "GET http://host/image?[redacted] failed"),
            ("http://host/a?mail=a@b&key=x", "http://[redacted]"),
            ("nats://me:pa?ss@host", "nats://[redacted]"),
            ("me:pass@host:4222", "[redacted]@host:4222"),
            ("rpc.calls_max@node/n1 rbd:pool/a@b s3://images\n", "rpc.calls_max@node/n1 rbd:pool/a@b s3://images\n"),
        ] {
            assert_eq!(crate::text(text), expected);
            assert_eq!(crate::text(expected), expected);
        }
    }
}
