//! The value types of attributes: see [`api::body!`].

use std::net::IpAddr;
use std::str::FromStr;

use api::Fault;
use api::body::{ParsedText, Text, TextFormat};
use auth::ProjectId;
use ipnet::IpNet;
use networks::{Mac, address};

/// A name or a description.
pub(crate) type Label = Text<0, 255>;

macro_rules! text_formats {
    ($($name:ident = $description:literal),+ $(,)?) => {
        $(
            pub(crate) struct $name;
            impl TextFormat for $name {
                const NAME: &'static str = $description;
            }
        )+
    };
}

text_formats!(
    Uuid = "UUID",
    Address = "IP address",
    Cidr = "IP subnet",
    AddressOrCidr = "IP address or cidr",
    HardwareAddress = "MAC address",
    Owner = "project id",
);

/// The id of a `T`.
pub(crate) type Id<T> = ParsedText<T, Uuid>;
/// An address.
pub(crate) type Ip = ParsedText<IpAddr, Address>;
/// A CIDR.
pub(crate) type Net = ParsedText<StrictCidr, Cidr>;
/// A CIDR or a single address.
pub(crate) type Range = ParsedText<AnyRange, AddressOrCidr>;
/// A MAC address.
pub(crate) type MacAddress = ParsedText<Mac, HardwareAddress>;
/// The id of the owning project.
pub(crate) type Project = ParsedText<ProjectId, Owner>;

/// A CIDR without leading zeros, which some programs read as octal. Host bits are preserved.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StrictCidr(pub(crate) IpNet);

impl FromStr for StrictCidr {
    type Err = ();
    fn from_str(text: &str) -> Result<StrictCidr, ()> {
        address::parse_range(text).map(StrictCidr).ok_or(())
    }
}

/// A CIDR, or a single address as a host range.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AnyRange {
    pub(crate) range: IpNet,
    /// Whether it was given with its length.
    pub(crate) with_length: bool,
}

impl FromStr for AnyRange {
    type Err = ();
    fn from_str(text: &str) -> Result<AnyRange, ()> {
        match text.parse::<IpAddr>() {
            Ok(address) => Ok(AnyRange { range: address.into(), with_length: false }),
            Err(_) => text.parse().map(|StrictCidr(range)| AnyRange { range, with_length: true }),
        }
    }
}

/// The owner under either of the attribute's two names.
pub(crate) fn owner(project: Option<ProjectId>, tenant: Option<ProjectId>) -> Result<Option<ProjectId>, Fault> {
    match (&project, &tenant) {
        (Some(new), Some(old)) if old != new => Err(Fault::bad_request("'project_id' and 'tenant_id' do not match")),
        (Some(_), _) | (None, _) => Ok(project.or(tenant)),
    }
}

/// The error for a value that is none of an attribute's `choices`.
pub(crate) fn refuse_choice(attribute: &str, value: &str, choices: &str) -> Fault {
    Fault::bad_request(format!(
        "Invalid input for {attribute}. Reason: {value:.64} is not in valid_values. Use {choices}."
    ))
}

/// Whether the attribute `ip_version` selects IPv6.
pub(crate) fn is_ipv6(version: i64) -> Result<bool, Fault> {
    match version {
        4 => Ok(false),
        6 => Ok(true),
        other => Err(refuse_choice("ip_version", &other.to_string(), "4 or 6")),
    }
}
