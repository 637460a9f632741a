//! Tenants' text in a balancer. Each type accepts what Octavia does, but no line breaks or other control codes.
//!
//! Errors do not repeat the text, since they appear in logs. Valid text may still contain quotes, `$`, `%` and `#`: a
//! configuration file must escape it.

use std::fmt;
use std::ops::RangeInclusive;

/// The longest text, as in Octavia.
const TEXT_MAX: usize = 255;
/// The longest path of a health check, as in Octavia.
const PATH_MAX: usize = 2048;
/// The longest list of status codes, in bytes, as in Octavia.
const CODES_MAX: usize = 64;

/// Why a balancer or a part of it is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SpecError(pub(super) String);

macro_rules! text {
    ($(#[$doc:meta])* $name:ident, $is_valid:ident, $rule:literal) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub struct $name(String);

        impl $name {
            /// Validates `text`.
            pub fn new(text: &str) -> Result<$name, SpecError> {
                if $is_valid(text) { Ok($name(text.to_owned())) } else { Err(SpecError($rule.to_owned())) }
            }

            /// The text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

text! {
    /// The name of a header or a cookie in an L7 rule.
    Token, is_token, "The name of a header or cookie must have 1 to 255 letters, digits or characters of !#$%&'*+-.^_`|~"
}

text! {
    /// The name of an application's session cookie.
    CookieName, is_cookie_name, "The name of a cookie must have 1 to 255 characters, without white space, commas, semicolons and backslashes"
}

text! {
    /// The path of a health check, with an optional query.
    UrlPath, is_path, "A URL path must start with / and have at most 2048 characters. Percent-encode spaces and control characters"
}

text! {
    /// The `Host` header of a health check.
    DomainName, is_domain, "A domain name must have at most 255 characters, in labels of letters, digits, - and _"
}

text! {
    /// The target of a redirect.
    RedirectUrl, is_url, "A redirect must be an http or https URL of at most 255 characters. Percent-encode spaces and control characters"
}

text! {
    /// The value of an L7 rule. The syntax of a regular expression is checked with its rule.
    Pattern, is_pattern, "The value of an L7 rule must have 1 to 255 bytes, and no control characters but tabs"
}

text! {
    /// The HTTP statuses of a healthy member.
    ExpectedCodes, is_codes, "Expected codes must be a status such as 200, a list such as 200,202 or a range such as 200-204"
}

pub(super) fn consists_of(text: &str, limit: usize, punctuation: &str) -> bool {
    (1..=limit).contains(&text.len()) && text.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

fn is_token(text: &str) -> bool {
    consists_of(text, TEXT_MAX, "!#$%&'*+-.^_`|~")
}

/// Whether `text` cannot end a field or a line of HTTP.
fn is_word(text: &str, limit: usize) -> bool {
    (1..=limit).contains(&text.chars().count()) && !text.chars().any(|c| c.is_whitespace() || c.is_control())
}

fn is_cookie_name(text: &str) -> bool {
    is_word(text, TEXT_MAX) && !text.contains([',', ';', '\\'])
}

fn is_path(text: &str) -> bool {
    text.starts_with('/') && is_word(text, PATH_MAX)
}

fn is_domain(text: &str) -> bool {
    let is_label = |label: &str| consists_of(label, 63, "-_") && !label.starts_with('-') && !label.ends_with('-');
    text.len() <= TEXT_MAX && text.strip_suffix('.').unwrap_or(text).split('.').all(is_label)
}

fn is_url(text: &str) -> bool {
    let has_host = |rest: &str| !rest.is_empty() && !rest.starts_with(['/', '?', '#', ':']);
    let is_web = |scheme: &str| scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https");
    is_word(text, TEXT_MAX) && text.split_once("://").is_some_and(|(scheme, rest)| is_web(scheme) && has_host(rest))
}

fn is_pattern(text: &str) -> bool {
    (1..=TEXT_MAX).contains(&text.len()) && !text.chars().any(|c| c.is_control() && c != '\t')
}

fn is_codes(text: &str) -> bool {
    text.len() <= CODES_MAX && code_ranges(text).is_some()
}

fn code_ranges(text: &str) -> Option<Vec<RangeInclusive<u16>>> {
    let code = |text: &str| {
        let digits = text.trim_matches(' ');
        digits.parse::<u16>().ok().filter(|code| digits.len() == 3 && *code >= 100)
    };
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some(code(first)?..=code(last)?).filter(|range| !range.is_empty())
    };
    text.split(',').map(range).collect()
}

impl ExpectedCodes {
    /// The statuses.
    pub fn ranges(&self) -> Vec<RangeInclusive<u16>> {
        code_ranges(&self.0).unwrap_or_default()
    }
}

impl Default for ExpectedCodes {
    fn default() -> ExpectedCodes {
        ExpectedCodes("200".into())
    }
}

impl Default for UrlPath {
    fn default() -> UrlPath {
        UrlPath("/".into())
    }
}

/// The HTTP status of a redirect; 302 by default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RedirectCode(u16);

impl RedirectCode {
    /// Validates `code`.
    pub fn new(code: u16) -> Result<RedirectCode, SpecError> {
        if [301, 302, 303, 307, 308].contains(&code) {
            Ok(RedirectCode(code))
        } else {
            Err(SpecError(format!("{code} is not the status of a redirect. Use 301, 302, 303, 307 or 308")))
        }
    }

    /// The status.
    pub fn get(self) -> u16 {
        self.0
    }
}

impl Default for RedirectCode {
    fn default() -> RedirectCode {
        RedirectCode(302)
    }
}
