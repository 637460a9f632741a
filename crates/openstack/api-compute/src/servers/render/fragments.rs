//! The nested objects of a server, serialized straight into the response: a long list has thousands, so none is built
//! as a JSON tree first.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::net::IpAddr;

use serde::{Serialize, Serializer};
use servers::Flavor;

/// Serializes a `Display` value as a string without allocating one.
pub(crate) struct Text<T>(pub(crate) T);

impl<T: Display> Serialize for Text<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

/// A resource URL: base URL, collection path, id.
struct Url<'a>(&'a str, &'static str, &'a dyn Display);

impl Display for Url<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Url(cloud, kind, id) = self;
        write!(f, "{cloud}/compute/{kind}/{id}")
    }
}

#[derive(Serialize)]
pub(super) struct Link<'a> {
    rel: &'static str,
    href: Text<Url<'a>>,
}

/// The links of a server.
pub(super) fn links<'a>(cloud: &'a str, id: &'a dyn Display) -> [Link<'a>; 2] {
    [
        Link { rel: "self", href: Text(Url(cloud, "v2.1/servers", id)) },
        Link { rel: "bookmark", href: Text(Url(cloud, "servers", id)) },
    ]
}

/// A reference to a resource: its id and a link.
#[derive(Serialize)]
pub(super) struct Reference<'a> {
    id: &'a str,
    links: [Link<'a>; 1],
}

impl<'a> Reference<'a> {
    pub(super) fn new(cloud: &'a str, kind: &'static str, id: &'a String) -> Reference<'a> {
        Reference { id, links: [Link { rel: "bookmark", href: Text(Url(cloud, kind, id)) }] }
    }
}

/// The flavor as it was when the server was created.
#[derive(Serialize)]
pub(super) struct EmbeddedFlavor<'a> {
    vcpus: u32,
    ram: u64,
    disk: u64,
    ephemeral: u64,
    swap: u64,
    original_name: &'a str,
    extra_specs: &'a BTreeMap<String, String>,
}

impl<'a> EmbeddedFlavor<'a> {
    pub(super) fn new(flavor: &'a Flavor) -> EmbeddedFlavor<'a> {
        EmbeddedFlavor {
            vcpus: flavor.vcpus,
            ram: flavor.ram_mib,
            disk: flavor.disk_gib,
            ephemeral: flavor.ephemeral_gib,
            swap: flavor.swap_mib,
            original_name: &flavor.name,
            extra_specs: &flavor.extra_specs,
        }
    }
}

/// An address of a server.
#[derive(Serialize)]
pub(crate) struct Address {
    pub(super) version: u8,
    pub(super) addr: IpAddr,
    #[serde(rename = "OS-EXT-IPS:type", skip_serializing_if = "Option::is_none")]
    pub(super) kind: Option<&'static str>,
    #[serde(rename = "OS-EXT-IPS-MAC:mac_addr", skip_serializing_if = "Option::is_none")]
    pub(super) mac: Option<Text<networks::Mac>>,
}

/// An attached volume.
#[derive(Serialize)]
pub(super) struct Disk {
    pub(super) id: Text<volumes::VolumeId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) delete_on_termination: Option<bool>,
}

/// `{"name": …}`
#[derive(Serialize)]
pub(super) struct NameOnly<'a> {
    name: &'a str,
}

impl<'a> NameOnly<'a> {
    pub(super) fn new(name: &'a str) -> NameOnly<'a> {
        NameOnly { name }
    }
}
