//! The definition of a key: a name with a type, a range, a default, a schema version, and the scopes at which it may be
//! set.

use std::marker::PhantomData;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::clients::ClientKeys;
use crate::networks::Networks;
use crate::scope::Level;
use crate::value::{
    Bucket, NfsPools, Physnets, Pools, Ratio, RoleNames, Syslog, Unit, Value, ValueKind, Weights, Words,
};

/// The description of a key, except for the Rust type of its values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spec {
    /// Its stored name. See [`display_name`](crate::keys::display_name).
    pub name: &'static str,
    /// Its help text.
    pub doc: &'static str,
    /// The possible values.
    pub kind: ValueKind,
    /// The value if nothing is set.
    pub default: Value<&'static str>,
    /// The version of its schema that this release writes, and the newest that it understands.
    pub schema: u32,
    /// The kinds of scopes at which it may be set.
    pub levels: &'static [Level],
}

impl Spec {
    /// The value if nothing is set.
    pub fn default(&self) -> Value {
        self.default.into()
    }

    /// The value of `text` under `schema`, if this release understands it.
    pub fn read(&self, schema: u32, text: &str) -> Option<Value> {
        if schema > self.schema { None } else { self.kind.parse(text) }
    }
}

/// A key whose values are of type `T`.
#[derive(Debug)]
pub struct Key<T> {
    spec: Spec,
    of: PhantomData<fn() -> T>,
}

/// A type with a range and a default within it.
#[derive(Clone, Copy)]
pub(crate) struct Shape<T> {
    kind: ValueKind,
    default: Value<&'static str>,
    of: PhantomData<fn() -> T>,
}

impl<T> Key<T> {
    pub(crate) const fn new(
        name: &'static str,
        doc: &'static str,
        shape: Shape<T>,
        schema: u32,
        levels: &'static [Level],
    ) -> Key<T> {
        let Shape { kind, default, .. } = shape;
        Key { spec: Spec { name, doc, kind, default, schema, levels }, of: PhantomData }
    }

    /// Its description.
    pub const fn spec(&self) -> &Spec {
        &self.spec
    }
}

impl<T> Shape<T> {
    const fn new(kind: ValueKind, default: Value<&'static str>) -> Shape<T> {
        Shape { kind, default, of: PhantomData }
    }
}

/// An integer with a unit.
pub(crate) const fn integer(unit: &'static str, least: u64, most: u64, default: u64) -> Shape<u64> {
    Shape::new(ValueKind::Integer { unit, least, most }, Value::Integer(default))
}

/// A factor; all arguments in thousandths.
pub(crate) const fn ratio(least: u64, most: u64, default: u64) -> Shape<Ratio> {
    let kind = ValueKind::Ratio { least: Ratio::from_milli(least), most: Ratio::from_milli(most) };
    Shape::new(kind, Value::Ratio(Ratio::from_milli(default)))
}

/// A duration, counted in `unit`.
pub(crate) const fn duration(unit: Unit, least: u64, most: u64, default: Duration) -> Shape<Duration> {
    Shape::new(ValueKind::Duration { unit, least, most }, Value::Duration(default))
}

/// A boolean.
pub(crate) const fn boolean(default: bool) -> Shape<bool> {
    Shape::new(ValueKind::Boolean, Value::Boolean(default))
}

/// One of a few words.
pub(crate) const fn choice(of: &'static [&'static str], default: &'static str) -> Shape<&'static str> {
    Shape::new(ValueKind::Choice { of }, Value::Choice(default))
}

/// Origins of web pages: none by default.
pub(crate) const fn origins(most: usize) -> Shape<Arc<str>> {
    Shape::new(ValueKind::Origins { most }, Value::Text(""))
}

/// URLs of web pages: none by default.
pub(crate) const fn urls() -> Shape<Arc<str>> {
    Shape::new(ValueKind::Urls, Value::Text(""))
}

/// A subset of a few words.
pub(crate) const fn words(of: &'static [&'static str], default: &'static str) -> Shape<Words> {
    Shape::new(ValueKind::Words { of }, Value::Words(default))
}

