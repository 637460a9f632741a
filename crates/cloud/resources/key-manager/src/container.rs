//! The record of a container, and the entries that each type permits. A container grants no access to its secrets.

use std::collections::BTreeSet;
use std::str::FromStr;

use proto::secret::state::v1 as pb;
use store::{About, AuditRank, OwnerField, Reader, Record, RecordLimit, Redaction, WrittenBy};

use crate::error::{Error, UnknownName, parse_stored};
use crate::header::{Access, Header};
use crate::id::{ContainerId, Reference, SecretId};
use crate::item::{self, Item};
use crate::quota::{self, Resource};
use crate::secret::Secret;

/// Determines the names of a container's entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerType {
    /// Any names. Only this type accepts entries later.
    Generic,
    /// A key pair.
    Rsa,
    /// A certificate with its key and chain.
    Certificate,
}

impl ContainerType {
    /// Its name in the API and in the store.
    pub const fn name(self) -> &'static str {
        match self {
            ContainerType::Generic => "generic",
            ContainerType::Rsa => "rsa",
            ContainerType::Certificate => "certificate",
        }
    }
}

impl FromStr for ContainerType {
    type Err = UnknownName;

    fn from_str(name: &str) -> Result<ContainerType, UnknownName> {
        let all = [Self::Generic, Self::Rsa, Self::Certificate];
        all.into_iter().find(|known| known.name() == name.trim()).ok_or(UnknownName)
    }
}

/// A secret in a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its name in the container.
    pub name: Option<String>,
    /// The secret, which belongs to the container's project.
    pub secret: SecretId,
}

/// A request for a container.
#[derive(Clone, Debug)]
pub struct NewContainer {
    /// Its name.
    pub name: Option<String>,
    /// Its type.
    pub container_type: ContainerType,
    /// Its secrets.
    pub entries: Vec<Entry>,
}

impl NewContainer {
    pub(crate) fn validate(&self) -> Result<(), Error> {
        let names: BTreeSet<&str> =
            self.entries.iter().map(|entry| entry.name.as_deref().unwrap_or_default()).collect();
        let secrets: BTreeSet<SecretId> = self.entries.iter().map(|entry| entry.secret).collect();
        let has_names = |required: &[&str], optional: &[&str]| {
            let is_complete = required.iter().all(|name| names.contains(*name));
            // Barbican accepts an empty container of any type.
            names.is_empty()
                || (is_complete && names.iter().all(|name| required.contains(name) || optional.contains(name)))
        };
        let reason = match self.container_type {
            _ if names.len() < self.entries.len() => "Duplicate reference names are not allowed",
            _ if secrets.len() < self.entries.len() => "Duplicate secret ids are not allowed",
            ContainerType::Rsa if !has_names(&["public_key", "private_key"], &["private_key_passphrase"]) => {
                "The RSA type requires the reference names 'public_key' and 'private_key', and also allows \
                 'private_key_passphrase'"
            }
            ContainerType::Certificate
                if !has_names(&["certificate"], &["private_key", "private_key_passphrase", "intermediates"]) =>
            {
                "The Certificate type requires the reference name 'certificate', and also allows 'private_key', \
                 'private_key_passphrase' and 'intermediates'"
            }
            ContainerType::Generic | ContainerType::Rsa | ContainerType::Certificate => return Ok(()),
        };
        Err(Error::Invalid { property: "secret_refs", reason })
    }
}

/// A named group of secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Container {
    /// Its id.
    pub id: ContainerId,
    /// Its owner, name, ACL and consumers.
    pub header: Header,
    /// Its type.
    pub container_type: ContainerType,
    /// Its secrets.
    pub entries: Vec<Entry>,
}

impl Container {
    /// The secret with this name in the container.
    pub fn find_secret(&self, name: &str) -> Option<SecretId> {
        self.entries.iter().find(|entry| entry.name.as_deref() == Some(name)).map(|entry| entry.secret)
    }

    pub(crate) fn add_entry(&mut self, entry: &Entry) -> Result<(), Error> {
        if self.container_type != ContainerType::Generic {
            let reason = "Only 'generic' containers can be modified. Create a new container";
            return Err(Error::Invalid { property: "type", reason });
        }
        if self.entries.contains(entry) {
            return Err(Error::Conflict(
                "Conflict. A secret with that name and ID is already stored in this container.",
            ));
        }
        self.entries.push(entry.clone());
        Ok(())
    }

    pub(crate) fn remove_entry(&mut self, entry: &Entry) -> Result<(), Error> {
        if !self.entries.contains(entry) {
            return Err(Error::PartNotFound("Secret provided is not in the container under that name."));
        }
        self.entries.retain(|other| other != entry);
        Ok(())
    }
}

impl Item for Container {
    const RESOURCE: Resource = Resource::Containers;
    const DESCRIBE: Access = Access::Read;
    const DELETE: Access = Access::Manage;

    fn report_missing(id: ContainerId) -> Error {
        Error::NotFound(Reference::Container(id))
    }

    fn header(&self) -> &Header {
        &self.header
    }

    fn header_mut(&mut self) -> &mut Header {
        &mut self.header
    }

    /// A secret can be in more containers than its deletion could rewrite, so reads omit it instead.
    fn drop_dangling(&mut self, reader: &Reader<'_>) {
        self.entries.retain(|entry| reader.entry_of::<Secret>(&entry.secret).is_some());
    }
}

const LIMIT: RecordLimit = RecordLimit::Count {
    setting: "limits.secrets",
    owner: OwnerField::project(&[2, 1]),
    has_quota: Some(|reader, project| quota::is_set(reader, project, Resource::Containers)),
};

/// Removed on request, or by [`crate::cleanup`].
impl Record for Container {
    const TABLE: &'static str = "km/container/";
    const ABOUT: About<Container> = About::<Self>::new("secret container", WrittenBy::Both, LIMIT)
        .counted(item::list_counts::<Container>)
        .with_redaction(Redaction::Included)
        .audited(AuditRank(160), |stored| Header::summarize(stored.header));
    type Stored = pb::Container;
    type Id = ContainerId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> pb::Container {
        let entries =
            self.entries.iter().map(|entry| pb::Entry { name: entry.name.clone(), secret: entry.secret.to_string() });
        pb::Container {
            id: self.id(),
            header: Some(self.header.to_stored()),
            container_type: self.container_type.name().to_owned(),
            entries: entries.collect(),
        }
    }

    fn from_stored(stored: pb::Container) -> Result<Container, String> {
        let entries = stored.entries.into_iter();
        let entries = entries.map(|entry| parse_stored(&entry.secret).map(|secret| Entry { name: entry.name, secret }));
        Ok(Container {
            id: parse_stored(&stored.id)?,
            header: Header::from_stored(stored.header)?,
            container_type: parse_stored(&stored.container_type)?,
            entries: entries.collect::<Result<_, _>>()?,
        })
    }
}
