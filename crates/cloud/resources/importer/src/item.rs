//! An entry of a manifest, and the dispatch to its domain.

use std::sync::Arc;

use recycle_bin::BinEntry;
use store::Reader;
use telemetry::Cx;

use crate::action::{Action, Presence};
use crate::error::ImportError;
use crate::key::Key;
use crate::restore::{Authority, Restorable};
use crate::services::Services;
use crate::{balancer, compute, identity, image, network, volume};

/// An ordinary create request, with its owner and the attributes that the cell would otherwise choose.
#[derive(Clone, Debug)]
pub enum Item {
    /// A resource of the identity service.
    Identity(Box<identity::Item>),
    /// A resource of the image service.
    Image(Box<image::Item>),
    /// A resource of the network service.
    Network(Box<network::Item>),
    /// A resource of the volume service.
    Volume(Box<volume::Item>),
    /// A resource of the compute service.
    Compute(Box<compute::Item>),
}

macro_rules! convert {
    ($($variant:ident($module:ident)),*) => {$(
        impl From<$module::Item> for Item {
            fn from(item: $module::Item) -> Item {
                Item::$variant(Box::new(item))
            }
        }
    )*};
}

convert!(Identity(identity), Image(image), Network(network), Volume(volume), Compute(compute));

impl Item {
    /// Its name, which is unique in a manifest.
    pub fn key(&self) -> Key {
        match self {
            Item::Identity(item) => item.key(),
            Item::Image(item) => item.key(),
            Item::Network(item) => item.key(),
            Item::Volume(item) => item.key(),
            Item::Compute(item) => item.key(),
        }
    }

    /// The items that must precede it, if the manifest has them.
    pub fn needs(&self) -> Vec<Key> {
        match self {
            Item::Identity(item) => item.needs(),
            Item::Image(item) => item.needs(),
            Item::Network(item) => item.needs(),
            Item::Volume(item) => item.needs(),
            Item::Compute(item) => item.needs(),
        }
    }

    /// Compares it with the cell's records. The items that it needs may still be absent.
    pub fn check(&self, services: &Services, reader: &Reader<'_>) -> Result<Presence, ImportError> {
        match self {
            Item::Identity(item) => identity::check(services, reader, item),
            Item::Image(item) => image::check(services, reader, item),
            Item::Network(item) => network::check(services, reader, item),
            Item::Volume(item) => volume::check(services, reader, item),
            Item::Compute(item) => compute::check(services, reader, item),
        }
    }

    /// Performs `action`, and waits for its confirmation. It may be cancelled at any point, and repeated.
    pub async fn apply(&self, services: &Services, cx: &Cx, action: Action) -> Result<(), ImportError> {
        match self {
            Item::Identity(item) => Box::pin(identity::apply(services, cx, action, item)).await,
            Item::Image(item) => Box::pin(image::apply(services, cx, action, item)).await,
            Item::Network(item) => Box::pin(network::apply(services, cx, action, item)).await,
            Item::Volume(item) => Box::pin(volume::apply(services, cx, action, item)).await,
            Item::Compute(item) => Box::pin(compute::apply(services, cx, action, item)).await,
        }
    }
}

/// The items that restore `entry` with the rights of `authority`.
pub fn list_restorable(entry: &BinEntry, authority: &Authority) -> Result<Vec<Arc<dyn Restorable>>, ImportError> {
    let mut items = image::list_restorable(entry, authority)?;
    items.extend(network::list_restorable(entry, authority)?);
    items.extend(volume::list_restorable(entry, authority)?);
    items.extend(compute::list_restorable(entry, authority)?);
    items.extend(balancer::list_restorable(entry, authority)?);
    Ok(items)
}
