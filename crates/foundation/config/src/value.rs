//! The value types of keys, with ranges and units, parsed from and formatted as text.
//!
//! Text is the stored form: a person can read it in the store, and a release that does not know a key can still show it.

mod bucket;
mod nfs_pools;
mod physnets;
mod pools;
mod role_names;
mod syslog;
mod typed;
mod unicast;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

pub use self::bucket::Bucket;
pub use self::nfs_pools::NfsPools;
pub use self::physnets::Physnets;
pub use self::pools::{LOCAL, Pools};
pub use self::role_names::RoleNames;
pub use self::syslog::Syslog;
pub use self::unicast::parse_unicast_address;
use crate::clients::ClientKeys;
use crate::networks::Networks;

/// A factor, exact to a thousandth.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ratio(u64);

impl Ratio {
    /// From thousandths.
    pub const fn from_milli(milli: u64) -> Ratio {
        Ratio(milli)
    }

    /// In thousandths.
    pub const fn as_milli(self) -> u64 {
        self.0
    }

    fn parse(text: &str) -> Option<Ratio> {
        let (whole, part) = text.split_once('.').unwrap_or((text, "0"));
        if part.is_empty() || part.len() > 3 {
            return None;
        }
        let milli = digits(part)? * 10_u64.pow(3 - u32::try_from(part.len()).ok()?);
        Some(Ratio(digits(whole)?.checked_mul(1000)?.checked_add(milli)?))
    }
}

impl fmt::Display for Ratio {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!("{}.{:03}", self.0 / 1000, self.0 % 1000);
        f.write_str(text.trim_end_matches('0').trim_end_matches('.'))
    }
}

/// Parses digits only, without the sign that `parse` would accept.
fn digits(text: &str) -> Option<u64> {
    if text.bytes().all(|byte| byte.is_ascii_digit()) { text.parse().ok() } else { None }
}

/// The unit of a duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Milliseconds.
    Millis,
    /// Seconds.
    Seconds,
    /// Hours.
    Hours,
}

impl Unit {
    /// Its name, in the plural.
    pub const fn name(self) -> &'static str {
        match self {
            Unit::Millis => "milliseconds",
            Unit::Seconds => "seconds",
            Unit::Hours => "hours",
        }
    }

    const fn millis(self) -> u64 {
        match self {
            Unit::Millis => 1,
            Unit::Seconds => 1000,
            Unit::Hours => 3_600_000,
        }
    }

    const fn span(self, count: u64) -> Duration {
        Duration::from_millis(count.saturating_mul(self.millis()))
    }

    fn count(self, span: Duration) -> u64 {
        u64::try_from(span.as_millis()).unwrap_or(u64::MAX) / self.millis()
    }
}

/// Weights by name, in the given order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Weights(pub Vec<(String, Ratio)>);

impl Weights {
    /// The maximum weight.
    const MOST: Ratio = Ratio::from_milli(1_000_000);

    /// `spread=1, holes=0.2`: each name once.
    pub(crate) fn parse(text: &str) -> Option<Weights> {
        let mut weights: Vec<(String, Ratio)> = Vec::new();
        for part in parts(text) {
            let (name, weight) = part.split_once('=')?;
            let (name, weight) = (name.trim(), Ratio::parse(weight.trim())?);
            if weight > Weights::MOST || weights.iter().any(|(other, _)| other == name) {
                return None;
            }
            weights.push((name.to_owned(), weight));
        }
        Some(Weights(weights))
    }
}

impl fmt::Display for Weights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<String> = self.0.iter().map(|(name, weight)| format!("{name}={weight}")).collect();
        f.write_str(&all.join(", "))
    }
}

/// A subset of a few words.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Words(pub Vec<String>);

impl Words {
    /// `zones, traits`: each once.
    pub(crate) fn parse(text: &str) -> Option<Words> {
        let mut words: Vec<String> = Vec::new();
        for word in parts(text) {
            if words.iter().any(|other| other == word) {
                return None;
            }
            words.push(word.to_owned());
        }
        Some(Words(words))
    }
}

impl fmt::Display for Words {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(", "))
    }
}

/// The comma-separated items; none for a blank text.
fn parts(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(move |_| !text.trim().is_empty())
}

