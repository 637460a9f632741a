//! Volumes, snapshots and backups share one record type, under separate paths. Their common handlers are generic over a
//! [`Collection`].

use api::list::SEARCH;
use api::{Param, Parameters};
use volumes::ResourceKind;

use crate::query::{CONSUMES_QUOTA, LIST, PAGE};

/// The kind of resource under a path.
pub(crate) trait Collection: Send + Sync + 'static {
    /// Its kind in the store.
    const RESOURCE_KIND: ResourceKind;
    /// The key of its lists in responses.
    const PLURAL: &'static str;
    /// The route that deletes one, as the name of a span.
    const DELETE_ROUTE: &'static str;
    /// The query parameters of its lists.
    type ListParameters: Parameters;
}

/// Volumes.
pub(crate) struct VolumeCollection;

impl Collection for VolumeCollection {
    const RESOURCE_KIND: ResourceKind = ResourceKind::Volumes;
    const PLURAL: &'static str = "volumes";
    const DELETE_ROUTE: &'static str = "DELETE /volumes/{id}";
    type ListParameters = VolumeListParameters;
}

/// Snapshots of volumes.
pub(crate) struct SnapshotCollection;

impl Collection for SnapshotCollection {
    const RESOURCE_KIND: ResourceKind = ResourceKind::Snapshots;
    const PLURAL: &'static str = "snapshots";
    const DELETE_ROUTE: &'static str = "DELETE /snapshots/{id}";
    type ListParameters = SnapshotListParameters;
}

/// Backups of volumes.
pub(crate) struct BackupCollection;

impl Collection for BackupCollection {
    const RESOURCE_KIND: ResourceKind = ResourceKind::Backups;
    const PLURAL: &'static str = "backups";
    const DELETE_ROUTE: &'static str = "DELETE /backups/{id}";
    type ListParameters = BackupListParameters;
}

/// The query parameters of the volume list. Since 3.31 all others are rejected.
pub(crate) struct VolumeListParameters;

impl Parameters for VolumeListParameters {
    const ALL: &'static [Param] = &LIST;
}

/// The same for snapshots.
pub(crate) struct SnapshotListParameters;

impl Parameters for SnapshotListParameters {
    const ALL: &'static [Param] = &[
        Param::new("all_tenants", "Snapshots of all projects. Ignored unless the caller is an administrator."),
        Param::new("project_id", "The project, with `all_tenants`."),
        Param::new("name", "The name."),
        Param::new("name~", "A part of the name. Since 3.34."),
        SEARCH,
        Param::new("status", "The status."),
        Param::new("status~", "A part of the status. Since 3.34."),
        Param::new("volume_id", "The volume that it was taken of."),
        Param::new("size", "GiB."),
        Param::new("user_id", "The user that created it."),
        Param::new("metadata", "Items of metadata that it has: `{'key': 'value'}`. Since 3.22."),
        CONSUMES_QUOTA,
        Param::new("created_at", "The range of the creation time: `gt:TIME,lt:TIME`. Since 3.60."),
        Param::new("updated_at", "The same for the update time. Since 3.60."),
        PAGE[0],
        PAGE[1],
        PAGE[2],
        PAGE[3],
        PAGE[4],
        PAGE[5],
        PAGE[6],
    ];
}

/// The same for backups.
pub(crate) struct BackupListParameters;

impl Parameters for BackupListParameters {
    const ALL: &'static [Param] = &[
        Param::new("all_tenants", "Backups of all projects. Ignored unless the caller is an administrator."),
        Param::new("project_id", "The project, with `all_tenants`."),
        Param::new("name", "The name."),
        Param::new("name~", "A part of the name. Since 3.34."),
        SEARCH,
        Param::new("status", "The status."),
        Param::new("status~", "A part of the status. Since 3.34."),
        Param::new("volume_id", "The volume that was backed up."),
        Param::new("size", "GiB."),
        Param::new("user_id", "The user that created it."),
        Param::new("created_at", "The range of the creation time: `gt:TIME,lt:TIME`. Since 3.60."),
        Param::new("updated_at", "The same for the update time. Since 3.60."),
        PAGE[0],
        PAGE[1],
        PAGE[2],
        PAGE[3],
        PAGE[4],
        PAGE[5],
        PAGE[6],
    ];
}
