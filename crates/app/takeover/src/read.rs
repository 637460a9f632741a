//! Reads the source into documents. A domain's reader sees the documents of those before it.

pub(crate) mod balancer;
pub mod compute;
pub mod identity;
pub mod image;
pub mod network;
pub mod volume;

use serde_json::{Value, json};

use crate::document::{Document, Inventory, ItemKind, Projects};
use crate::options::Options;
use crate::source::{Source, SourceError};

/// Reads the resources that `prepare` imports.
pub fn read_shared(source: &Source, options: &Options) -> Result<Inventory, SourceError> {
    let mut inventory = Inventory::default();
    identity::read_shared(source, options, &mut inventory)?;
    image::read_shared(source, options, &mut inventory)?;
    network::read_shared(source, options, &mut inventory)?;
    volume::read_shared(source, options, &mut inventory)?;
    compute::read_shared(source, options, &mut inventory)?;
    Ok(inventory)
}

/// Adds the resources of `projects` to an inventory that has the shared ones.
pub fn read_projects(
    source: &Source,
    options: &Options,
    projects: Projects<'_>,
    inventory: &mut Inventory,
) -> Result<(), SourceError> {
    identity::read_projects(source, options, projects, inventory)?;
    image::read_projects(source, options, projects, inventory)?;
    let octavia = balancer::Octavia::read(source, options)?;
    network::read_projects(source, options, projects, &octavia, inventory)?;
    octavia.read_projects(source, projects, inventory)?;
    volume::read_projects(source, options, projects, inventory)?;
    compute::read_projects(source, options, projects, inventory)
}

/// The document of the default quotas of `network`, or of `compute`, which has those of volumes too.
fn describe_defaults(source: &Source, id: &str, limits: &Value) -> Document {
    let body = json!({ "limits": limits, "mainstay:source": source.fingerprint() });
    Document { kind: ItemKind::DefaultQuota, id: id.to_owned(), project: None, body }
}