/// Whether `text` is a local address: loopback, or a Unix socket.
fn is_local_address(text: &str) -> bool {
    match text.strip_prefix("unix:") {
        Some(path) => path.starts_with('/') && !path.chars().any(char::is_control),
        None => text.parse().is_ok_and(|at: std::net::SocketAddr| at.ip().is_loopback() && at.port() > 0),
    }
}

fn is_name(text: &str) -> bool {
    let has_allowed_characters =
        text.chars().all(|character| character.is_alphanumeric() || "-_.@".contains(character));
    has_allowed_characters && text.starts_with(char::is_alphanumeric) && text.chars().count() <= 64
}

/// The type of a key, with its range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueKind {
    /// An integer.
    Integer {
        /// Its unit, in the plural.
        unit: &'static str,
        /// The minimum.
        least: u64,
        /// The maximum.
        most: u64,
    },
    /// A factor.
    Ratio {
        /// The minimum.
        least: Ratio,
        /// The maximum.
        most: Ratio,
    },
    /// A duration.
    Duration {
        /// Its unit.
        unit: Unit,
        /// The minimum, in that unit.
        least: u64,
        /// The maximum, in that unit.
        most: u64,
    },
    /// Yes or no.
    Boolean,
    /// One of a few words.
    Choice {
        /// The words.
        of: &'static [&'static str],
    },
    /// Printable text.
    Text {
        /// The maximum length in bytes.
        bytes_max: usize,
    },
    /// A name without spaces, quotes or slashes; stored as text.
    Name,
    /// Comma-separated web origins; stored as text.
    Origins {
        /// The maximum count.
        most: usize,
    },
    /// Comma-separated URLs with paths; stored as text.
    Urls,
    /// A subset of a few words.
    Words {
        /// The words.
        of: &'static [&'static str],
    },
    /// Weights for a subset of a few names.
    Weights {
        /// Their names.
        of: &'static [&'static str],
    },
    /// The address of a program on the same machine, or empty.
    Local,
    /// An HTTP or HTTPS URL, or a file that contains one; stored as text.
    Webhook,
    /// Addresses and networks, optionally with ports; stored as text.
    Networks {
        /// The maximum count.
        most: usize,
    },
    /// Physical networks and their bridges; stored as text.
    Physnets {
        /// The maximum count.
        most: usize,
    },
    /// The address of an S3 bucket, or empty; stored as text.
    Bucket,
    /// The address of a syslog receiver, or empty; stored as text.
    Syslog,
    /// An IP address that other hosts can reach, or empty; stored as text.
    UnicastAddress,
    /// Named hashes of public keys; stored as text.
    ClientKeys {
        /// The maximum count.
        most: usize,
    },
    /// NFS pools with their directories; stored as text.
    NfsPools {
        /// The maximum count.
        most: usize,
    },
    /// Names of pools; stored as text.
    Pools {
        /// The maximum count.
        most: usize,
    },
    /// Names of roles without cloud-wide rights; stored as text.
    RoleNames {
        /// The maximum count.
        most: usize,
    },
}

/// A value; `T` is how text is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<T = Arc<str>> {
    /// An integer.
    Integer(u64),
    /// A factor.
    Ratio(Ratio),
    /// A duration.
    Duration(Duration),
    /// Yes or no.
    Boolean(bool),
    /// One of a few words.
    Choice(&'static str),
    /// Printable text.
    Text(T),
    /// A subset of a few words.
    Words(T),
    /// Weights for a subset of a few names.
    Weights(T),
}

impl From<Value<&'static str>> for Value {
    fn from(value: Value<&'static str>) -> Value {
        match value {
            Value::Integer(number) => Value::Integer(number),
            Value::Ratio(ratio) => Value::Ratio(ratio),
            Value::Duration(span) => Value::Duration(span),
            Value::Boolean(yes) => Value::Boolean(yes),
            Value::Choice(word) => Value::Choice(word),
            Value::Text(text) => Value::Text(text.into()),
            Value::Words(text) => Value::Words(text.into()),
            Value::Weights(text) => Value::Weights(text.into()),
        }
    }
}

