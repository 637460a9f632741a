//! Reads Cinder, and adds to each volume and snapshot the location of its data.

mod backends;

use std::collections::BTreeMap;

use backends::Backends;
use serde_json::{Value, json};

use crate::document::{Document, Inventory, ItemKind, Projects};
use crate::options::Options;
use crate::source::{Call, Service, Source, SourceError, parallel_map};

/// Of a volume or snapshot that is adopted: its `pool`, `image` and `fsid`.
pub(crate) const RBD: &str = "mainstay:rbd";
/// Of a volume: the name of its backend, if Cinder does not describe that.
pub(crate) const UNKNOWN_BACKEND: &str = "mainstay:unknown_backend";
/// Of a volume: the id of its type, which Cinder shows only since 3.63.
pub(crate) const TYPE_ID: &str = "mainstay:type_id";
/// Of a volume: the project of the snapshot that it was created from.
pub(crate) const SNAPSHOT_PROJECT: &str = "mainstay:snapshot_project";
/// Of a type: the Ceph pools of the backends that it names.
pub(crate) const POOLS: &str = "mainstay:pools";
/// Of a type: the projects that have access.
pub(crate) const ACCESS: &str = "mainstay:access";
/// Of a type: its encryption.
pub(crate) const ENCRYPTION: &str = "mainstay:encryption";
/// Of a type: whether requests without a type get it.
pub(crate) const IS_DEFAULT: &str = "mainstay:is_default";
/// Of a quota: the ids of all types, by name.
pub(crate) const TYPE_IDS: &str = "mainstay:type_ids";
/// The project of a volume.
pub(crate) const VOLUME_OWNER: &str = "os-vol-tenant-attr:tenant_id";
/// The project of a snapshot.
pub(crate) const SNAPSHOT_OWNER: &str = "os-extended-snapshot-attributes:project_id";

/// A list of resources that projects own.
struct Collection {
    kind: ItemKind,
    name: &'static str,
    /// The member with the project.
    owner: &'static str,
}

const VOLUMES: Collection = Collection { kind: ItemKind::Volume, name: "volumes", owner: VOLUME_OWNER };
const SNAPSHOTS: Collection = Collection { kind: ItemKind::Snapshot, name: "snapshots", owner: SNAPSHOT_OWNER };
const BACKUPS: Collection =
    Collection { kind: ItemKind::VolumeBackup, name: "backups", owner: "os-backup-project-attr:project_id" };
const GROUPS: Collection = Collection { kind: ItemKind::VolumeGroup, name: "groups", owner: "project_id" };

impl Collection {
    fn read(&self, source: &Source, projects: Projects<'_>) -> Result<Vec<Document>, SourceError> {
        let call = Call::volume(format!("{}/detail", self.name)).query("all_tenants", 1);
        let bodies = match projects {
            Projects::All => source.list(call, self.name)?,
            Projects::Only(ids) => source.list_by(call, self.name, "project_id", ids)?,
        };
        let mut documents = Vec::new();
        for body in bodies {
            let project = require_text(self.kind, &body, self.owner)?;
            if projects.contains(&project) {
                documents.push(Document { project: Some(project), ..to_document(self.kind, body)? });
            }
        }
        Ok(documents)
    }
}

