//! The address of a bucket in any S3-compatible object store.

use std::fmt;

use super::physnets::is_plain;

/// The scheme of Amazon's own service.
const AMAZON: &str = "s3://";
/// The length of bucket names that all services accept.
const NAME_BYTES: std::ops::RangeInclusive<usize> = 3..=63;
/// The maximum length of an address in bytes.
const ADDRESS_MAX: usize = 500;

/// A bucket: `s3://images` at Amazon, `https://s3.example.org/images` elsewhere, optionally followed by a folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bucket {
    /// The address of the service, without a path; `None`: Amazon's.
    pub endpoint: Option<String>,
    /// Its name there.
    pub name: String,
    /// The folders of its objects.
    pub folders: Vec<String>,
}

impl Bucket {
    /// Parses an address. Equivalent addresses yield equal buckets.
    pub fn parse(text: &str) -> Option<Bucket> {
        let text = text.trim();
        let (scheme, rest) = text.split_once("://").filter(|_| text.len() <= ADDRESS_MAX)?;
        let (endpoint, path) = match scheme.to_ascii_lowercase().as_str() {
            "s3" => (None, rest),
            scheme @ ("http" | "https") => {
                let (host, path) = rest.split_once('/')?;
                (Some(format!("{scheme}://{}", host_of(scheme, host)?)), path)
            }
            _ => return None,
        };
        let mut parts = path.trim_end_matches('/').split('/');
        let name = parts.next().filter(|name| NAME_BYTES.contains(&name.len()) && is_plain(name, ADDRESS_MAX))?;
        let folders: Vec<String> = parts.map(str::to_owned).collect();
        let are_plain = folders.iter().all(|folder| is_plain(folder, ADDRESS_MAX));
        are_plain.then(|| Bucket { endpoint, name: name.to_owned(), folders })
    }
}

/// A host, with its port unless that is the scheme's default.
fn host_of(scheme: &str, host: &str) -> Option<String> {
    let host = host.to_ascii_lowercase();
    let usual = if scheme == "https" { ":443" } else { ":80" };
    let host = host.strip_suffix(usual).unwrap_or(&host);
    let (name, port) = match host.rsplit_once(':') {
        Some((name, port)) if !port.ends_with(']') => (name, Some(port)),
        Some(_) | None => (host, None),
    };
    let is_port = |port: &str| port.parse::<u16>().is_ok_and(|number| number > 0 && number.to_string() == port);
    let six = name.strip_prefix('[').and_then(|name| name.strip_suffix(']'));
    let is_host = match six {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => is_plain(name, 253),
    };
    (is_host && port.is_none_or(is_port)).then(|| host.to_owned())
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.endpoint {
            Some(endpoint) => write!(f, "{endpoint}/{}", self.name)?,
            None => write!(f, "{AMAZON}{}", self.name)?,
        }
        self.folders.iter().try_for_each(|folder| write!(f, "/{folder}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_buckets_have_one_spelling() {
        let check = |text: &str, canonical: Option<&str>| {
            assert_eq!(Bucket::parse(text).map(|bucket| bucket.to_string()).as_deref(), canonical, "{text:?}");
        };
        check("s3://images", Some("s3://images"));
        check(" S3://images/cell-1/ ", Some("s3://images/cell-1"));
        check("HTTPS://S3.Example.org:443/images", Some("https://s3.example.org/images"));
        check("http://10.0.0.7:8333/images/a/b", Some("http://10.0.0.7:8333/images/a/b"));
        check("https://[FD00::1]:9000/images", Some("https://[fd00::1]:9000/images"));
        for bad in [
            "images",
            "s3://",
            "s3://ab",
            "https://s3.example.org",
            "https://s3.example.org/",
            "https://user:secret@s3.example.org/images",
            "https://s3.example.org:0/images",
            "https://s3.example.org:99999/images",
            "https://s3.example.org/images?x=1",
            "https://s3.example.org/images/../others",
            "https://s3.example.org/images//others",
            "ftp://s3.example.org/images",
        ] {
            check(bad, None);
        }
    }
}