/// Weights for a subset of a few names.
pub(crate) const fn weights(of: &'static [&'static str], default: &'static str) -> Shape<Weights> {
    Shape::new(ValueKind::Weights { of }, Value::Weights(default))
}

/// The address of a program on the same machine; none by default.
pub(crate) const fn local() -> Shape<Arc<str>> {
    Shape::new(ValueKind::Local, Value::Text(""))
}

pub(crate) const fn webhook() -> Shape<Arc<str>> {
    Shape::new(ValueKind::Webhook, Value::Text(""))
}

/// Addresses and networks, optionally with ports; none by default.
pub(crate) const fn networks(most: usize) -> Shape<Networks> {
    Shape::new(ValueKind::Networks { most }, Value::Text(""))
}

/// Physical networks and their bridges; none by default.
pub(crate) const fn physnets(most: usize) -> Shape<Physnets> {
    Shape::new(ValueKind::Physnets { most }, Value::Text(""))
}

/// The keys of clients; none by default.
pub(crate) const fn client_keys(most: usize) -> Shape<ClientKeys> {
    Shape::new(ValueKind::ClientKeys { most }, Value::Text(""))
}

/// NFS pools; none by default.
pub(crate) const fn nfs_pools(most: usize) -> Shape<NfsPools> {
    Shape::new(ValueKind::NfsPools { most }, Value::Text(""))
}

/// Names of pools; none by default.
pub(crate) const fn pools(most: usize) -> Shape<Pools> {
    Shape::new(ValueKind::Pools { most }, Value::Text(""))
}

/// A name that is safe in URLs, YAML strings and shell words.
pub(crate) const fn name(default: &'static str) -> Shape<Arc<str>> {
    Shape::new(ValueKind::Name, Value::Text(default))
}

/// Names of roles; none by default.
pub(crate) const fn role_names(most: usize) -> Shape<RoleNames> {
    Shape::new(ValueKind::RoleNames { most }, Value::Text(""))
}

/// A bucket; none by default.
pub(crate) const fn bucket() -> Shape<Option<Bucket>> {
    Shape::new(ValueKind::Bucket, Value::Text(""))
}

/// A syslog receiver; none by default.
pub(crate) const fn syslog() -> Shape<Option<Syslog>> {
    Shape::new(ValueKind::Syslog, Value::Text(""))
}

/// An IP address that other hosts can reach; none by default.
pub(crate) const fn unicast_address() -> Shape<Option<IpAddr>> {
    Shape::new(ValueKind::UnicastAddress, Value::Text(""))
}

/// A Rust type that values of some kind have.
pub trait FromValue: Sized {
    /// From a value, if it is of that kind.
    fn from_value(value: &Value) -> Option<Self>;
}

macro_rules! typed {
    ($($type:ty: $variant:ident($bound:ident) => $out:expr;)*) => {$(
        impl FromValue for $type {
            fn from_value(value: &Value) -> Option<$type> {
                if let Value::$variant($bound) = value { Some($out) } else { None }
            }
        }
    )*};
}

typed! {
    u64: Integer(number) => *number;
    Ratio: Ratio(ratio) => *ratio;
    Duration: Duration(span) => *span;
    bool: Boolean(yes) => *yes;
    &'static str: Choice(word) => word;
    Arc<str>: Text(text) => Arc::clone(text);
    Words: Words(text) => Words::parse(text)?;
    Weights: Weights(text) => Weights::parse(text)?;
    Networks: Text(text) => Networks::parse(text)?;
    Physnets: Text(text) => Physnets::parse(text)?;
    ClientKeys: Text(text) => ClientKeys::parse(text)?;
    NfsPools: Text(text) => NfsPools::parse(text)?;
    Pools: Text(text) => Pools::parse(text)?;
    RoleNames: Text(text) => RoleNames::parse(text)?;
    Option<Bucket>: Text(text) => if text.is_empty() { None } else { Some(Bucket::parse(text)?) };
    Option<IpAddr>: Text(text) => if text.is_empty() { None } else { Some(text.parse().ok()?) };
    Option<Syslog>: Text(text) => if text.is_empty() { None } else { Some(Syslog::parse(text)?) };
}
