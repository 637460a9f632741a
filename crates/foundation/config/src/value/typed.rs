//! Values as operators type or paste them: with units, quotes, capitals or other separators.
//!
//! They are translated once, when they are set. The store has only the forms of [`ValueKind::write`], which every release reads.

use world::number::{Decimal, QuantityError, parse_count};
use world::{boolean, duration, size};

use super::{Ratio, Value, ValueKind};

const QUOTES: [char; 7] = ['"', '\'', '`', '\u{2018}', '\u{2019}', '\u{201c}', '\u{201d}'];

/// Why a typed value is refused.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum TypedValueError {
    NotAllowed,
    Quantity(QuantityError),
    /// A word such as `none`, where any word is a name.
    NameOrEmpty,
}

impl TypedValueError {
    /// Lists the allowed values, followed by the cause unless that list makes it plain.
    pub(crate) fn explain(&self, kind: &ValueKind) -> String {
        let allowed = kind.allowed();
        match self {
            Self::NotAllowed | Self::Quantity(QuantityError::NoNumber) => allowed,
            Self::Quantity(cause) => format!("{allowed} ({cause})"),
            Self::NameOrEmpty => {
                format!(
                    "{allowed}. This word would be a name: to clear the key, set \"\" or use `mainstay config unset`"
                )
            }
        }
    }
}

impl ValueKind {
    /// Parses a value in any unambiguous spelling.
    pub(crate) fn parse_typed(&self, typed: &str) -> Result<Value, TypedValueError> {
        let text = unquote(typed);
        let has_names = matches!(self, ValueKind::Pools { .. } | ValueKind::RoleNames { .. });
        if has_names && (means_empty(text) || text.eq_ignore_ascii_case("unset")) {
            return Err(TypedValueError::NameOrEmpty);
        }
        if means_empty(text)
            && let Some(value) = self.parse(text).or_else(|| self.parse(""))
        {
            return Ok(value);
        }
        let translated = self.translate(text).map_err(TypedValueError::Quantity)?;
        // A space in a path looks like a separator, so the untranslated text is tried too. As roles, any text would pass.
        let untranslated = || self.parse(text).filter(|_| !matches!(self, ValueKind::RoleNames { .. }));
        self.parse(&translated).or_else(untranslated).ok_or(TypedValueError::NotAllowed)
    }

    fn translate(&self, text: &str) -> Result<String, QuantityError> {
        let lower = text.to_ascii_lowercase();
        Ok(match *self {
            ValueKind::Integer { unit, .. } => parse_integer(text, unit)?.to_string(),
            ValueKind::Duration { unit, .. } => duration::parse_in(text, unit.span(1))?.to_string(),
            ValueKind::Ratio { .. } => parse_ratio(&lower)?.to_string(),
            ValueKind::Choice { .. } if means_empty(text) => "off".to_owned(),
            ValueKind::Choice { .. } if lower == "warning" => "warn".to_owned(),
            ValueKind::Choice { .. } => lower.replace('_', "-"),
            ValueKind::Origins { .. } => split_list(&lower).map(trim_origin).collect::<Vec<_>>().join(","),
            ValueKind::Words { .. } => join_list(&lower),
            ValueKind::Weights { .. } => join_pairs(&lower, "="),
            ValueKind::Physnets { .. } => join_pairs(text, ":"),
            // A path may contain `=`.
            ValueKind::NfsPools { .. } if !text.contains(':') => join_pairs(text, ":"),
            ValueKind::NfsPools { .. }
            | ValueKind::Networks { .. }
            | ValueKind::Pools { .. }
            | ValueKind::Urls
            | ValueKind::ClientKeys { .. } => join_list(text),
            // The name of a role may contain spaces.
            ValueKind::RoleNames { .. } => split_items(text).collect::<Vec<_>>().join(","),
            ValueKind::Local if text.starts_with('/') => format!("unix:{text}"),
            ValueKind::Local if lower.starts_with("localhost:") => lower.replace("localhost", "127.0.0.1"),
            // The notation of rsyslog.
            ValueKind::Syslog if text.starts_with("@@") => text.replacen("@@", "tcp://", 1),
            ValueKind::Syslog if text.starts_with('@') => text.replacen('@', "udp://", 1),
            ValueKind::Boolean
            | ValueKind::Text { .. }
            | ValueKind::Local
            | ValueKind::Name
            | ValueKind::Webhook
            | ValueKind::Bucket
            | ValueKind::Syslog
            | ValueKind::UnicastAddress => text.to_owned(),
        })
    }
}

fn unquote(text: &str) -> &str {
    let text = text.trim();
    let inner = text.strip_prefix(QUOTES).and_then(|rest| rest.strip_suffix(QUOTES));
    inner.filter(|inner| !inner.contains(QUOTES)).unwrap_or(text).trim()
}

fn means_empty(text: &str) -> bool {
    let words = ["none", "nothing", "null", "nil", "empty", "-"];
    // A single letter is more likely a name than a boolean.
    words.iter().any(|word| word.eq_ignore_ascii_case(text))
        || (text.len() > 1 && boolean::parse_switch(text) == Some(false))
}

