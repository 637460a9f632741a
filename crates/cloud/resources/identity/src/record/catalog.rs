//! The catalog's records: regions, services and endpoints.

use proto::identity::state::v1 as stored;
use store::{About, AuditRank, AuditSummary, Record, RecordLimit, Redaction, WrittenBy};

use super::{Extra, long};

/// The stored id of the cell's region. Clients see a [`RegionName`](crate::region::RegionName) instead.
pub const REGION: &str = "RegionOne";
/// Maximum length of a region id that appears verbatim in its key.
const ID_KEY_BYTES_MAX: usize = 255;

/// A region, which groups endpoints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Region {
    /// The user-chosen id.
    pub id: String,
    /// The description.
    pub description: String,
    /// The parent region.
    pub parent: Option<String>,
    /// Extra attributes.
    pub extra: Extra,
}

impl Region {
    /// A region with only an id.
    pub fn with_id(id: &str) -> Region {
        Region { id: id.to_owned(), description: String::new(), parent: None, extra: Extra::default() }
    }
}

impl Record for Region {
    const TABLE: &'static str = "region/";
    const ABOUT: About<Region> =
        About::new("region", WrittenBy::Api, RecordLimit::Operators).with_redaction(Redaction::Withheld);
    type Stored = stored::Region;
    type Id = str;

    fn id(&self) -> String {
        self.id.clone()
    }
    fn write_key(id: &dyn std::fmt::Display, out: &mut dyn std::fmt::Write) -> std::fmt::Result {
        write!(out, "{}{}", Region::TABLE, long::part(&id.to_string(), ID_KEY_BYTES_MAX))
    }
    fn to_stored(&self) -> stored::Region {
        let Region { id, description, parent, extra } = self.clone();
        stored::Region { id, description, parent_id: parent.unwrap_or_default(), extra_json: extra.to_stored() }
    }
    fn from_stored(stored: stored::Region) -> Result<Region, String> {
        let stored::Region { id, description, parent_id, extra_json } = stored;
        let parent = Some(parent_id).filter(|id| !id.is_empty());
        Ok(Region { id, description, parent, extra: Extra::from_stored(extra_json) })
    }
}

/// An API of the cloud.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// Its id.
    pub id: String,
    /// `compute`, `network`, ….
    pub kind: String,
    /// The display name.
    pub name: String,
    /// The description.
    pub description: String,
    /// Whether the catalog shows it.
    pub enabled: bool,
    /// Extra attributes.
    pub extra: Extra,
}

impl Record for Service {
    const TABLE: &'static str = "service/";
    const ABOUT: About<Service> = About::<Self>::new("service", WrittenBy::Api, RecordLimit::Operators)
        .with_redaction(Redaction::Withheld)
        .audited(AuditRank(300), |stored| AuditSummary::named(stored.name));
    type Stored = stored::Service;
    type Id = str;

    fn id(&self) -> String {
        self.id.clone()
    }
    fn to_stored(&self) -> stored::Service {
        let Service { id, kind, name, description, enabled, extra } = self.clone();
        stored::Service { id, r#type: kind, name, description, enabled, extra_json: extra.to_stored() }
    }
    fn from_stored(stored: stored::Service) -> Result<Service, String> {
        let stored::Service { id, r#type, name, description, enabled, extra_json } = stored;
        Ok(Service { id, kind: r#type, name, description, enabled, extra: Extra::from_stored(extra_json) })
    }
}

/// The audience of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Interface {
    /// End users.
    Public,
    /// The cloud's own services.
    Internal,
    /// Operators.
    Admin,
}

impl Interface {
    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Interface::Public => "public",
            Interface::Internal => "internal",
            Interface::Admin => "admin",
        }
    }
}

impl std::str::FromStr for Interface {
    type Err = String;
    fn from_str(text: &str) -> Result<Interface, String> {
        match text.strip_suffix("URL").unwrap_or(text) {
            "public" => Ok(Interface::Public),
            "internal" => Ok(Interface::Internal),
            "admin" => Ok(Interface::Admin),
            _ => Err(format!("{text:?} is not one of public, internal, admin")),
        }
    }
}

pub(super) const fn interface_to(interface: Interface) -> stored::Interface {
    match interface {
        Interface::Public => stored::Interface::Public,
        Interface::Internal => stored::Interface::Internal,
        Interface::Admin => stored::Interface::Admin,
    }
}

pub(super) const fn interface_from(stored: stored::Interface) -> Option<Interface> {
    match stored {
        stored::Interface::Public => Some(Interface::Public),
        stored::Interface::Internal => Some(Interface::Internal),
        stored::Interface::Admin => Some(Interface::Admin),
        stored::Interface::Unspecified => None,
    }
}

/// The address of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Its id.
    pub id: String,
    /// The service.
    pub service: String,
    /// The region.
    pub region: Option<String>,
    /// The interface.
    pub interface: Interface,
    /// The URL. [`PUBLIC_ENDPOINT`] in it is a placeholder for the API's address.
    pub url: String,
    /// Whether the catalog shows it.
    pub enabled: bool,
    /// Extra attributes.
    pub extra: Extra,
}

/// A URL placeholder for the address at which the client reached the API, as in Keystone. A cloud may have several
/// addresses.
pub const PUBLIC_ENDPOINT: &str = "$(public_endpoint)s";

impl Endpoint {
    /// Whether the URL may be outside this cell. Without a slash, the text after the placeholder can name another host.
    pub(crate) fn is_external(&self) -> bool {
        !self.url.strip_prefix(PUBLIC_ENDPOINT).is_some_and(|path| path.starts_with('/'))
    }

    /// The URL for a client that reaches the API at `public`.
    pub fn url_at(&self, public: &str) -> String {
        self.url.replace(PUBLIC_ENDPOINT, public)
    }
}

impl Record for Endpoint {
    const TABLE: &'static str = "endpoint/";
    const ABOUT: About<Endpoint> =
        About::new("endpoint", WrittenBy::Api, RecordLimit::Operators).with_redaction(Redaction::Withheld);
    type Stored = stored::Endpoint;
    type Id = str;

    fn id(&self) -> String {
        self.id.clone()
    }
    fn to_stored(&self) -> stored::Endpoint {
        stored::Endpoint {
            id: self.id.clone(),
            service_id: self.service.clone(),
            region_id: self.region.clone().unwrap_or_default(),
            interface: interface_to(self.interface).into(),
            url: self.url.clone(),
            enabled: self.enabled,
            extra_json: self.extra.to_stored(),
        }
    }
    fn from_stored(stored: stored::Endpoint) -> Result<Endpoint, String> {
        let interface = interface_from(stored.interface()).ok_or("its interface is unknown")?;
        let stored::Endpoint { id, service_id, region_id, interface: _, url, enabled, extra_json } = stored;
        let region = Some(region_id).filter(|id| !id.is_empty());
        Ok(Endpoint { id, service: service_id, region, interface, url, enabled, extra: Extra::from_stored(extra_json) })
    }
}

/// The id of the built-in service of a type.
pub(crate) fn service_id(kind: &str) -> String {
    derived_id(&[kind])
}

/// A deterministic id, stable across restarts.
pub(crate) fn derived_id(parts: &[&str]) -> String {
    let text = format!("mainstay/{}", parts.join("/"));
    hex::encode(&ring::digest::digest(&ring::digest::SHA256, text.as_bytes()).as_ref()[..16])
}