impl ValueKind {
    /// Parses the stored form of a value, if this kind allows it.
    pub fn parse(&self, text: &str) -> Option<Value> {
        match *self {
            ValueKind::Integer { least, most, .. } => {
                digits(text).filter(|number| (least..=most).contains(number)).map(Value::Integer)
            }
            ValueKind::Ratio { least, most } => {
                Ratio::parse(text).filter(|ratio| (least..=most).contains(ratio)).map(Value::Ratio)
            }
            ValueKind::Duration { unit, least, most } => {
                let count = digits(text).filter(|count| (least..=most).contains(count))?;
                Some(Value::Duration(unit.span(count)))
            }
            ValueKind::Boolean => world::boolean::parse_switch(text).map(Value::Boolean),
            ValueKind::Choice { of } => of.iter().find(|word| **word == text).map(|word| Value::Choice(word)),
            ValueKind::Text { bytes_max } => {
                let fine = text.len() <= bytes_max && !text.chars().any(char::is_control);
                fine.then(|| Value::Text(text.into()))
            }
            ValueKind::Origins { most } => {
                let all: Vec<&str> = text.split(',').map(str::trim).filter(|one| !one.is_empty()).collect();
                let fine = all.len() <= most && all.iter().all(|one| is_origin(one));
                fine.then(|| Value::Text(all.join(",").into()))
            }
            ValueKind::Words { of } => {
                let words = Words::parse(text).filter(|words| words.0.iter().all(|word| of.contains(&word.as_str())));
                words.map(|words| Value::Words(words.to_string().into()))
            }
            ValueKind::Weights { of } => {
                let known = |weights: &Weights| weights.0.iter().all(|(name, _)| of.contains(&name.as_str()));
                Weights::parse(text).filter(known).map(|weights| Value::Weights(weights.to_string().into()))
            }
            ValueKind::Name => is_name(text).then(|| Value::Text(text.into())),
            ValueKind::Urls => is_url_list(text).then(|| Value::Text(text.into())),
            ValueKind::Webhook => is_webhook(text.trim()).then(|| Value::Text(text.trim().into())),
            ValueKind::Local => (text.is_empty() || is_local_address(text)).then(|| Value::Text(text.into())),
            ValueKind::Bucket | ValueKind::Syslog | ValueKind::UnicastAddress if text.trim().is_empty() => {
                Some(Value::Text("".into()))
            }
            ValueKind::UnicastAddress => {
                parse_unicast_address(text).map(|address| Value::Text(address.to_string().into()))
            }
            ValueKind::Syslog => Syslog::parse(text).map(|syslog| Value::Text(syslog.to_string().into())),
            ValueKind::Bucket => Bucket::parse(text).map(|bucket| Value::Text(bucket.to_string().into())),
            ValueKind::Networks { most } => {
                let networks = Networks::parse(text).filter(|networks| networks.count() <= most);
                networks.map(|networks| Value::Text(networks.to_string().into()))
            }
            ValueKind::Physnets { most } => {
                let physnets = Physnets::parse(text).filter(|physnets| physnets.count() <= most);
                physnets.map(|physnets| Value::Text(physnets.to_string().into()))
            }
            ValueKind::ClientKeys { most } => {
                let clients = ClientKeys::parse(text).filter(|clients| clients.0.len() <= most);
                clients.map(|clients| Value::Text(clients.to_string().into()))
            }
            ValueKind::NfsPools { most } => {
                let pools = NfsPools::parse(text).filter(|pools| pools.count() <= most);
                pools.map(|pools| Value::Text(pools.to_string().into()))
            }
            ValueKind::RoleNames { most } => {
                let roles = RoleNames::parse(text).filter(|roles| roles.count() <= most);
                roles.map(|roles| Value::Text(roles.to_string().into()))
            }
            ValueKind::Pools { most } => {
                let pools = Pools::parse(text).filter(|pools| pools.count() <= most);
                pools.map(|pools| Value::Text(pools.to_string().into()))
            }
        }
    }

    /// `value` as the text that [`ValueKind::parse`] reads.
    pub fn write(&self, value: &Value) -> String {
        match value {
            Value::Integer(number) => number.to_string(),
            Value::Ratio(ratio) => ratio.to_string(),
            Value::Duration(span) => {
                let unit = if let ValueKind::Duration { unit, .. } = *self { unit } else { Unit::Millis };
                unit.count(*span).to_string()
            }
            Value::Boolean(yes) => yes.to_string(),
            Value::Choice(word) => (*word).to_owned(),
            Value::Text(text) | Value::Words(text) | Value::Weights(text) => text.to_string(),
        }
    }

