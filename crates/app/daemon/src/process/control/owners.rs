//! The coordinators to which this process assigns new operations.

use names::Directory;
use pki::Role;
use store::View;

/// Lists them. `own` is the name of this process, if it is a coordinator.
pub(super) fn list(directory: &Directory, own: Option<&str>, view: &View) -> Vec<String> {
    let mut known = directory.owners(Role::Coordinator);
    // Its own listing may not be in the directory yet. While its view loads, operations should not wait for it.
    let is_eligible = view.is_complete() || known.is_empty();
    if let Some(own) = own.filter(|own| is_eligible && !known.iter().any(|name| name == *own)) {
        known.push(own.to_owned());
    }
    known
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use names::{Listing, Version};
    use pki::Identity;
    use world::os::OsHost;

    use super::*;

    fn create_listing(name: &str, serving: bool) -> Arc<Listing> {
        let identity = Identity { cell: "c".into(), role: Role::Control, name: name.into() };
        Arc::new(Listing { serving, ..Listing::new(identity, [Role::Coordinator], "at:1") })
    }

    #[tokio::test]
    async fn loading_process_prefers_serving_coordinators() {
        let world = OsHost::world(tokio::runtime::Handle::current(), Path::new("/nonexistent"));
        // This view loads only when a caller waits for it.
        let view = View::opening(&world, Arc::new(store::memory::open(&world)), Vec::new());
        let directory = Directory::new();
        let announce = |number: u64, serving: &[&str]| {
            let listings = ["other", "own"].map(|name| create_listing(name, serving.contains(&name)));
            directory.replace(Version { instance: 1, number }, listings);
        };
        let list_owners = || list(&directory, Some("own"), &view);
        assert_eq!(list_owners(), ["own"], "no other one is known");
        announce(1, &[]);
        assert_eq!(list_owners(), ["other", "own"], "all are starting");
        announce(2, &["other"]);
        assert_eq!(list_owners(), ["other"]);

        view.complete().await;
        assert_eq!(list_owners(), ["other", "own"], "the directory lags");
        assert_eq!(list(&directory, None, &view), ["other"]);
        announce(3, &["other", "own"]);
        assert_eq!(list_owners(), ["other", "own"]);
    }
}