pub(super) fn read_shared(source: &Source, options: &Options, inventory: &mut Inventory) -> Result<(), SourceError> {
    if !source.has_service(Service::Volume) {
        return Ok(());
    }
    for body in source.list(Call::volume("qos-specs"), "qos_specs")? {
        inventory.insert(to_document(ItemKind::VolumeQos, body)?);
    }
    let backends = Backends::read(source, options)?;
    let default = source.find(Call::volume("types/default"))?.unwrap_or_default();
    let types = source.list(Call::volume("types").query("is_public", "None"), "volume_types")?;
    for mut document in parallel_map(&types, |body| read_type(source, body))? {
        let backend = document.body["extra_specs"][importer::volume::BACKEND_NAME].as_str();
        document.body[POOLS] = json!(backend.map(|name| backends.list_pools(name)));
        document.body[IS_DEFAULT] = json!(default["volume_type"]["id"] == document.id);
        inventory.insert(document);
    }
    let type_ids = json!(index_types(inventory));
    let projects: Vec<String> = inventory.of_kind(ItemKind::Project).map(|project| project.id.clone()).collect();
    // Cinder has no list of quotas.
    let quotas = parallel_map(&projects, |project| source.find(Call::volume("os-quota-sets").segment(project)))?;
    for (id, quota) in projects.into_iter().zip(quotas) {
        // The project may have been deleted since it was listed.
        let Some(quota) = quota else { continue };
        let malformed = || SourceError::malformed(format!("Cinder's quota of {id}"), "it has no quota_set");
        let mut body = quota.get("quota_set").filter(|set| set.is_object()).ok_or_else(malformed)?.clone();
        body[TYPE_IDS] = type_ids.clone();
        inventory.insert(Document { kind: ItemKind::VolumeQuota, id, project: None, body });
    }
    Ok(())
}

fn read_type(source: &Source, body: &Value) -> Result<Document, SourceError> {
    let mut document = to_document(ItemKind::VolumeType, body.clone())?;
    let call = Call::volume("types").segment(&document.id);
    document.body[ENCRYPTION] = source.get(call.clone().segment("encryption"))?;
    if body["is_public"] == false {
        let access = source.list(call.segment("os-volume-type-access"), "volume_type_access")?;
        document.body[ACCESS] = access.iter().map(|entry| entry["project_id"].clone()).collect();
    }
    Ok(document)
}

pub(super) fn read_projects(
    source: &Source,
    options: &Options,
    projects: Projects<'_>,
    inventory: &mut Inventory,
) -> Result<(), SourceError> {
    if !source.has_service(Service::Volume) {
        return Ok(());
    }
    let mut volumes = VOLUMES.read(source, projects)?;
    let snapshots = SNAPSHOTS.read(source, projects)?;
    if !volumes.is_empty() {
        Backends::read(source, options)?.locate(source, &mut volumes)?;
    }
    let type_ids = index_types(inventory);
    let owners: BTreeMap<&str, &Value> =
        snapshots.iter().map(|it| (it.id.as_str(), &it.body[SNAPSHOT_OWNER])).collect();
    for mut volume in volumes {
        volume.body[TYPE_ID] = json!(volume.body["volume_type"].as_str().and_then(|name| type_ids.get(name)));
        if let Some(id) = volume.body["snapshot_id"].as_str() {
            volume.body[SNAPSHOT_PROJECT] = match owners.get(id) {
                Some(owner) => (*owner).clone(),
                None if projects == Projects::All => Value::Null,
                None => {
                    let found = source.find(Call::volume("snapshots").segment(id))?.unwrap_or_default();
                    found["snapshot"][SNAPSHOT_OWNER].clone()
                }
            };
        }
        inventory.insert(volume);
    }
    for mut snapshot in snapshots {
        let volume = snapshot.body["volume_id"].as_str().and_then(|id| inventory.get(ItemKind::Volume, id));
        if let Some(location) = volume.and_then(|volume| volume.body.get(RBD)) {
            snapshot.body[RBD] = location.clone();
        }
        inventory.insert(snapshot);
    }
    inventory.extend(BACKUPS.read(source, projects)?);
    inventory.extend(GROUPS.read(source, projects)?);
    Ok(())
}

/// The ids of the types, by name.
fn index_types(inventory: &Inventory) -> BTreeMap<String, String> {
    inventory.of_kind(ItemKind::VolumeType).map(|document| (document.name().to_owned(), document.id.clone())).collect()
}

fn to_document(kind: ItemKind, body: Value) -> Result<Document, SourceError> {
    Ok(Document { kind, id: require_text(kind, &body, "id")?, project: None, body })
}

fn require_text(kind: ItemKind, body: &Value, member: &str) -> Result<String, SourceError> {
    let cause = || format!("it lacks {member}. Check that Cinder's policy shows that to administrators");
    body[member].as_str().map(str::to_owned).ok_or_else(|| SourceError::malformed(format!("Cinder's {kind}"), cause()))
}