    /// Its name.
    pub fn name(&self) -> &'static str {
        match self {
            ValueKind::Integer { .. } => "integer",
            ValueKind::Ratio { .. } => "ratio",
            ValueKind::Duration { .. } => "duration",
            ValueKind::Boolean => "boolean",
            ValueKind::Choice { .. } => "choice",
            ValueKind::Text { .. } => "text",
            ValueKind::Origins { .. } => "origins",
            ValueKind::Urls => "URLs",
            ValueKind::Words { .. } => "words",
            ValueKind::Weights { .. } => "weights",
            ValueKind::Local | ValueKind::Syslog | ValueKind::UnicastAddress | ValueKind::Webhook => "address",
            ValueKind::Bucket => "bucket",
            ValueKind::Name => "name",
            ValueKind::Networks { .. } => "networks",
            ValueKind::Physnets { .. } => "physical networks",
            ValueKind::ClientKeys { .. } => "keys",
            ValueKind::NfsPools { .. } | ValueKind::Pools { .. } => "pools",
            ValueKind::RoleNames { .. } => "roles",
        }
    }

    /// Its unit; empty if it has none.
    pub fn unit(&self) -> &'static str {
        match self {
            ValueKind::Integer { unit, .. } => unit,
            ValueKind::Duration { unit, .. } => unit.name(),
            ValueKind::Ratio { .. } | ValueKind::Boolean | ValueKind::Choice { .. } | ValueKind::Text { .. } => "",
            ValueKind::Urls | ValueKind::Origins { .. } | ValueKind::Words { .. } | ValueKind::Weights { .. } => "",
            ValueKind::Local
            | ValueKind::Name
            | ValueKind::Webhook
            | ValueKind::Bucket
            | ValueKind::Syslog
            | ValueKind::UnicastAddress
            | ValueKind::Networks { .. }
            | ValueKind::Physnets { .. }
            | ValueKind::ClientKeys { .. }
            | ValueKind::NfsPools { .. }
            | ValueKind::RoleNames { .. }
            | ValueKind::Pools { .. } => "",
        }
    }

    /// The allowed range, without the unit.
    pub fn range(&self) -> String {
        match self {
            ValueKind::Integer { least, most, .. } | ValueKind::Duration { least, most, .. } => {
                format!("{least} to {most}")
            }
            ValueKind::Ratio { least, most } => format!("{least} to {most}"),
            ValueKind::Boolean => "true, false".into(),
            ValueKind::Choice { of } => of.join(", "),
            ValueKind::Text { bytes_max } => format!("up to {bytes_max} bytes"),
            ValueKind::Origins { most } => format!("up to {most} origins"),
            ValueKind::Urls => "URLs with paths, nothing".into(),
            ValueKind::Words { of } => format!("any of {}", of.join(", ")),
            ValueKind::Weights { of } => format!("NAME=0 to {} of {}", Weights::MOST, of.join(", ")),
            ValueKind::Name => "up to 64 letters, digits and -_.@".into(),
            ValueKind::Webhook => "https://HOST/PATH, http://HOST/PATH, file:/PATH, nothing".into(),
            ValueKind::Local => "127.0.0.1:PORT, [::1]:PORT, unix:/PATH, nothing".into(),
            ValueKind::UnicastAddress => "an IPv4 or IPv6 address, nothing".into(),
            ValueKind::Syslog => "unix:/PATH, udp://HOST:PORT, tcp://HOST:PORT, nothing".into(),
            ValueKind::Bucket => "https://HOST/BUCKET, s3://BUCKET, nothing".into(),
            ValueKind::Networks { most } => format!("up to {most} addresses or networks"),
            ValueKind::Physnets { most } => format!("up to {most} physical networks, each as NAME:BRIDGE"),
            ValueKind::ClientKeys { most } => format!("up to {most} keys, each as NAME=SHA256"),
            ValueKind::NfsPools { most } => format!("up to {most} pools, each as NAME:DIRECTORY"),
            ValueKind::Pools { most: 1 } => "the name of a pool, nothing".into(),
            ValueKind::Pools { most } => format!("up to {most} names of pools"),
            ValueKind::RoleNames { most } => format!("up to {most} names of roles, except admin and service"),
        }
    }

    /// The allowed values, as the end of a sentence that begins with "it takes".
    pub fn allowed(&self) -> String {
        match self {
            ValueKind::Integer { unit, least, most } => format!("a whole number of {unit} from {least} to {most}"),
            ValueKind::Ratio { least, most } => {
                format!("a ratio from {least} to {most}, with at most three digits after the point")
            }
            ValueKind::Duration { unit, least, most } => {
                format!("a whole number of {} from {least} to {most}", unit.name())
            }
            ValueKind::Boolean => "true or false".into(),
            ValueKind::Choice { of } => format!("one of {}", of.join(", ")),
            ValueKind::Text { bytes_max } => format!("a text of at most {bytes_max} bytes without control characters"),
            ValueKind::Origins { most } => {
                format!(
                    "up to {most} origins such as https://console.example.com:8443, with commas between, or nothing"
                )
            }
            ValueKind::Words { of } => format!("some of {}, each once, with commas between them", of.join(", ")),
            ValueKind::Weights { of } => format!(
                "weights such as \"{}=1, {}=0.5\", each from 0 to {} with at most three digits after the point, of {}",
                of.first().unwrap_or(&"a"),
                of.last().unwrap_or(&"b"),
                Weights::MOST,
                of.join(", ")
            ),
            ValueKind::Syslog => {
                "the address of a syslog receiver (unix:/dev/log, udp://HOST:PORT or tcp://HOST:PORT), or nothing".into()
            }
            ValueKind::UnicastAddress => {
                "one IPv4 or IPv6 address without prefix length or port, and not loopback, link-local or multicast; or nothing"
                    .into()
            }
            ValueKind::Name => "1 to 64 letters, digits and -_.@, beginning with a letter or a digit".into(),
            ValueKind::Urls => "URLs such as https://horizon.example.com/auth/websso/, with commas between, or nothing".into(),
            ValueKind::Webhook => "a URL that begins with https:// or http://, file:/PATH, or nothing".into(),
ValueKind::Local => {
                "the address of a program on the same machine (127.0.0.1:PORT, [::1]:PORT or unix:/PATH), or nothing"
                    .into()
            }
            ValueKind::Bucket => {
                "the address of a bucket, such as https://s3.example.org/BUCKET, or s3://BUCKET at Amazon, perhaps with a folder \
                 behind it, or nothing"
                    .into()
            }
            ValueKind::Networks { most } => format!(
                "up to {most} addresses or networks with commas between, each perhaps with a port, such as \
                 \"10.0.0.0/8, 127.0.0.1:8080\", or nothing"
            ),
            ValueKind::Physnets { most } => format!(
                "up to {most} physical networks with commas between, each with a bridge of its own, such as \
                 \"physnet1:br-ex, physnet2:br-lan\", or nothing; a bridge has up to 15 letters, digits, hyphens, \
                 underscores and dots"
            ),
            ValueKind::ClientKeys { most } => format!(
                "up to {most} keys with commas between, each as NAME=SHA256 of the public key in hexadecimal, or nothing"
            ),
            ValueKind::NfsPools { most } => format!(
                "up to {most} pools with commas between, each as NAME:DIRECTORY with the absolute path where the nodes have \
                 mounted its share, or nothing; no pool is called local"
            ),
            ValueKind::RoleNames { most } => format!(
                "up to {most} names of roles, each once, with commas between, or nothing; not admin or service"
            ),
            ValueKind::Pools { most: 1 } => "the name of a pool, or nothing; no pool is called local".into(),
            ValueKind::Pools { most } => format!(
                "up to {most} names of pools of Ceph, each once, with commas between, or nothing; no pool is called local"
            ),
        }
    }
}