fn parse_integer(text: &str, unit: &str) -> Result<u64, QuantityError> {
    let count_bytes = |name: &str| size::parse(&format!("1 {name}"), 1).ok();
    if let Some(length) = duration::parse_unit(unit) {
        duration::parse_in(text, length)
    } else if let Some(bytes) = count_bytes(unit) {
        size::parse(text, bytes)
    } else if let Some(bytes) = unit.strip_suffix(" per second").and_then(count_bytes) {
        size::parse_rate(text, bytes)
    } else {
        parse_count(text.strip_suffix(unit).unwrap_or(text))
    }
}

fn parse_ratio(text: &str) -> Result<Ratio, QuantityError> {
    let milli = match Decimal::split(text)? {
        (number, "" | "x" | ":1" | ": 1") => number.scale(1000)?,
        (number, "%") => number.scale(10)?,
        (_, unit) => return Err(QuantityError::UnknownUnit(unit.to_owned())),
    };
    milli.try_into().map(Ratio::from_milli).map_err(|_| QuantityError::TooLarge)
}

/// Splits a list, which may be a JSON array, at commas, semicolons and line ends.
fn split_items(text: &str) -> impl Iterator<Item = &str> {
    let items = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    items.split([',', ';', '\n']).map(unquote).filter(|item| !item.is_empty())
}

/// Splits a list at white space too.
fn split_list(text: &str) -> impl Iterator<Item = &str> {
    split_items(text).flat_map(str::split_whitespace)
}

fn join_list(text: &str) -> String {
    split_list(text).collect::<Vec<_>>().join(",")
}

fn join_pairs(text: &str, sign: &str) -> String {
    join_list(&text.split([':', '=']).map(str::trim).collect::<Vec<_>>().join(sign))
}

/// Browsers send an origin without a slash or the default port, and it is compared as text.
fn trim_origin(url: &str) -> &str {
    let origin = url.strip_suffix('/').unwrap_or(url);
    origin.strip_suffix(if origin.starts_with("https:") { ":443" } else { ":80" }).unwrap_or(origin)
}

#[cfg(test)]
mod tests {
    use crate::{Scope, Slot, keys, plan};

    fn store(key: &str, text: &str) -> Result<String, String> {
        let slot = Slot { key: key.into(), scope: Scope::Cell };
        plan::check(&slot, text).map(|value| value.text).map_err(|error| error.to_string())
    }

    #[test]
    fn every_key_accepts_its_default_with_its_unit() {
        for spec in keys::TABLE {
            let stored = spec.kind.write(&spec.default());
            assert_eq!(store(spec.name, &format!(" \"{stored} {}\"\r", spec.kind.unit())), Ok(stored));
        }
    }

    #[test]
    fn spellings_are_stored_in_the_canonical_form() {
        for (key, stored, spellings) in [
            ("migration.auto_converge", "false", "False|0|N|disabled|'off'"),
            ("api.proxy_header", "x-forwarded-for", "X-Forwarded-For|X_FORWARDED_FOR"),
            ("log.level", "warn", "WARN|Warning"),
            ("network.encryption", "off", "OFF|none|false"),
            ("compute.reserved_memory_mib", "4096", "4096MiB|4G|4 Gi|4,096"),
            ("migration.bandwidth_mib", "1192", "1192 MiB/s|10Gbit/s"),
            ("node.fence_seconds", "90", "90s|1m30s|PT1.5M"),
            ("liveness.grace_ms", "2500", "2.5s"),
            ("identity.token_hours", "24", "1d"),
            ("audit.retention_days", "14", "14d|2 weeks"),
            ("compute.vcpu_ratio", "1.5", "1,5|1.5:1|150%|1.5x|1.5000"),
            ("api.origins", "https://a.example", "HTTPS://A.example/|https://a.example:443"),
            ("scheduler.filters", "zones, traits", r#"Zones Traits|zones;traits;|["zones", "traits"]"#),
            ("scheduler.weighers", "spread=1, holes=0.5", "spread: 1 Holes = 0.5"),
            ("scheduler.program", "127.0.0.1:7000", "localhost:7000"),
            ("audit.syslog", "tcp://logs:514", "@@logs:514"),
            ("api.trusted_proxies", "", "none|[]|\"\""),
            ("api.trusted_proxies", "10.0.0.0/8, fd00::/8", "10.0.0.0/8 fd00::/8"),
            ("network.physnets", "a:br-a, b:br-b", "a=br-a b=br-b"),
            ("volume.nfs_pools", "a:/my share=1", "a:/my share=1"),
            ("identity.domain_grantable_roles", "Key user", r#"Key user|["Key user"]"#),
        ] {
            for text in spellings.split('|') {
                assert_eq!(store(key, text).as_deref(), Ok(stored), "{key} {text}");
            }
        }
    }

    #[test]
    fn ambiguous_values_are_refused_with_their_cause() {
        for (key, text, cause) in [
            ("compute.reserved_memory_mib", "4GB", "write GiB"),
            ("compute.reserved_memory_mib", "4h", "not a unit"),
            ("image.scrub_interval_seconds", "1M", "minutes, or months"),
            ("identity.token_hours", "90m", "rounded"),
            ("identity.token_hours", "2d", "from 1 to 24"),
            ("limits.images", "10.000", "thousands or decimals"),
            ("limits.images", "none", "a whole number"),
            ("compute.vcpu_ratio", "1:4", "a ratio"),
            ("volume.pool", "None", "config unset"),
            ("server.root_disk_pool", "off", "config unset"),
            ("identity.domain_grantable_roles", "member, \"admin\"", "not admin"),
        ] {
            let error = store(key, text).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
