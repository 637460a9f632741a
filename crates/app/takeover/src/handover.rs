//! The changes of the source: fences, their verification, their removal, and the deletions of a commit.
//!
//! Each action takes the journaled document of one resource, can be repeated, and returns when the source confirms it.
//! [`crate::phases`] decides their order.

pub mod balancer;
pub mod compute;
pub mod identity;
pub mod network;
pub mod volume;

use crate::source::SourceError;

/// The reason why the source did not confirm an action.
#[derive(Debug, thiserror::Error)]
pub enum HandoverError {
    /// A call failed.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The resource was deleted.
    #[error("{resource} no longer exists in the source")]
    Missing {
        /// Its kind and id.
        resource: String,
    },
    /// The resource is not as the cutover left it.
    #[error("{resource} was changed in the source: {cause}")]
    Breached {
        /// Its kind and id.
        resource: String,
        /// The change.
        cause: String,
    },
    /// The resource is not deleted, because another one in the source uses it. The commit continues.
    #[error("{resource} stays in the source, where it is in use: {cause}")]
    Retained {
        /// Its kind and id.
        resource: String,
        /// The source's refusal.
        cause: String,
    },
    /// The source could not execute the action.
    #[error("{resource}: {cause}")]
    Failed {
        /// Its kind and id.
        resource: String,
        /// The cause and the fix.
        cause: String,
    },
}
