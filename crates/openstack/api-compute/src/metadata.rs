//! Metadata handling shared by servers and images: the request bodies, and one error.

use std::collections::BTreeMap;

use ::servers::accept::limits;
use api::{Caller, Fault};
use placement::quota;

use crate::body_types::Metadata;
use crate::{Compute, fault};

api::body! {
    /// Items of metadata by their names.
    pub(crate) struct Items {
        "metadata" => items: Metadata,
    }
}

api::body! {
    /// One metadata item, whose key matches the path.
    pub(crate) struct Item {
        "meta" => item: Metadata,
    }
}

impl Item {
    /// The item, which must be the one that the path names.
    pub(crate) fn named(self, key: &str) -> Result<BTreeMap<String, String>, Fault> {
        if self.item.len() > 1 {
            return Err(Fault::bad_request("Request body contains too many items"));
        }
        if !self.item.contains_key(key) {
            return Err(Fault::bad_request("Request body and URI mismatch"));
        }
        Ok(self.item)
    }
}

/// Refuses more items for an image than the caller's project may have.
pub(crate) async fn check_items(cloud: &Compute, caller: &Caller, items: usize) -> Result<(), Fault> {
    let project = caller.project.as_ref().map_or("", |scope| scope.id.as_str());
    let quota = cloud.view.read(|reader| quota::effective_limits(reader, project)).await??;
    limits::check_metadata(&quota, items).map_err(fault::accept)
}

/// There is no such item.
pub(crate) fn no_item() -> Fault {
    Fault::not_found("Metadata item was not found")
}
