//! Typed identifiers.
//!
//! The macro lives here; each declaration lives in the crate that owns the entity, so that a new kind of id rebuilds
//! only its users. OpenStack ids are bare UUIDs on the wire, and stay distinct types inside.

use crate::World;
use uuid::Uuid;

/// A random UUID (version 4) drawn from `world`, so that a simulation draws the same ones again.
pub fn random_uuid(world: &World) -> Uuid {
    uuid::Builder::from_random_bytes(world.random()).into_uuid()
}

pub use uuid;

/// A text is not a valid id.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a UUID")]
pub struct BadId(pub String);

/// Declares a newtype over a UUID: `uuid_id! { /// A server. pub struct ServerId; }`.
///
/// Its text form has hyphens; both forms are read, as OpenStack's clients send either (Keystone's ids have none).
#[macro_export]
macro_rules! uuid_id {
    ($(#[$doc:meta])* pub struct $name:ident;) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name($crate::ids::uuid::Uuid);

        impl $name {
            /// A new id, drawn from `world`.
            pub fn random(world: &$crate::World) -> Self {
                Self($crate::ids::random_uuid(world))
            }
            /// The id with exactly these bits: for decoders and for ids derived from others.
            pub const fn from_uuid(uuid: $crate::ids::uuid::Uuid) -> Self {
                Self(uuid)
            }
            /// The bits.
            pub const fn as_uuid(&self) -> &$crate::ids::uuid::Uuid {
                &self.0
            }
            /// 32 hexadecimal digits without hyphens, as Keystone writes ids.
            pub fn simple(&self) -> String {
                self.0.simple().to_string()
            }
        }
        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                self.0.hyphenated().fmt(f)
            }
        }
        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, "{}({})", stringify!($name), self.0.hyphenated())
            }
        }
        impl std::str::FromStr for $name {
            type Err = $crate::ids::BadId;
            fn from_str(text: &str) -> Result<Self, Self::Err> {
                match $crate::ids::uuid::Uuid::try_parse(text) {
                    Ok(uuid) if text.len() == 36 || text.len() == 32 => Ok(Self(uuid)),
                    Ok(_) | Err(_) => Err($crate::ids::BadId(text.chars().take(64).collect())),
                }
            }
        }
    };
}
