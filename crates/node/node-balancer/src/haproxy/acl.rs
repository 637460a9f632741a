//! The meaning of an L7 rule, as HAProxy's ACL expressions. Pure.
//!
//! Some values have two readings: Octavia's, and the literal one of release 0.2.0. A rule matches under either. But an
//! exemption from a rejection gets Octavia's reading only where the literal one is unusable: more matches admit more.
//!
//! Out of scope: the order of policies (`plan`).

use node_spec::balancer::{Comparison, L7Rule, PolicyAction, RegexShape, RuleType};

use super::text::{argument, hexadecimal, word};

/// Defines the converters `lua.begin_request` and `lua.match_regex`.
pub(super) const REGEX_SCRIPT: &str = include_str!("regex.lua");
/// The most values of a header or cookie that a regular expression examines. Each costs a call of the script, even
/// after the request's time is used up.
const REGEX_VALUES_MAX: usize = 100;
/// The text after the last dot of the path's last segment.
const EXTENSION: &str = "path,field(-1,/),field(2,.,0),field(-1,.)";

/// The effect of a match, before inversion.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MatchEffect {
    Rejection,
    /// The rule is inverted, in a policy that rejects.
    Exemption,
    Routing,
}

/// The expressions of a rule in a policy with this action. The rule matches if any of them does.
pub(super) fn render(rule: &L7Rule, action: &PolicyAction) -> Vec<String> {
    let effect = match (*action == PolicyAction::Reject, rule.is_inverted) {
        (true, false) => MatchEffect::Rejection,
        (true, true) => MatchEffect::Exemption,
        (false, _) => MatchEffect::Routing,
    };
    let values = std::iter::once(rule.value.as_str()).chain(unquote(rule, effect));
    values.flat_map(|value| render_value(rule, value, effect)).collect()
}

/// The condition under which a request has too many values for the regular expression of `rule`.
pub(super) fn render_value_limit(rule: &L7Rule) -> Option<String> {
    // A subject's field has one value.
    let key = argument(rule.key.as_ref().filter(|_| rule.kind != RuleType::SslDnField)?.as_str());
    let count = if rule.kind == RuleType::Cookie { "req.cook_cnt" } else { "req.hdr_cnt" };
    Some(format!("{{ {count}({key}) gt {REGEX_VALUES_MAX} }}"))
}

/// The text inside a pair of quotes around the whole value, which Octavia's HAProxy removes.
fn unquote(rule: &L7Rule, effect: MatchEffect) -> Option<&str> {
    let text = ['"', '\''].into_iter().find_map(|quote| {
        let text = rule.value.as_str().strip_prefix(quote)?.strip_suffix(quote)?;
        (!text.is_empty() && !text.contains(quote)).then_some(text)
    })?;
    let is_regex = rule.comparison == Comparison::Regex;
    let applies = match effect {
        // Only here does Octavia's API require the quotes.
        MatchEffect::Exemption => !is_regex && text.contains(' '),
        MatchEffect::Rejection | MatchEffect::Routing => !is_regex || RegexShape::parse(text).is_ok(),
    };
    applies.then_some(text)
}

fn render_value(rule: &L7Rule, value: &str, effect: MatchEffect) -> Vec<String> {
    let method = match rule.comparison {
        Comparison::Regex => return render_regex(rule, value, effect),
        Comparison::EqualTo if rule.kind == RuleType::FileType => {
            let extension = word(&format!(".{}", value.trim_start_matches('.')));
            // Octavia compares the end of the path, also without a dot.
            let ending = if effect == MatchEffect::Exemption { String::new() } else { word(value) };
            return vec![format!("path -m end -- {extension} {ending}")];
        }
        Comparison::EqualTo if rule.kind == RuleType::SslConnHasCert => return list_samples(rule),
        Comparison::EqualTo if rule.kind == RuleType::SslVerifyResult => "int",
        Comparison::EqualTo => "str",
        Comparison::StartsWith => "beg",
        Comparison::EndsWith => "end",
        Comparison::Contains => "sub",
    };
    let flags = if rule.kind == RuleType::HostName { " -i" } else { "" };
    // After `--`, no word is a flag.
    list_samples(rule).iter().map(|sample| format!("{sample}{flags} -m {method} -- {}", word(value))).collect()
}

fn render_regex(rule: &L7Rule, value: &str, effect: MatchEffect) -> Vec<String> {
    // HAProxy has the last word on the syntax.
    let shape = RegexShape::parse(value).unwrap_or_default();
    let mut samples = list_samples(rule);
    if rule.kind == RuleType::FileType && !shape.needs_separator {
        if effect == MatchEffect::Exemption {
            // Otherwise `html|css` would admit `/html/a.php`.
            samples.clear();
        }
        samples.push(EXTENSION.to_owned());
    }
    // The script matches only at the start. A needless search would square the steps of `.*a`.
    let search = if shape.is_anchored { "" } else { ".*?" };
    let flags = if rule.kind == RuleType::HostName { "i" } else { "" };
    let expression = hexadecimal(&format!("{search}(?{flags}:{value})"));
    // A request must not pass a rejection by being too costly to match.
    let results = if effect == MatchEffect::Rejection { "match undecided" } else { "match" };
    samples.iter().map(|sample| format!("{sample},lua.match_regex({expression}) -m str {results}")).collect()
}

/// The sample fetches for the parts of a request that `rule` examines.
fn list_samples(rule: &L7Rule) -> Vec<String> {
    let key = rule.key.as_ref().map(|key| argument(key.as_str())).unwrap_or_default();
    match rule.kind {
        // Without and with a port.
        RuleType::HostName => vec!["req.hdr(host),field(1,:)".to_owned(), "req.hdr(host)".to_owned()],
        RuleType::Path | RuleType::FileType => vec!["path".to_owned()],
        // The whole value, and each of its comma-separated parts.
        RuleType::Header => vec![format!("req.fhdr({key})"), format!("req.hdr({key})")],
        RuleType::Cookie => vec![format!("req.cook({key})")],
        RuleType::SslConnHasCert => vec!["ssl_c_used".to_owned()],
        RuleType::SslVerifyResult => vec!["ssl_c_verify".to_owned()],
        RuleType::SslDnField => vec![format!("ssl_c_s_dn({key})")],
    }
}
