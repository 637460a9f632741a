//! The routers that a node has left, so that it can forget the oldest.
//!
//! A router cannot be forgotten at once. If the next guest behind it is already placed here, no coordinator sends it again.
//! Otherwise a coordinator *releases* the node with an empty description, since its index and roles pass to other nodes.

use std::collections::VecDeque;

/// The routers that are retained after their last local network has left them.
pub(crate) const LEFT_ROUTERS_MAX: usize = 64;

/// Router ids, oldest first. Some may be in use again.
#[derive(Clone, Debug, Default, Eq)]
pub(crate) struct LeftRouters(VecDeque<String>);

/// The order is not logged, so it does not distinguish two states.
impl PartialEq for LeftRouters {
    fn eq(&self, _other: &LeftRouters) -> bool {
        true
    }
}

impl LeftRouters {
    /// Makes `router` the newest.
    pub(crate) fn push(&mut self, router: &str) {
        self.0.retain(|left| left != router);
        self.0.push_back(router.to_owned());
    }

    /// The same, only if it is listed. A router that has not been used yet waits for its guest, however long that takes.
    pub(crate) fn refresh(&mut self, router: &str) {
        if self.0.iter().any(|left| left == router) {
            self.push(router);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &String> {
        self.0.iter()
    }

    /// Removes and returns the oldest unused routers beyond the limit.
    pub(crate) fn take_surplus(&mut self, is_unused: impl Fn(&str) -> bool) -> Vec<String> {
        if self.0.len() > LEFT_ROUTERS_MAX {
            self.0.retain(|router| is_unused(router));
        }
        self.0.drain(..self.0.len().saturating_sub(LEFT_ROUTERS_MAX)).collect()
    }
}
