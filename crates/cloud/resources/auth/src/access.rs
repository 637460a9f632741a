//! Access rules of application credentials and their path matching. Pure functions.
//!
//! Paths are matched as in keystonemiddleware: `*` and `{name}` match all or part of one path segment, and `**` matches
//! anything, including slashes. Request paths arrive normalized, so a trailing slash in a rule is ignored.

/// Requests that an application credential may make. Immutable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessRule {
    /// Its id.
    pub id: String,
    /// The type of the service.
    pub service: String,
    /// The method.
    pub method: String,
    /// The path relative to the service root, with the wildcards `*`, `**` and `{name}`.
    pub path: String,
}

/// Maximum rules per credential.
pub const RULES_MAX: usize = 64;
/// Maximum length of a rule's path.
const PATTERN_BYTES_MAX: usize = 225;
/// Maximum length of a service type.
const SERVICE_BYTES_MAX: usize = 64;
/// Maximum length of a request path. Longer paths match no rule, which bounds the cost of matching.
const PATH_BYTES_MAX: usize = 2048;
/// Represents a segment wildcard when a pattern is matched against another pattern. The byte never occurs in UTF-8.
const ANY_SEGMENT: u8 = 0xfe;
/// The same for `**`.
const ANY_PATH: u8 = 0xff;
const METHODS: [&str; 6] = ["DELETE", "GET", "HEAD", "PATCH", "POST", "PUT"];

/// Whether one of `rules` allows this request; `path` is relative to the service root.
pub fn permits(rules: &[AccessRule], service: &str, method: &str, path: &str) -> bool {
    // A service must validate a token to learn its rules.
    let validates_token = service == "identity" && method == "GET" && path == "/v3/auth/tokens";
    let admits = |rule: &AccessRule| {
        rule.service == service && rule.method == method && matches(trim_trailing_slash(&rule.path), path.as_bytes())
    };
    validates_token || (path.len() <= PATH_BYTES_MAX && rules.iter().any(admits))
}

/// Whether a single one of `rules` allows every request that `rule` allows. Combinations of rules are not considered.
pub fn covers(rules: &[AccessRule], rule: &AccessRule) -> bool {
    let (mut open, mut path) = (trim_trailing_slash(&rule.path), Vec::new());
    while let Some((part, rest)) = next_part(open) {
        match part {
            Part::Text(text) => path.extend_from_slice(text.as_bytes()),
            Part::Segment => path.push(ANY_SEGMENT),
            Part::Anything => path.push(ANY_PATH),
        }
        open = rest;
    }
    let covers = |by: &AccessRule| {
        by.service == rule.service && by.method == rule.method && matches(trim_trailing_slash(&by.path), &path)
    };
    rules.iter().any(covers)
}

/// Strips a pattern's trailing slash.
fn trim_trailing_slash(pattern: &str) -> &str {
    pattern.strip_suffix('/').filter(|rest| !rest.is_empty()).unwrap_or(pattern)
}

/// A part of a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part<'a> {
    /// Literal text.
    Text(&'a str),
    /// One or more characters without a slash.
    Segment,
    /// Anything, or nothing.
    Anything,
}

/// Splits off the first part of a pattern.
fn next_part(pattern: &str) -> Option<(Part<'_>, &str)> {
    if let Some(rest) = pattern.strip_prefix("**") {
        return Some((Part::Anything, rest));
    }
    if let Some(rest) = pattern.strip_prefix('*') {
        return Some((Part::Segment, rest));
    }
    if let Some((_, rest)) = pattern.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
        return Some((Part::Segment, rest));
    }
    let end = pattern
        .char_indices()
        .skip(1)
        .find(|(_, letter)| matches!(letter, '*' | '{'))
        .map_or(pattern.len(), |(at, _)| at);
    let (text, rest) = pattern.split_at(end);
    (!text.is_empty()).then_some((Part::Text(text), rest))
}

/// Whether a path matches a pattern. The cost is bounded by the product of their lengths for any input.
fn matches(mut pattern: &str, path: &[u8]) -> bool {
    // The path offsets at which the parts so far can end.
    let mut reached = vec![false; path.len() + 1];
    reached[0] = true;
    while let Some((part, rest)) = next_part(pattern) {
        let mut next = vec![false; path.len() + 1];
        let mut open = false;
        for at in 0..=path.len() {
            match part {
                Part::Text(text) => {
                    if reached[at] && path[at..].starts_with(text.as_bytes()) {
                        next[at + text.len()] = true;
                    }
                }
                Part::Segment => {
                    next[at] = open;
                    open = (open || reached[at]) && path.get(at).is_some_and(|byte| !matches!(*byte, b'/' | ANY_PATH));
                }
                Part::Anything => {
                    open |= reached[at];
                    next[at] = open;
                }
            }
        }
        (pattern, reached) = (rest, next);
    }
    reached[path.len()]
}

