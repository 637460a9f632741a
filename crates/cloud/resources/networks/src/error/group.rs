//! Errors of security groups and address groups.

use crate::name::{AddressGroupId, GroupId};

/// A refusal that concerns a security group or an address group.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// A port would have both kinds of security groups.
    #[error("the security group {stateless} is stateless and {stateful} is stateful: a port can have only one kind")]
    MixedStatefulness {
        /// One of the stateless groups.
        stateless: GroupId,
        /// One of the stateful groups.
        stateful: GroupId,
    },
    /// A bulk request has the same rule twice.
    #[error("Duplicate Security Group Rule in POST. List each rule once.")]
    DuplicateRule,
    /// Addresses to add are in the group.
    #[error("Addresses {addresses} already exist in the address group {group}.")]
    AddressesExist {
        /// The address group.
        group: AddressGroupId,
        /// The first of those addresses.
        addresses: String,
    },
    /// Addresses to remove are not in the group.
    #[error("Addresses {addresses} not found in the address group {group}.")]
    AddressesMissing {
        /// The address group.
        group: AddressGroupId,
        /// The first of those addresses.
        addresses: String,
    },
}

/// A request that a project's default group does not allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DefaultGroupError {
    /// Another group was to get its name.
    #[error("Default security group already exists. Choose another name.")]
    Exists,
    /// It was to be renamed.
    #[error("Updating default security group not allowed. Its name is fixed.")]
    Rename,
    /// A member was to delete it.
    #[error("Insufficient rights for removing default security group. Ask an administrator.")]
    Removal,
}
