//! Resource providers. They can be nested: a provider without a parent is the root of a *tree*.
//!
//! A provider's *generation* is a separate counter, incremented by every allocation and every change. Claims increment
//! it without reading it, so they do not conflict with each other; a read-modify-write of the provider may require the
//! generation that it has read.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proto::placement::state::v1 as stored;
pub(crate) use store::fields::{bytes, uuid};
use store::{About, AuditRank, AuditSummary, Key, Reader, Record, RecordLimit, Redaction, WrittenBy};
use world::Wall;
use world::ids::uuid::Uuid;

use crate::inventory::Inventory;

world::uuid_id! {
    /// A resource provider.
    pub struct ProviderId;
}

/// A kind of resource, named as OpenStack's `os-resource-classes` names it.
pub type ResourceClass = String;

/// vCPUs.
pub const VCPU: &str = "VCPU";
/// Memory in MiB.
pub const MEMORY_MB: &str = "MEMORY_MB";
/// Disk in GiB.
pub const DISK_GB: &str = "DISK_GB";

/// The prefix of every custom name.
pub const CUSTOM: &str = "CUSTOM_";

/// The maximum length of a name.
pub const NAME_CHARS_MAX: usize = 255;

/// Whether `name` can be that of a custom class or trait.
pub fn is_custom(name: &str) -> bool {
    let rest = name.strip_prefix(CUSTOM).filter(|rest| !rest.is_empty() && name.len() <= NAME_CHARS_MAX);
    rest.is_some_and(|rest| rest.bytes().all(|letter| matches!(letter, b'A'..=b'Z' | b'0'..=b'9' | b'_')))
}

/// A resource provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Provider {
    /// Its id.
    pub id: ProviderId,
    /// Its name.
    pub name: String,
    /// Its inventories.
    pub inventories: BTreeMap<ResourceClass, Inventory>,
    /// Its traits, sorted and unique.
    pub traits: Vec<String>,
    /// Its parent.
    pub parent: Option<ProviderId>,
    /// The aggregates that it is in.
    pub aggregates: BTreeSet<Uuid>,
    /// When it was changed last.
    pub updated: Wall,
}

impl Provider {
    /// An empty provider without a parent.
    pub fn new(id: ProviderId, name: impl Into<String>) -> Provider {
        Provider {
            id,
            name: name.into(),
            inventories: BTreeMap::new(),
            traits: Vec::new(),
            parent: None,
            aggregates: BTreeSet::new(),
            updated: Wall::default(),
        }
    }

    /// Whether it has this trait.
    pub fn has(&self, name: &str) -> bool {
        self.traits.binary_search_by(|existing| existing.as_str().cmp(name)).is_ok()
    }
}

/// The key prefix of usage counters.
pub const USED: &str = "p/used/";

/// The key of the usage counter of `class` at `provider`.
pub fn used_key(provider: ProviderId, class: &str) -> Key {
    Key::from([USED, provider.as_uuid().hyphenated().encode_lower(&mut [0; 36]), "/", class].concat())
}

/// The key prefix of generation counters.
pub const GENERATION: &str = "p/generation/";

/// The counter that is the generation of `provider`.
pub fn generation_key(provider: ProviderId) -> Key {
    Key::from([GENERATION, provider.as_uuid().hyphenated().encode_lower(&mut [0; 36])].concat())
}

/// The generation of `provider`: 0 when it is created.
pub fn generation(reader: &Reader<'_>, provider: ProviderId) -> u64 {
    reader.counter(&generation_key(provider))
}

/// The maximum length in bytes of a name that is used in a key unhashed.
const NAME_KEY_BYTES_MAX: usize = 400;
/// All keys of names begin with one of these.
const NAMES: [&str; 2] = ["p/name/", "p/long-name/"];

/// The key that makes a client-chosen name unique. It holds the provider's id, and is written and removed with the
/// provider. Providers that the cell creates have no such key.
pub fn name_key(name: &str) -> Key {
    if name.len() <= NAME_KEY_BYTES_MAX {
        return Key::from(format!("{}{name}", NAMES[0]));
    }
    let digest = ring::digest::digest(&ring::digest::SHA256, name.as_bytes());
    Key::from(format!("{}{}", NAMES[1], hex::encode(digest)))
}

/// Whether a key is that of a name.
pub fn is_name_key(key: &Key) -> bool {
    NAMES.iter().any(|prefix| key.as_bytes().starts_with(prefix.as_bytes()))
}

/// The index of providers by name, custom class and custom trait.
pub const BY_TERM: &str = "provider by name, custom class or custom trait";

/// A term of the [`BY_TERM`] index.
#[derive(Clone, Copy, Debug)]
pub enum ProviderTerm<'a> {
    /// Its name.
    Name(&'a str),
    /// A custom resource class in its inventory.
    Class(&'a str),
    /// A custom trait that it has.
    Trait(&'a str),
}

impl ProviderTerm<'_> {
    /// The term.
    pub fn text(self) -> String {
        match self {
            ProviderTerm::Name(name) => format!("name {name}"),
            ProviderTerm::Class(class) => format!("class {class}"),
            ProviderTerm::Trait(name) => format!("trait {name}"),
        }
    }
}

/// Whether any provider has this index term.
pub fn any_with_term(reader: &Reader<'_>, term: ProviderTerm<'_>) -> bool {
    reader.keys_by(BY_TERM, &term.text()).next().is_some()
}

pub(crate) fn terms(bytes: &[u8]) -> Vec<String> {
    let Ok(provider) = Provider::decode(bytes) else { return Vec::new() };
    let classes = provider.inventories.keys().filter(|class| is_custom(class)).map(|class| ProviderTerm::Class(class));
    let traits = provider.traits.iter().filter(|name| is_custom(name)).map(|name| ProviderTerm::Trait(name));
    [ProviderTerm::Name(&provider.name)].into_iter().chain(classes).chain(traits).map(ProviderTerm::text).collect()
}

impl Record for Provider {
    const TABLE: &'static str = "p/provider/";
    const ABOUT: About<Provider> = About::<Self>::new("resource provider", WrittenBy::Both, RecordLimit::Operators)
        .with_redaction(Redaction::Included)
        .audited(AuditRank(540), |stored| AuditSummary::named(stored.name));
    type Stored = stored::Provider;
    type Id = ProviderId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> stored::Provider {
        let inventories = self.inventories.iter().map(|(class, inventory)| (class.clone(), inventory.to_stored()));
        stored::Provider {
            id: bytes(self.id.as_uuid()),
            name: self.name.clone(),
            inventories: inventories.collect(),
            traits: self.traits.clone(),
            parent: self.parent.map_or_else(Bytes::new, |parent| bytes(parent.as_uuid())),
            aggregates: self.aggregates.iter().map(bytes).collect(),
            updated_us: self.updated.as_micros(),
        }
    }

    fn from_stored(stored: stored::Provider) -> Result<Provider, String> {
        let inventory = |(class, stored_inventory): (String, stored::Inventory)| {
            Ok((class, Inventory::from_stored(&stored_inventory)?))
        };
        let parent = (!stored.parent.is_empty()).then(|| uuid(&stored.parent)).transpose()?;
        Ok(Provider {
            id: ProviderId::from_uuid(uuid(&stored.id)?),
            name: stored.name,
            inventories: stored.inventories.into_iter().map(inventory).collect::<Result<_, String>>()?,
            traits: stored.traits,
            parent: parent.map(ProviderId::from_uuid),
            aggregates: stored.aggregates.iter().map(uuid).collect::<Result<_, _>>()?,
            updated: Wall::from_micros(stored.updated_us),
        })
    }
}
