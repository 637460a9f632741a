//! The properties of a provider, without its usage.

use std::sync::{Arc, OnceLock};

use placement::{Inventory, ProviderId};
use scheduler_core::columns::{Mark, Number};
use world::ids::uuid::Uuid;

/// The trait of providers that share their inventory with the trees in their aggregates.
pub(crate) const SHARES: &str = "MISC_SHARES_VIA_AGGREGATE";

/// A provider's properties, without its usage.
#[derive(Debug)]
pub(crate) struct Facts {
    pub(crate) id: ProviderId,
    pub(crate) traits: Arc<Traits>,
    pub(crate) aggregates: Box<[(Mark, Uuid)]>,
    pub(crate) inventories: Box<[ClassInventory]>,
}

impl Facts {
    /// Whether it is in any of these aggregates.
    pub(crate) fn is_in(&self, any: &[Mark]) -> bool {
        self.aggregates.iter().any(|(mark, _)| any.contains(mark))
    }
}

/// A provider's inventory of a class.
#[derive(Debug)]
pub(crate) struct ClassInventory {
    pub(crate) class: Number,
    pub(crate) name: Arc<str>,
    pub(crate) capacity: u64,
    pub(crate) inventory: Inventory,
}

/// A provider's traits. Providers with equal traits share one instance.
#[derive(Debug)]
pub struct Traits {
    /// Standard traits first, then custom ones; each part sorted.
    names: Box<[Arc<str>]>,
    /// Sorted.
    pub(crate) marks: Box<[Mark]>,
    pub(crate) shares: bool,
    rendered: OnceLock<Box<str>>,
}

impl Traits {
    pub(crate) fn new(mut named: Vec<(Arc<str>, Mark)>) -> Traits {
        let mut marks: Box<[Mark]> = named.iter().map(|(_, mark)| *mark).collect();
        marks.sort_unstable();
        named.sort_unstable_by(|(one, _), (other, _)| {
            (one.starts_with("CUSTOM_"), one).cmp(&(other.starts_with("CUSTOM_"), other))
        });
        let names: Box<[Arc<str>]> = named.into_iter().map(|(name, _)| name).collect();
        let shares = names.iter().any(|name| **name == *SHARES);
        Traits { names, marks, shares, rendered: OnceLock::new() }
    }

    /// Their names.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(|name| &**name)
    }

    /// The cached output of `write`, which is called once: traits are serialized far more often than they change.
    pub fn rendered(&self, write: impl FnOnce(&Traits) -> String) -> &str {
        self.rendered.get_or_init(|| write(self).into_boxed_str())
    }

    /// Whether any of these is among them.
    pub(crate) fn contains_any(&self, any: &[Mark]) -> bool {
        any.iter().any(|mark| self.marks.binary_search(mark).is_ok())
    }
}
