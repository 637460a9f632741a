//! Errors as Placement's clients expect them: a status and, since 1.23, an error code.

use api::Fault;
use placement::Refusal;

/// Another client has changed the same thing first.
const CONCURRENT: &str = "placement.concurrent_update";
const DUPLICATE: &str = "placement.duplicate_name";
const INVENTORY_IN_USE: &str = "placement.inventory.inuse";
const PROVIDER_IN_USE: &str = "placement.resource_provider.inuse";
const HAS_CHILDREN: &str = "placement.resource_provider.cannot_delete_parent";

/// The response for a rejected request.
pub(crate) fn fault(refusal: Refusal) -> Fault {
    with_context("", refusal)
}

/// The same, with the attempted action before the reason.
pub(crate) fn with_context(context: &str, refusal: Refusal) -> Fault {
    let text = match context {
        "" => refusal.to_string(),
        context => format!("{context}: {refusal}"),
    };
    match refusal {
        Refusal::NoProvider(_) | Refusal::NoAllocations(_) => Fault::not_found(text),
        Refusal::Stale { .. } | Refusal::StaleConsumer { .. } | Refusal::InventoryExists { .. } => {
            Fault::conflict(text).kind(CONCURRENT)
        }
        Refusal::Duplicate { .. } => Fault::conflict(text).kind(DUPLICATE),
        Refusal::HasChildren(_) => Fault::conflict(text).kind(HAS_CHILDREN),
        Refusal::HasClaims(_) => Fault::conflict(text).kind(PROVIDER_IN_USE),
        Refusal::InventoryInUse { .. } => Fault::conflict(text).kind(INVENTORY_IN_USE),
        Refusal::InvalidProvider(_)
        | Refusal::NoClass(_)
        | Refusal::NoTraits(_)
        | Refusal::Standard { .. }
        | Refusal::NoInventory { .. }
        | Refusal::UnknownAllocationProvider(_) => Fault::bad_request(text),
        Refusal::NameExists { .. }
        | Refusal::ClassInUse { .. }
        | Refusal::TraitInUse(_)
        | Refusal::InvalidInventory { .. }
        | Refusal::WrongAmount { .. }
        | Refusal::NoCapacity { .. }
        | Refusal::ManagedByCell(_) => Fault::conflict(text),
        Refusal::TooLarge(text) => Fault::too_large(text),
        Refusal::Damaged(error) => error.into(),
        Refusal::Busy(text) => Fault::unavailable(text),
    }
}

/// The same with 404 for unknown names: for requests about one class, trait or inventory.
pub(crate) fn missing(context: &str, refusal: Refusal) -> Fault {
    let is_unknown_name = matches!(refusal, Refusal::NoClass(_) | Refusal::NoTraits(_) | Refusal::NoInventory { .. });
    let fault = with_context(context, refusal);
    if is_unknown_name { Fault::not_found(fault.message.clone()) } else { fault }
}
