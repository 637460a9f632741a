//! Errors of placement API requests.
//!
//! The messages are for people; programs match on the variants.

use store::DecodeError;

use crate::claim::ConsumerId;
use crate::provider::{ProviderId, ResourceClass};

/// The reason why a request is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// There is no such provider.
    #[error("No resource provider with uuid {0} found")]
    NoProvider(String),
    /// The client's provider generation is stale.
    #[error("resource provider generation conflict for provider {provider}: actual: {actual}, given: {given}")]
    Stale {
        /// The provider.
        provider: ProviderId,
        /// Its generation.
        actual: u64,
        /// The client's generation.
        given: i128,
    },
    /// Another provider has this name, or this id.
    #[error("Conflicting resource provider {attribute}: {value} already exists.")]
    Duplicate {
        /// `name` or `uuid`.
        attribute: &'static str,
        /// The duplicate value.
        value: String,
    },
    /// The provider has no name, would be its own ancestor, or has a parent that does not exist.
    #[error("{0}")]
    InvalidProvider(String),
    /// A provider with children cannot be deleted.
    #[error("Unable to delete parent resource provider {0}: It has child resource providers.")]
    HasChildren(ProviderId),
    /// A provider with allocations cannot be deleted.
    #[error("Unable to delete resource provider {0}: Resource provider has allocations.")]
    HasClaims(ProviderId),
    /// No such resource class is known.
    #[error("No such resource class {0}.")]
    NoClass(String),
    /// No such traits are known.
    #[error("No such trait(s): {}.", .0.join(", "))]
    NoTraits(Vec<String>),
    /// A standard name cannot be changed.
    #[error("Cannot {verb} standard {kind} {name}.")]
    Standard {
        /// The attempted action.
        verb: &'static str,
        /// A resource class or a trait.
        kind: &'static str,
        /// Its name.
        name: String,
    },
    /// The name already exists.
    #[error("{kind} {name} already exists.")]
    NameExists {
        /// A resource class or a trait.
        kind: &'static str,
        /// Its name.
        name: String,
    },
    /// A class in a provider's inventory cannot be removed.
    #[error("Cannot {verb} resource class {name}. Class is in use in inventory.")]
    ClassInUse {
        /// The attempted action.
        verb: &'static str,
        /// Its name.
        name: String,
    },
    /// A trait that a provider has cannot be removed.
    #[error("The trait {0} is in use by a resource provider.")]
    TraitInUse(String),
    /// The provider already has an inventory of this class.
    #[error("Update conflict: {provider} has an inventory of class {class}; change that one.")]
    InventoryExists {
        /// The provider.
        provider: ProviderId,
        /// The class.
        class: ResourceClass,
    },
    /// The provider has no inventory of this class.
    #[error("No inventory of class {class} found for {provider}.")]
    NoInventory {
        /// The provider.
        provider: ProviderId,
        /// The class.
        class: ResourceClass,
    },
    /// An inventory to be removed has allocations.
    #[error("Inventory for '{}' on resource provider '{provider}' in use.", .classes.join(", "))]
    InventoryInUse {
        /// The provider.
        provider: ProviderId,
        /// The classes in use.
        classes: Vec<ResourceClass>,
    },
    /// The client's consumer generation is stale. `None`: the consumer has no allocations.
    #[error("consumer generation conflict - expected {} but got {}", shown(.actual), shown(.given))]
    StaleConsumer {
        /// Its generation.
        actual: Option<i128>,
        /// The client's generation.
        given: Option<i128>,
    },
    /// An allocation names a provider that does not exist.
    #[error("Allocation for resource provider '{0}' that does not exist.")]
    UnknownAllocationProvider(String),
    /// An allocation names a class that the provider has no inventory of.
    #[error("Inventory for '{class}' on resource provider '{provider}' invalid.")]
    InvalidInventory {
        /// The provider.
        provider: ProviderId,
        /// The class.
        class: ResourceClass,
    },
    /// An amount is too small, too large, or not a multiple of the step size.
    #[error(
        "Unable to create allocation for '{class}' on resource provider '{provider}'. The requested amount would violate \
         inventory constraints."
    )]
    WrongAmount {
        /// The provider.
        provider: ProviderId,
        /// The class.
        class: ResourceClass,
    },
    /// The provider lacks free capacity.
    #[error(
        "Unable to create allocation for '{class}' on resource provider '{provider}'. The requested amount would exceed the \
         capacity."
    )]
    NoCapacity {
        /// The provider.
        provider: ProviderId,
        /// The class.
        class: ResourceClass,
    },
    /// The consumer has no allocations to release.
    #[error("No allocations for consumer '{0}'")]
    NoAllocations(ConsumerId),
    /// The cell manages this provider or consumer.
    #[error("{0}")]
    ManagedByCell(String),
    /// The change does not fit in one commit.
    #[error("{0}")]
    TooLarge(String),
    /// A record cannot be read.
    #[error(transparent)]
    Damaged(#[from] DecodeError),
    /// A transient failure; the request may be retried.
    #[error("{0}")]
    Busy(String),
}

fn shown(generation: &Option<i128>) -> String {
    generation.map_or_else(|| "null".to_owned(), |generation| generation.to_string())
}