/// Whether `text` is a scheme, a host and an optional port, as browsers write them.
fn is_origin(text: &str) -> bool {
    let Some(rest) = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://")) else { return false };
    let (host, port) = match rest.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, port),
        _ => (rest, "1"),
    };
    let letter = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.[]:".contains(&byte);
    !host.is_empty() && host.len() <= 255 && host.bytes().all(letter) && digits(port).is_some_and(|port| port <= 65_535)
}

fn is_url_list(text: &str) -> bool {
    let is_url = |url: &str| url.match_indices('/').nth(2).is_some_and(|(path, _)| is_origin(&url[..path]));
    text.len() <= 4096 && text.bytes().all(|byte| byte.is_ascii_graphic()) && text.split_terminator(',').all(is_url)
}

fn is_webhook(text: &str) -> bool {
    let lower = text.to_ascii_lowercase();
    let rest = lower.strip_prefix("https://").or(lower.strip_prefix("http://")).or(text.strip_prefix("file:/"));
    let is_plain = text.len() <= 2048 && text.bytes().all(|byte| byte.is_ascii_graphic());
    text.is_empty() || (is_plain && rest.is_some_and(|rest| !rest.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const RATIO: ValueKind = ValueKind::Ratio { least: Ratio(100), most: Ratio(64_000) };
    const SPAN: ValueKind = ValueKind::Duration { unit: Unit::Seconds, least: 0, most: 3600 };
    const NUMBER: ValueKind = ValueKind::Integer { unit: "works", least: 1, most: 10 };

    fn check(kind: ValueKind, text: &str, canonical: Option<&str>) {
        let value = kind.parse(text);
        assert_eq!(value.as_ref().map(|value| kind.write(value)).as_deref(), canonical, "{kind:?} {text:?}");
        if let Some(value) = value {
            assert_eq!(kind.parse(&kind.write(&value)), Some(value), "the text round-trips");
        }
    }

    #[test]
    fn each_kind_accepts_only_its_allowed_values() {
        for (text, canonical) in [("16", "16"), ("16.0", "16"), ("1.50", "1.5"), ("0.125", "0.125"), ("64", "64")] {
            check(RATIO, text, Some(canonical));
        }
        for bad in ["", ".", "1.", "1.0005", "64.001", "0.099", "-1", "+1", "1e3", " 1", "1.-5", "99999999999999999999"]
        {
            check(RATIO, bad, None);
        }
        check(SPAN, "0", Some("0"));
        check(SPAN, "03600", Some("3600"));
        for bad in ["3601", "1.5", "1s", "-0", ""] {
            check(SPAN, bad, None);
        }
        check(NUMBER, "10", Some("10"));
        for bad in ["0", "11", "ten"] {
            check(NUMBER, bad, None);
        }
        check(ValueKind::Boolean, "true", Some("true"));
        check(ValueKind::Boolean, "Off", Some("false"));
        check(ValueKind::Boolean, "maybe", None);
        check(ValueKind::Webhook, " HTTPS://chat.example/hook?a=b ", Some("HTTPS://chat.example/hook?a=b"));
        check(ValueKind::Webhook, "chat.example/hook", None);
        check(ValueKind::Choice { of: &["info", "debug"] }, "debug", Some("debug"));
        check(ValueKind::Choice { of: &["info", "debug"] }, "Debug", None);
        check(ValueKind::Text { bytes_max: 5 }, "höre", Some("höre"));
        for bad in ["hören!", "a\nb"] {
            check(ValueKind::Text { bytes_max: 5 }, bad, None);
        }
        let origins = ValueKind::Origins { most: 2 };
        for (text, canonical) in [
            ("", ""),
            ("https://a.example.com", "https://a.example.com"),
            ("http://[::1]:80, https://b", "http://[::1]:80,https://b"),
        ] {
            check(origins, text, Some(canonical));
        }
        for bad in
            ["a.example.com", "*", "https://a/", "https://A", "https://", "https://a:x", "http://a,http://b,http://c"]
        {
            check(origins, bad, None);
        }
        let of = &["spread", "holes"];
        for (text, canonical) in
            [(" spread =1.0,holes=0.25 ", "spread=1, holes=0.25"), ("holes=0", "holes=0"), ("", "")]
        {
            check(ValueKind::Weights { of }, text, Some(canonical));
        }
        for bad in
            ["spread", "spread=-1", "spread=1001", "pack=1", "spread=1, spread=2", "spread=1,", "spread=1 holes=1"]
        {
            check(ValueKind::Weights { of }, bad, None);
        }
        check(ValueKind::Words { of }, "holes ,spread", Some("holes, spread"));
        check(ValueKind::Words { of }, " ", Some(""));
        for bad in ["holes, holes", "pack", "holes,", "holes spread"] {
            check(ValueKind::Words { of }, bad, None);
        }
        for fine in ["", "127.0.0.1:7000", "[::1]:7000", "unix:/run/policy.sock"] {
            check(ValueKind::Local, fine, Some(fine));
        }
        for bad in
            ["127.0.0.1", "127.0.0.1:0", "192.0.2.1:7000", "localhost:7000", "unix:policy.sock", "http://127.0.0.1:1"]
        {
            check(ValueKind::Local, bad, None);
        }
    }
}
