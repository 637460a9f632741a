//! The resources in a backup of the store, and the data outside the store that they refer to.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

use audit_archive::backup::BlockSelection;
use blobstore::{BlobRef, Sha256};
use identity::record::UserCredential;
use images::packs::PackPage;
use images::{Image, Object, ObjectState, Replica};
use members::Member;
use pki::Role;
use recycle_bin::BinEntry;
use serde::{Deserialize, Serialize};
use store::{Entry, Key, Record, Value};
use store_admin::copy::backup::{BackupError, Header, Reader};
use volumes::{ResourceKind, VolumeRecord};

use crate::text::count;

/// The number of resources in a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counts {
    /// All entries of the store.
    pub entries: u64,
    /// Servers.
    pub servers: u64,
    /// Operations in progress.
    pub operations: u64,
    /// Images with content, including those that only volumes, shelved servers and the recycle bin use.
    pub images: u64,
    /// Tenants' volume backups with content.
    pub volume_backups: u64,
    /// Volumes and their snapshots on the disks of nodes.
    pub volumes_on_nodes: u64,
    /// Volumes and their snapshots in pools.
    pub volumes_in_ceph: u64,
}

impl Counts {
    /// The tenants' data that control hosts never hold.
    pub fn on_nodes(&self) -> [String; 2] {
        [
            format!("the disks of guests ({}), which are on the nodes", count(self.servers, "server")),
            format!(
                "volumes and their snapshots ({} on nodes, {} in pools)",
                self.volumes_on_nodes, self.volumes_in_ceph
            ),
        ]
    }
}

/// An image or a volume backup.
#[derive(Clone, Debug)]
pub struct StoredContent {
    /// Its type, name and id. The name is quoted and escaped.
    pub description: String,
    /// Whether it is a volume backup.
    pub is_volume_backup: bool,
    /// The blobs that it needs.
    pub blobs: Vec<BlobRef>,
}

/// Counts `contents` by type: `2 images and 1 volume backup`.
pub fn describe(contents: &[&StoredContent]) -> String {
    let backups = contents.iter().filter(|content| content.is_volume_backup).count() as u64;
    format!("{} and {}", count(contents.len() as u64 - backups, "image"), count(backups, "volume backup"))
}

/// A summary of a backup of the store.
pub struct Inventory {
    /// The backup's metadata.
    pub header: Header,
    /// Its resources.
    pub counts: Counts,
    /// The ids of the keys that decrypt its secrets.
    pub secrets_keys: BTreeSet<String>,
    /// The members other than nodes.
    pub control_members: Vec<(Role, String)>,
    /// By the id of the image record.
    contents: BTreeMap<String, StoredContent>,
    /// The packs in each page, and the pages of each streamed backup by the id of its image record.
    pages: BTreeMap<String, Vec<BlobRef>>,
    page_ids: BTreeMap<String, Vec<String>>,
    /// The descriptions of volume backups, by the id of their image record.
    volume_backups: BTreeMap<String, String>,
    /// The server backup of each of its volume backups, by the id of their image record.
    server_backups: BTreeMap<String, String>,
    /// The image services with a replica of each blob.
    pub(crate) holders: BTreeMap<Sha256, Vec<String>>,
    /// A bucket with a replica of each blob.
    pub(crate) buckets: BTreeMap<Sha256, String>,
    pub(crate) unreadable_images: u64,
    pub(crate) audit_blocks: BlockSelection,
}

fn is_in<R: Record>(key: &Key) -> bool {
    key.as_bytes().starts_with(R::TABLE.as_bytes())
}

pub(crate) fn decode<R: Record>(key: &Key, entry: &Entry) -> Option<R> {
    if is_in::<R>(key) { R::decode_entry(entry).ok().map(|(record, _)| record) } else { None }
}

impl Inventory {
    /// Reads an entire backup.
    ///
    /// # Errors
    /// If it is incomplete, or this release cannot restore it.
    pub fn read(from: impl Read) -> Result<Inventory, BackupError> {
        let mut reader = Reader::open(from)?;
        let mut inventory = Inventory {
            header: reader.header.clone(),
            counts: Counts::default(),
            secrets_keys: BTreeSet::new(),
            control_members: Vec::new(),
            contents: BTreeMap::new(),
            pages: BTreeMap::new(),
            page_ids: BTreeMap::new(),
            volume_backups: BTreeMap::new(),
            server_backups: BTreeMap::new(),
            holders: BTreeMap::new(),
            buckets: BTreeMap::new(),
            unreadable_images: 0,
            audit_blocks: BlockSelection::default(),
        };
        loop {
            let page = reader.page()?;
            if page.is_empty() {
                break;
            }
            page.iter().for_each(|(key, entry)| inventory.add(key, entry));
        }
        let pages = std::mem::take(&mut inventory.pages);
        for (image, ids) in std::mem::take(&mut inventory.page_ids) {
            if let Some(content) = inventory.contents.get_mut(&image) {
                content.blobs.extend(ids.iter().filter_map(|id| pages.get(id)).flatten());
                inventory.unreadable_images += u64::from(ids.iter().any(|id| !pages.contains_key(id)));
            }
        }
        for (image, description) in std::mem::take(&mut inventory.volume_backups) {
            if let Some(content) = inventory.contents.get_mut(&image) {
                (content.description, content.is_volume_backup) = (description, true);
                inventory.counts.volume_backups += 1;
            }
        }
        inventory.counts.images = inventory.contents.len() as u64 - inventory.counts.volume_backups;
        Ok(inventory)
    }

    fn add(&mut self, key: &Key, entry: &Entry) {
        self.counts.entries += 1;
        self.counts.servers += u64::from(is_in::<servers::Server>(key));
        self.counts.operations += u64::from(is_in::<coordinator::Operation>(key));
        self.add_references(key, entry);
    }

