//! The value types of attributes ([`api::body!`]), and conversions that all bodies share.

use std::marker::PhantomData;
use std::net::{AddrParseError, IpAddr};
use std::str::FromStr;

use api::Fault;
use api::body::{BodyType, Count, ParsedText, Text, TextFormat};
use api::schema::Schema;
use balancers::{Attributes, Choice};
use ipnet::IpNet;
use networks::ProjectId;
use serde_json::Value;

use crate::fault::fault;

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

text_formats!(UuidFormat = "UUID", AddressFormat = "IP address", CidrFormat = "CIDR", ProjectFormat = "project id");

/// A name, a description or a tag.
pub(crate) type Label = Text<0, 255>;
/// One of a few values: see [`choice`].
pub(crate) type Word = Text<1, 64>;
/// The id of a `T`.
pub(crate) type Id<T> = ParsedText<T, UuidFormat>;
/// An address.
pub(crate) type Ip = ParsedText<IpAddr, AddressFormat>;
/// An address that responses repeat in the client's notation.
pub(crate) type VerbatimIp = ParsedText<VerbatimAddress, AddressFormat>;
/// A CIDR, or a single address.
pub(crate) type Cidr = ParsedText<Range, CidrFormat>;
/// The id of the owning project.
pub(crate) type Project = ParsedText<ProjectId, ProjectFormat>;
/// A TCP or UDP port.
pub(crate) type Port = Integer<u16, 1, 65_535>;
/// A time or a count. The crate `balancers` checks its range.
pub(crate) type Amount = Integer<u32, 0, 2_147_483_647>;

/// An integer in a range that fits a `T`.
pub(crate) struct Integer<T, const MIN: i64, const MAX: i64>(PhantomData<T>);

impl<T: TryFrom<i64>, const MIN: i64, const MAX: i64> BodyType for Integer<T, MIN, MAX> {
    type Out = T;
    const SCHEMA: Schema = Count::<MIN, MAX>::SCHEMA;
    fn read(value: Value) -> Option<T> {
        T::try_from(Count::<MIN, MAX>::read(value)?).ok()
    }
}

/// An address, and its text unless that is the canonical notation.
#[derive(Clone, Debug)]
pub(crate) struct VerbatimAddress {
    pub(crate) ip: IpAddr,
    pub(crate) text: Option<String>,
}

impl FromStr for VerbatimAddress {
    type Err = AddrParseError;
    fn from_str(text: &str) -> Result<VerbatimAddress, AddrParseError> {
        let ip: IpAddr = text.parse()?;
        let canonical = ip.to_string();
        Ok(VerbatimAddress { ip, text: (canonical != text).then(|| text.to_owned()) })
    }
}

/// A range of addresses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Range(pub(crate) IpNet);

impl FromStr for Range {
    type Err = ();
    fn from_str(text: &str) -> Result<Range, ()> {
        let range = text.parse::<IpAddr>().ok().map(IpNet::from).or_else(|| networks::address::parse_range(text));
        range.map(Range).ok_or(())
    }
}

/// The value with this name. An error lists the supported values.
pub(crate) fn choice<T: Choice>(name: &str) -> Result<T, Fault> {
    T::parse(name).map_err(fault)
}

/// The same for an optional attribute.
pub(crate) fn optional_choice<T: Choice>(name: Option<&str>) -> Result<Option<T>, Fault> {
    name.map(choice).transpose()
}

/// Converts the nested objects of a body.
pub(crate) fn each<B, T>(nested: Option<&[B]>, convert: impl Fn(&B) -> Result<T, Fault>) -> Result<Vec<T>, Fault> {
    nested.unwrap_or_default().iter().map(convert).collect()
}

/// The value of a name or description in an update: null clears it.
pub(crate) fn text(given: Option<&Option<String>>) -> Option<String> {
    given.map(|text| text.clone().unwrap_or_default())
}

/// The attributes that all objects have, without a name and a description.
pub(crate) fn attributes(tags: Option<&[String]>, admin_state_up: Option<bool>) -> Attributes {
    Attributes { tags: tags.map(<[String]>::to_vec), admin_state_up, ..Attributes::default() }
}

/// A boolean query parameter; `false` if absent.
pub(crate) fn flag(pairs: &[(String, String)], name: &str) -> Result<bool, Fault> {
    let Some((_, text)) = pairs.iter().rfind(|(key, _)| key == name) else { return Ok(false) };
    api::schema::parse_bool(&Value::from(text.as_str()))
        .ok_or_else(|| Fault::bad_request(format!("{name} must be true or false.")))
}
