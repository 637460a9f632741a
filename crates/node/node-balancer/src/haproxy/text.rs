//! Tenants' text in HAProxy's configuration. All of it passes through these functions.
//!
//! HAProxy first splits a line into words, which expands variables and removes quotes and comments. A keyword may then
//! parse its word again: as the argument of a sample fetch, or as a log format.

use node_spec::balancer::RedirectUrl;

/// One word with exactly these bytes. `text` must not be empty.
pub(super) fn word(text: &str) -> String {
    let escape = |byte: u8| match byte {
        b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' | b'/' | b'.' | b'_' => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    text.bytes().map(escape).collect()
}

/// The argument of a sample fetch with exactly this text.
pub(super) fn argument(text: &str) -> String {
    let escape = |character: char| match character {
        '\'' | '"' | '\\' => format!("\\{character}"),
        // A backslash does not escape the characters that end an argument.
        ')' | ',' => format!("\"{character}\""),
        _ => character.to_string(),
    };
    word(&text.chars().map(escape).collect::<String>())
}

/// A log format that produces `url`. Of the characters that are special there, a URL can contain only `%`.
pub(super) fn log_format(url: &RedirectUrl) -> String {
    word(&url.as_str().replace('%', "%%"))
}

/// An argument of a Lua converter, which decodes it.
pub(super) fn hexadecimal(text: &str) -> String {
    text.bytes().map(|byte| format!("{byte:02x}")).collect()
}