/// Rejects a rule that can match no request.
pub fn check(rule: &AccessRule) -> Result<(), String> {
    let AccessRule { service, method, path, .. } = rule;
    let wrong = |field: &str, why: &str| Err(format!("Invalid input for field 'access_rules/{field}': {why}"));
    let is_plain = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic());
    if service.is_empty() || service.len() > SERVICE_BYTES_MAX || !is_plain(service) {
        return wrong("service", "expected a service type, such as compute");
    }
    if !METHODS.contains(&method.as_str()) {
        return wrong("method", &format!("it must be one of {}", METHODS.join(", ")));
    }
    if !path.starts_with('/') {
        return wrong("path", "it does not begin with a slash");
    }
    if path.len() > PATTERN_BYTES_MAX {
        return wrong("path", &format!("it is longer than {PATTERN_BYTES_MAX} bytes"));
    }
    if !is_plain(path) || path.contains(['?', '#']) {
        return wrong("path", "it contains characters that are invalid in a request path");
    }
    let mut rest = path.as_str();
    while let Some((part, remainder)) = next_part(rest) {
        if matches!(part, Part::Text(text) if text.contains(['{', '}'])) {
            return wrong("path", "it has an unmatched brace");
        }
        rest = remainder;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(service: &str, method: &str, path: &str) -> AccessRule {
        let [service, method, path] = [service, method, path].map(str::to_owned);
        AccessRule { id: String::new(), service, method, path }
    }

    #[test]
    fn wildcards_match_segments_or_any_path() {
        for (pattern, path, expected) in [
            ("/v2.1/servers", "/v2.1/servers", true),
            ("/v2.1/servers", "/v2.1/servers/", false),
            ("/v2.1/servers", "/v2x1/servers", false),
            ("/v2.1/servers/*", "/v2.1/servers/a", true),
            ("/v2.1/servers/*", "/v2.1/servers/", false),
            ("/v2.1/servers/*", "/v2.1/servers/a/ips", false),
            ("/v2.1/servers/*/ips", "/v2.1/servers/a/ips", true),
            ("/v2.1/servers/{server_id}/ips", "/v2.1/servers/a/ips", true),
            ("/v2.1/servers/{server_id}/ips", "/v2.1/servers/a/b/ips", false),
            ("/v2.1/servers/a*c", "/v2.1/servers/abbc", true),
            ("/v2.1/servers/a*c", "/v2.1/servers/ac", false),
            ("/v2.1/*/*/ips", "/v2.1/servers/a/ips", true),
            ("/v2.1/**", "/v2.1/servers/a/ips", true),
            ("/v2.1/**", "/v2.1/", true),
            ("/v2.1/**", "/v2.1", false),
            ("/**/ips", "/v2.1/servers/a/ips", true),
            ("/**/ips", "/v2.1/servers/a/ips/b", false),
            ("/**/a/**/c", "/x/a/b/a/b/c", true),
            ("/***", "/a/b", true),
            ("**", "", true),
        ] {
            assert_eq!(matches(pattern, path.as_bytes()), expected, "{pattern} {path}");
        }
    }

    #[test]
    fn rule_allows_only_its_service_and_method() {
        let rules = [rule("compute", "GET", "/v2.1/**"), rule("image", "POST", "/v2/images/")];
        assert!(permits(&rules, "compute", "GET", "/v2.1/servers"));
        assert!(permits(&rules, "image", "POST", "/v2/images"));
        for (service, method, path) in [
            ("compute", "HEAD", "/v2.1/servers"),
            ("compute", "POST", "/v2/images"),
            ("network", "GET", "/v2.1/servers"),
            ("identity", "POST", "/v3/auth/tokens"),
        ] {
            assert!(!permits(&rules, service, method, path), "{service} {method} {path}");
        }
        assert!(permits(&rules, "identity", "GET", "/v3/auth/tokens"), "token validation is always allowed");
        assert!(!permits(&rules, "compute", "GET", &format!("/v2.1/{}", "a".repeat(PATH_BYTES_MAX))));
    }

    #[test]
    fn rule_covers_narrower_rules() {
        for (wide, narrow, expected) in [
            ("/v2.1/servers", "/v2.1/servers/", true),
            ("/v2.1/servers/*", "/v2.1/servers/a", true),
            ("/v2.1/servers/*", "/v2.1/servers/{id}", true),
            ("/v2.1/servers/*", "/v2.1/servers/a*b", true),
            ("/v2.1/servers/*", "/v2.1/servers/**", false),
            ("/v2.1/servers/*", "/v2.1/servers/*/ips", false),
            ("/v2.1/servers/a", "/v2.1/servers/*", false),
            ("/v2.1/**", "/v2.1/*/**", true),
            ("/**/ips", "/v2.1/**/ips", true),
            ("/**/ips", "/v2.1/**", false),
        ] {
            let (wide, narrow) = (rule("compute", "GET", wide), rule("compute", "GET", narrow));
            assert_eq!(covers(std::slice::from_ref(&wide), &narrow), expected, "{wide:?} {narrow:?}");
        }
        let all = rule("compute", "GET", "/**");
        assert!(!covers(std::slice::from_ref(&all), &rule("compute", "PUT", "/a")));
        assert!(!covers(std::slice::from_ref(&all), &rule("image", "GET", "/a")));
    }

    #[test]
    fn unmatchable_rule_is_rejected() {
        check(&rule("compute", "GET", "/v2.1/servers/{id}/*")).unwrap();
        for (service, method, path) in [
            ("", "GET", "/"),
            ("compute", "get", "/"),
            ("compute", "GET", "v2.1/servers"),
            ("compute", "GET", "/v2.1/servers\n"),
            ("compute", "GET", "/v2.1/servers?name=a"),
            ("compute", "GET", "/v2.1/servers/{id"),
            ("compute", "GET", "/v2.1/servers/id}"),
        ] {
            assert!(check(&rule(service, method, path)).is_err(), "{service} {method} {path:?}");
        }
        assert!(check(&rule("compute", "GET", &"/a".repeat(113))).is_err());
    }
}
