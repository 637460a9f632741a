//! The block storage API, compatible with Cinder v3 with microversions.
//!
//! Handlers are thin: each decodes the request, identifies the caller, calls one function of the cloud layer, and
//! encodes the result. [`discovery`] is served at `/volume`, [`routes`] at `/volume/v3`. Every path exists twice:
//! clients may put their project's id before the resource.
//!
//! - [`records`], [`list`], [`metadata`], [`action`]: volumes. [`info`]: a volume with its status; [`wire`]: the same
//!   as JSON.
//! - [`snapshots`], [`backups`]: point-in-time copies. [`collection`]: the code shared by all three. [`image`]:
//!   uploading volumes as images.
//! - [`hints`]: scheduler hints. [`attachments`]: attachments, read-only. [`filters`]: the filters of lists.
//! - [`transfers`]: volume transfers between projects. [`messages`]: failed operations.
//! - [`types`], [`qos`], [`hosts`], [`quotas`]: the supporting resources.
//! - [`unsupported`]: empty lists for unsupported resources.
//!
//! Not supported: groups and multi-attach volumes; requests for them are rejected with a specific error. Attachments
//! are changed through the compute API.

mod action;
mod attachments;
mod backups;
mod collection;
mod common;
mod encryption;
mod fault;
mod fields;
mod filters;
mod hints;
mod hosts;
mod image;
mod info;
mod list;
mod messages;
mod metadata;
mod qos;
mod query;
mod quotas;
mod records;
mod refused;
mod server_image;
mod snapshots;
#[cfg(test)]
mod tests;
mod transfers;
mod types;
mod unsupported;
mod versions;
mod wire;

use std::sync::Arc;

use ::servers::Servers;
use api::{Dialect, Microversion, Repeat, ReplayPath, Routes};
use http::StatusCode;
use images::Images;
use names::Directory;
use store::{CommitHook, Hookable, Record};
use telemetry::Ring;
use volumes::{VolumeRecord, Volumes};

use crate::collection::VolumeCollection;

/// The oldest microversion, used for clients that name none.
pub const VERSION_MIN: Microversion = Microversion(3, 0);
/// The newest microversion whose semantics hold for everything served here. Versions up to it added unsupported
/// resources, and the changes that the handlers implement. Later ones cover iSCSI targets and transfers of keys.
pub const VERSION_MAX: Microversion = Microversion(3, 68);

/// The shared state of all handlers. Share it in an [`Arc`].
#[derive(Clone)]
pub struct BlockStorage {
    /// Volumes, snapshots, backups, types and quotas.
    pub volumes: Volumes,
    /// Servers, for `os-force_detach` only.
    pub servers: Servers,
    /// The image service that volumes are uploaded to.
    pub images: Arc<Images>,
    /// The directory of running processes.
    pub directory: Arc<Directory>,
    /// The buffer for trace spans.
    pub ring: Arc<Ring>,
}

impl Hookable for BlockStorage {
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> BlockStorage {
        BlockStorage {
            volumes: self.volumes.with_commit_hook(commit_hook),
            servers: self.servers.with_commit_hook(commit_hook),
            ..self.clone()
        }
    }
}

/// The versions, without a token: for `/volume`.
pub fn discovery() -> Routes<Arc<BlockStorage>> {
    Routes::new(Dialect::Cinder).get("/", versions::choose)
}

/// The API: for `/volume/v3`.
pub fn routes() -> Routes<Arc<BlockStorage>> {
    Routes::new(Dialect::Cinder)
        .microversions("volume", VERSION_MIN, VERSION_MAX)
        .titled("Volume")
        .get("/", versions::all)
        .merge(unsupported::default_types())
        .merge(resources(""))
        .merge(resources(&format!("/{{{}}}", common::PROJECT)))
}

/// All resources, below `at`.
fn resources(at: &str) -> Routes<Arc<BlockStorage>> {
    let path = |rest: &str| format!("{at}{rest}");
    let (volumes, metadata, action) = (path("/volumes"), path("/volumes/{id}/metadata"), path("/volumes/{id}/action"));
    Routes::new(Dialect::Cinder)
        .get(&volumes, list::brief::<VolumeCollection>)
        .post(&volumes, records::create, Repeat::creates(VolumeRecord::TABLE, StatusCode::ACCEPTED))
        .get(&path("/volumes/detail"), list::detail::<VolumeCollection>)
        .get(&path("/volumes/summary"), list::summary)
        .get(&path("/volumes/{id}"), records::show::<VolumeCollection>)
        .put(&path("/volumes/{id}"), records::update)
        .delete(&path("/volumes/{id}"), records::delete)
        .get(&metadata, metadata::list::<VolumeCollection>)
        .post(&metadata, metadata::merge::<VolumeCollection>, Repeat::updates(ReplayPath::Same))
        .put(&metadata, metadata::replace::<VolumeCollection>)
        .get(&path("/volumes/{id}/metadata/{key}"), metadata::show::<VolumeCollection>)
        .put(&path("/volumes/{id}/metadata/{key}"), metadata::set::<VolumeCollection>)
        .delete(&path("/volumes/{id}/metadata/{key}"), metadata::remove::<VolumeCollection>)
        .post(&action, action::action, Repeat::custom())
        .takes(Some(action::BODY), None)
        .replay(&action, action::replay)
        .get(&path("/resource_filters"), filters::list)
        .merge(attachments::routes(at))
        .merge(snapshots::routes(at))
        .merge(backups::routes(at))
        .merge(types::routes(at))
        .merge(encryption::routes(at))
        .merge(qos::routes(at))
        .merge(hosts::routes(at))
        .merge(quotas::routes(at))
        .merge(transfers::routes(at))
        .merge(messages::routes(at))
        .merge(unsupported::routes(at))
        .refusing(at, refused::ALL)
}