    /// Adds the blobs and keys that an undo needs. The bin's keys sort first, so an image that exists replaces its copy.
    fn add_deleted(&mut self, deleted: BinEntry, entry: &Entry) {
        let existing = self.counts.clone();
        for saved in deleted.records {
            self.add_references(&saved.key, &Entry { value: Value::Record(saved.value), ..*entry });
        }
        self.counts = existing;
    }

    fn add_references(&mut self, key: &Key, entry: &Entry) {
        if let Some(image) = decode::<Image>(key, entry) {
            let description = format!("image {:?} ({})", image.name.as_deref().unwrap_or_default(), image.id);
            let content = StoredContent { description, is_volume_backup: false, blobs: image.blobs() };
            self.contents.extend((!content.blobs.is_empty()).then(|| (image.id.to_string(), content)));
            self.page_ids.extend(image.layout.packs.map(|packs| (image.id.to_string(), packs.pages)));
        } else if let Some(page) = decode::<PackPage>(key, entry) {
            self.pages.insert(page.id(), page.blobs().collect());
        } else if let Some(deleted) = decode::<BinEntry>(key, entry) {
            self.add_deleted(deleted, entry);
        } else if is_in::<Image>(key) || is_in::<BinEntry>(key) {
            self.unreadable_images += 1;
        } else if let Some(replica) = decode::<Replica>(key, entry) {
            self.holders.entry(replica.hash).or_default().push(replica.holder);
        } else if let Some(object) = decode::<Object>(key, entry).filter(|it| it.state == ObjectState::Complete) {
            self.buckets.insert(object.hash, object.bucket);
        } else if let Some(volume) = decode::<VolumeRecord>(key, entry) {
            self.add_volume(&volume);
        } else if let Some(credential) = decode::<UserCredential>(key, entry) {
            self.secrets_keys.insert(secrets::key_id(&credential.encrypted).to_owned());
        } else if let Some(payload) = decode::<key_manager::EncryptedPayload>(key, entry) {
            self.secrets_keys.insert(secrets::key_id(&payload.encrypted).to_owned());
        } else if let Some(chunk) = decode::<importer::journal::Chunk>(key, entry) {
            self.secrets_keys.insert(secrets::key_id(&chunk.encrypted).to_owned());
        } else if let Some(config) = decode::<identity::record::DomainConfig>(key, entry) {
            self.secrets_keys.extend(config.encrypted_password.as_deref().map(|it| secrets::key_id(it).to_owned()));
        } else if let Some(provider) = decode::<identity::record::IdentityProvider>(key, entry) {
            self.secrets_keys.extend(provider.encrypted_secret().map(|it| secrets::key_id(it).to_owned()));
        } else if let Some(state) = decode::<servers::firmware_state::FirmwareStateRecord>(key, entry) {
            self.secrets_keys.insert(secrets::key_id(&state.key).to_owned());
        } else if let Some(file) = decode::<balancers::tls_file::TlsFile>(key, entry) {
            self.secrets_keys.extend(file.encrypted_key.as_deref().map(|it| secrets::key_id(it).to_owned()));
        } else if let Some(member) = decode::<Member>(key, entry).filter(|member| member.role != Role::Agent) {
            self.control_members.push((member.role, member.name));
        } else if let Some(blocks) = BlockSelection::of_head(key, entry) {
            self.audit_blocks = blocks;
        }
    }

    fn add_volume(&mut self, volume: &VolumeRecord) {
        self.secrets_keys.extend(volume.encryption.as_ref().map(|it| secrets::key_id(&it.key).to_owned()));
        if volume.resource_kind() == ResourceKind::Backups {
            let description = format!("volume backup {:?} ({})", volume.name, volume.id);
            self.volume_backups.extend(volume.image.as_ref().map(|origin| (origin.image.clone(), description)));
            let parent = volume.as_backup().and_then(|backup| backup.server_backup);
            self.server_backups.extend(parent.map(|image| (volume.id.to_string(), image.to_string())));
        } else if volume.host().is_some() {
            self.counts.volumes_on_nodes += 1;
        } else if volume.node.is_some() {
            self.counts.volumes_in_ceph += 1;
        }
    }

    /// The blobs of all images and volume backups.
    pub(crate) fn blobs(&self) -> BTreeSet<BlobRef> {
        self.contents.values().flat_map(|content| content.blobs.iter().copied()).collect()
    }

    /// The images and volume backups that need a blob for which `is_affected` is true.
    pub fn users_of(&self, is_affected: impl Fn(Sha256) -> bool) -> Vec<&StoredContent> {
        self.contents.values().filter(|content| content.blobs.iter().any(|blob| is_affected(blob.hash))).collect()
    }

    /// Their ids, and those of the server backups that they are part of.
    pub fn list_users_of(&self, is_affected: impl Fn(Sha256) -> bool) -> BTreeSet<String> {
        let users = self.contents.iter().filter(|(_, content)| content.blobs.iter().any(|blob| is_affected(blob.hash)));
        users.flat_map(|(id, _)| [Some(id), self.server_backups.get(id)]).flatten().cloned().collect()
    }

    /// One line for each image and volume backup that needs a blob in `reasons`.
    pub(crate) fn explain(&self, reasons: &BTreeMap<Sha256, String>) -> Vec<String> {
        let line = |content: &StoredContent| {
            let reason = content.blobs.iter().find_map(|blob| reasons.get(&blob.hash))?;
            Some(format!("the content of the {}: {reason}", content.description))
        };
        self.contents.values().filter_map(line).collect()
    }
}
