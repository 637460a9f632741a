//! Tenants' secrets and their containers, with Barbican's rules.
//!
//! A [`Secret`] describes a payload, which is a record of its own, encrypted by the vault. A [`Container`] names secrets.
//! Both are [`Item`]s: they have an owner, an ACL and consumers. [`KeyManager`] checks the caller's rights in the state
//! on which it decides, and each change is one commit. An [`Order`] records the generation of a key.
//!
//! Out of scope: HTTP, and the keys of volumes, which tenants cannot read.

pub mod cleanup;
mod container;
mod error;
mod generation;
mod header;
mod id;
mod index;
mod item;
mod order;
mod payload;
pub mod quota;
mod secret;
mod service;

pub use container::{Container, ContainerType, Entry, NewContainer};
pub use error::{Error, UnknownName};
pub use generation::{NewOrder, create_order};
pub use header::{Access, Acl, AclPatch, Consumer, ConsumerName, Header, require_member};
pub use id::{ContainerId, InvalidReference, OrderId, Reference, SecretId};
pub use index::{BY_SECRETS_KEY, count_secrets, indexes, list_owned};
pub use item::Item;
pub use order::Order;
pub use payload::{ContentType, EncryptedPayload, PAYLOAD_BYTES_MAX, Payload};
pub use quota::Quota;
pub use secret::{MetadataChange, NewSecret, Secret, SecretAttributes, SecretType};
pub use service::{KeyManager, ListScope};

store::tables! {
    /// All tables of this crate.
    pub TABLES: Secret, EncryptedPayload, Container, Order, Quota
}
