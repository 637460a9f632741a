//! Counts how many equal claims fit on a node, without planning each of them.

use std::collections::BTreeMap;

use store::{DecodeError, Reader};

use crate::claim::ClaimError;
use crate::provider::{Provider, ProviderId, ResourceClass, used_key};
use crate::tree;

/// The number of equal claims that fit in a provider tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fit {
    /// The number.
    pub count: u32,
    /// Why one more does not fit; `None` if all requested claims do.
    pub shortage: Option<ClaimError>,
}

/// How many of `most` claims of `resources` [`Manifest::divide`](crate::Manifest::divide) can place under `root`.
///
/// # Errors
/// If a provider cannot be read.
pub fn count(
    reader: &Reader<'_>,
    root: ProviderId,
    resources: &BTreeMap<ResourceClass, u64>,
    most: u32,
) -> Result<Fit, DecodeError> {
    let Some((provider, _)) = reader.get::<Provider>(&root)? else {
        return Ok(Fit { count: 0, shortage: Some(ClaimError::NoProvider(root)) });
    };
    let mut fit = Fit { count: most, shortage: None };
    let mut parts = None;
    for (class, wanted) in resources {
        let (mut count, free) = supply(reader, &provider, class, *wanted);
        if count < u64::from(fit.count) {
            let parts = match &mut parts {
                Some(parts) => parts,
                None => parts.insert(tree::descendants(reader, root)?),
            };
            count =
                parts.iter().map(|(part, _)| supply(reader, part, class, *wanted).0).fold(count, u64::saturating_add);
        }
        if let Some(count) = u32::try_from(count).ok().filter(|count| *count < fit.count) {
            let (provider, class) = (provider.name.clone(), class.clone());
            fit = Fit { count, shortage: Some(ClaimError::NoCapacity { provider, class, free, wanted: *wanted }) };
        }
    }
    Ok(fit)
}

/// How often `provider` can supply `wanted` of `class`, and the amount that is free after that.
fn supply(reader: &Reader<'_>, provider: &Provider, class: &str, wanted: u64) -> (u64, u64) {
    let Some(inventory) = provider.inventories.get(class) else { return (0, 0) };
    let free = inventory.capacity().saturating_sub(reader.counter(&used_key(provider.id, class)));
    match free.checked_div(wanted).filter(|_| inventory.allows(wanted)) {
        Some(count) => (count, free - count * wanted),
        None => (0, free),
    }
}
