//! Moves inventories and their allocations between providers in one commit: for example, a node's vCPUs to its NUMA
//! cells, without any consumer losing them in between.

use std::collections::BTreeMap;

use store::{Reader, Txn};
use world::Wall;

use crate::allocate::{self, AllocationRequest, ManagedTables};
use crate::draft::Draft;
use crate::inventory::Inventory;
use crate::inventory_update;
use crate::provider::{ProviderId, ResourceClass};
use crate::refusal::Refusal;

/// The new inventories of a provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shape {
    /// The provider.
    pub provider: ProviderId,
    /// The generation that the client has read.
    pub generation: i128,
    /// Its complete new inventories.
    pub inventories: BTreeMap<ResourceClass, Inventory>,
}

/// Adds to `txn` these inventories and these allocations.
///
/// While allocations are moved, a provider has both its old and its new inventories; then the old ones are removed. Its
/// generation is incremented for each of the two steps, as clients expect.
///
/// # Errors
/// See [`inventory_update::change`] and [`allocate::allocate`].
pub fn reshape(
    reader: &Reader<'_>,
    managed: ManagedTables<'_>,
    shapes: &[Shape],
    consumers: &[AllocationRequest],
    now: Wall,
    txn: &mut Txn,
) -> Result<(), Refusal> {
    let mut draft = Draft::new(reader, now);
    for shape in shapes {
        draft.row(shape.provider)?;
    }
    for shape in shapes {
        draft.row(shape.provider)?.expect(shape.generation)?;
    }
    for shape in shapes {
        let row = draft.row(shape.provider)?;
        inventory_update::set(reader, row, shape.inventories.clone())?;
        row.bump();
        if !shape.inventories.is_empty() {
            row.bump();
        }
    }
    allocate::apply_to_draft(&mut draft, managed, consumers, now, txn)?;
    draft.write(txn)
}
