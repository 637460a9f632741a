//! Translates documents into the importer's items. Pure, so that the command and the cell get the same items.

mod balancer;
pub mod compute;
pub mod identity;
pub mod image;
pub mod network;
mod quota;
pub mod volume;

use importer::{Area, Item};

use crate::document::{Document, Inventory, ItemKind};
use crate::findings::{Findings, Verdict};
use crate::options::Options;

/// The items of `document`; none if it is refused.
pub fn translate(document: &Document, options: &Options, findings: &mut Findings) -> Vec<Item> {
    let earlier = findings.entries.len();
    let translated = match document.kind.area() {
        Area::Network if document.kind == ItemKind::LoadBalancer => balancer::translate(document, findings),
        Area::Compute if document.kind == ItemKind::DefaultQuota => quota::translate_defaults(document),
        Area::Identity => identity::translate(document, options, findings),
        Area::Image => image::translate(document, options, findings),
        Area::Network => network::translate(document, options, findings),
        Area::Volume => volume::translate(document, options, findings),
        Area::Compute => compute::translate(document, options, findings),
    };
    let items = translated.inspect_err(|refusal| findings.refuse(document, refusal)).unwrap_or_default();
    let is_refused = findings.entries[earlier..].iter().any(|finding| finding.verdict == Verdict::Refused);
    if is_refused { Vec::new() } else { items }
}

/// Adds the findings that depend on several documents.
pub(crate) fn review(inventory: &Inventory, options: &Options, findings: &mut Findings) {
    identity::review(inventory, options, findings);
    network::review(inventory, options, findings);
    volume::review(inventory, options, findings);
}
