//! A service's address as operators write it: a host, a URL, or a whole endpoint from an installation guide. Pure.

use std::net::{IpAddr, Ipv6Addr};

use url::Url;

use super::error::RegistrationError;
use super::program::Program;

/// The catalog replaces it with the id of the token's project.
const PROJECT: &str = "%(project_id)s";

/// A service's URL, without the path that its program defines.
pub(super) struct ServiceUrl(Url);

impl ServiceUrl {
    pub(super) fn parse(text: &str, program: Program) -> Result<ServiceUrl, RegistrationError> {
        let text = normalize(text);
        // The parser would drop or encode these.
        if text.contains(|letter: char| letter.is_whitespace() || letter.is_control() || "\\\",".contains(letter)) {
            return Err(RegistrationError::UrlPart("a space, a comma, a quote or a backslash"));
        }
        let without_placeholders = text.replace(PROJECT, "").replace("%(user_id)s", "");
        if without_placeholders.contains(['(', '{', '<', '$']) {
            return Err(RegistrationError::UrlPart("a placeholder other than %(project_id)s"));
        }
        let mut url = ServiceUrl(Url::parse(&text)?);
        if let Some(part) = url.find_unusable_part() {
            return Err(RegistrationError::UrlPart(part));
        }
        let mut segments: Vec<&str> = url.0.path().split('/').filter(|segment| !segment.is_empty()).collect();
        while segments.last().is_some_and(|last| is_defined_by(program, last)) {
            segments.pop();
        }
        let path = segments.join("/");
        url.0.set_path(&path);
        Ok(url)
    }

    fn find_unusable_part(&self) -> Option<&'static str> {
        let url = &self.0;
        let is_scheme = |word: &str| matches!(word, "http" | "https");
        // `https//host` and `https:/host` would name the host `https`.
        if !is_scheme(url.scheme()) || url.host_str().is_some_and(is_scheme) {
            Some("a scheme other than https:// or http://")
        } else if !url.username().is_empty() || url.password().is_some() {
            Some("a user or a password, which all tenants would see")
        } else if url.query().is_some() || url.fragment().is_some() {
            Some("a query or a fragment")
        } else if url.port() == Some(0) || self.parse_address().is_some_and(is_unreachable) {
            Some("an address that clients cannot connect to")
        } else {
            None
        }
    }

    fn parse_address(&self) -> Option<IpAddr> {
        self.0.host_str()?.trim_matches(['[', ']']).parse().ok()
    }

    /// The URL without a final slash.
    pub(super) fn as_str(&self) -> &str {
        self.0.as_str().trim_end_matches('/')
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.0.scheme() == "https"
    }

    pub(super) fn is_loopback(&self) -> bool {
        self.0.host_str() == Some("localhost") || self.parse_address().is_some_and(|address| address.is_loopback())
    }

    /// The catalog's URL for `service_type`.
    pub(super) fn format_endpoint(&self, service_type: &str) -> String {
        let base = self.as_str();
        match Program::for_type(service_type) {
            Program::Radosgw => format!("{base}/swift/v1/AUTH_{PROJECT}"),
            Program::Heat => format!("{base}/v1/{PROJECT}"),
            Program::Designate | Program::Barbican | Program::Other => base.to_owned(),
        }
    }
}

fn is_unreachable(address: IpAddr) -> bool {
    // A port alone is parsed as an address in 0.0.0.0/8.
    address.is_unspecified() || matches!(address, IpAddr::V4(address) if address.octets()[0] == 0)
}

/// Adds a missing scheme, and gives placeholders one spelling.
fn normalize(text: &str) -> String {
    // Guides escape the parentheses for a shell, and the backslashes survive inside quotes.
    let mut text = text.trim().trim_matches(['\'', '"']).replace("\\(", "(").replace("\\)", ")").replace("$(", "%(");
    for spelling in ["%(tenant_id)s", "{project_id}", "{tenant_id}"] {
        text = text.replace(spelling, PROJECT);
    }
    if text.parse::<Ipv6Addr>().is_ok() {
        text = format!("[{text}]");
    }
    if text.contains("://") || text.starts_with('/') { text } else { format!("https://{text}") }
}

/// Whether the last segment of a path belongs to the program's API, and not to a proxy's prefix.
fn is_defined_by(program: Program, segment: &str) -> bool {
    match program {
        Program::Radosgw => matches!(segment, "swift" | "v1") || segment == PROJECT || segment.starts_with("AUTH_"),
        Program::Heat => segment == "v1" || segment == PROJECT || crate::setup::policy::is_uuid(segment),
        Program::Designate => segment == "v2",
        Program::Barbican => segment == "v1",
        Program::Other => false,
    }
}
