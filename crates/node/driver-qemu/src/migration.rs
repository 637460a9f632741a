//! Live and cold migration of guests between nodes.

pub(crate) mod incoming;
pub(crate) mod outgoing;
