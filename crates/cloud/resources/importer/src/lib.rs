//! Creates resources with given ids, through the ordinary create paths, so that quota, audit log and invariants hold.
//!
//! A manifest is a list of [`Item`]s. Each passes through the [`Action`]s, which are all idempotent: after a crash, the
//! caller repeats the action on the whole manifest. [`order`] derives the sequence from the items' needs.
//!
//! Out of scope: the origin of a manifest, and authorization. Only operators may import; tenants reach
//! this crate through the items of [`restore`], which verify their rights.

mod action;
mod balancer;
pub mod balancer_import;
pub mod compute;
mod domains;
mod error;
pub mod identity;
pub mod image;
mod item;
pub mod journal;
mod key;
pub mod network;
pub mod order;
pub mod registry;
pub mod restore;
mod services;
pub mod volume;
mod wave;

pub use action::{Action, Presence};
pub use domains::list_restorable;
pub use error::ImportError;
pub use item::{Item, ManifestItem, Relations};
pub use journal::TABLES;
pub use key::{Area, ItemKind, Key};
pub use services::{Owner, Services};
pub use wave::{Outcome, apply_wave};
