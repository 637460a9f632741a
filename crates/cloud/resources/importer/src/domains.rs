//! Connects each domain's items to [`ManifestItem`].

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use recycle_bin::BinEntry;
use store::Reader;
use telemetry::Cx;

use crate::action::{Action, Presence};
use crate::error::ImportError;
use crate::item::{Item, ManifestItem, Relations};
use crate::key::Key;
use crate::restore::Authority;
use crate::services::Services;
use crate::{balancer, balancer_import, compute, identity, image, network, volume};

macro_rules! imported {
    ($($domain:ident),*) => {$(
        impl From<$domain::Item> for Item {
            fn from(item: $domain::Item) -> Item {
                Arc::new(item)
            }
        }

        #[async_trait]
        impl ManifestItem for $domain::Item {
            fn key(&self) -> Key {
                $domain::Item::key(self)
            }

            fn relations(&self) -> Relations {
                Relations { needs: self.needs(), ..Relations::default() }
            }

            // The needs of an imported item may be absent: an earlier or a later run can bring them.
            fn check(&self, services: &Services, reader: &Reader<'_>, _: &BTreeSet<Key>) -> Result<Presence, ImportError> {
                $domain::check(services, reader, self)
            }

            async fn apply(&self, services: &Services, cx: &Cx, action: Action) -> Result<(), ImportError> {
                $domain::apply(services, cx, action, self).await
            }
        }
    )*};
}

imported!(identity, image, network, volume, compute, balancer_import);

/// The items that restore `entry` with the rights of `authority`.
pub fn list_restorable(entry: &BinEntry, authority: &Authority) -> Result<Vec<Item>, ImportError> {
    let mut items = image::list_restorable(entry, authority)?;
    items.extend(network::list_restorable(entry, authority)?);
    items.extend(volume::list_restorable(entry, authority)?);
    items.extend(compute::list_restorable(entry, authority)?);
    items.extend(balancer::list_restorable(entry, authority)?);
    Ok(items)
}
