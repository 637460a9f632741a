//! Adopts RBD images of OpenStack, and hands them back.
//!
//! The name of an image decides its owner: Cinder and Nova neither open nor delete one that has been renamed. Its
//! metadata stores the id of the current adoption, and a mark for each one that was handed back, so a late command does
//! nothing. Unlike epochs, these ids need no order, and stay valid if another cell adopts the image later.
//!
//! A snapshot is adopted as a clone of Cinder's RBD snapshot, which remains for a rollback.

use std::collections::BTreeMap;

use driver::adoption::{Adoption, AdoptionStep, EPHEMERAL_SUFFIX, is_plain_name};
use driver::pool::{display_name, is_shared_with_openstack};
use driver::{DriverError, VolumeId};
use futures_util::future::try_join;
use qemu::{Result, refused};

use super::clones::{CAPTURE, COPY, EXPORT};
use super::fencing::EPOCH_KEY;
use super::image::{ImageInfo, image_of, in_pool, unfinished, volume_name};
use super::{Ceph, USER};
use crate::qemu_img::bytes_of;

/// The metadata key of the current adoption's id.
const ADOPTION_KEY: &str = "mainstay.adoption";
/// An object that never exists. An attempt to remove it shows whether a pool is writable.
const ABSENT_OBJECT: &str = "mainstay-probe";
/// The prefix of all images of a cell in a shared pool.
const OWN_PREFIX: &str = "mainstay-";
const ACCESS_DENIED: &str = "Operation not permitted";

/// Executes one step of an adoption.
pub struct Adopter<'a> {
    ceph: &'a Ceph,
    adoption: &'a Adoption,
    /// The image while OpenStack owns it.
    foreign: String,
    /// The image while the cell owns it.
    own: String,
}

/// The images under both names. After an interrupted rename they are the same.
struct Images {
    foreign: Option<ImageInfo>,
    own: Option<ImageInfo>,
}

impl<'a> Adopter<'a> {
    /// Refuses a command that could rename one of the cell's own images.
    pub fn new(ceph: &'a Ceph, adoption: &'a Adoption) -> Result<Adopter<'a>> {
        let name = &adoption.source.name;
        let foreign = in_pool(&adoption.pool, name);
        if !is_shared_with_openstack(&adoption.pool) || !is_plain_name(name) || name.starts_with(OWN_PREFIX) {
            return Err(refused!("{foreign:?} is not an image of OpenStack"));
        }
        Ok(Adopter { ceph, adoption, foreign, own: image_of(&adoption.pool, adoption.volume) })
    }

    /// Executes the step, which may be repeated after any interruption.
    pub async fn execute(&self) -> Result<()> {
        self.check_cluster().await?;
        let result = match (self.adoption.step, self.adoption.snapshot_of) {
            (AdoptionStep::Probe, None) => Box::pin(self.probe()).await,
            (AdoptionStep::Probe, Some(_)) => Box::pin(self.find_snapshot(&self.foreign)).await.map(drop),
            (AdoptionStep::Adopt, None) => Box::pin(self.adopt()).await,
            (AdoptionStep::Adopt, Some(volume)) => Box::pin(self.clone_snapshot(volume)).await,
            (AdoptionStep::HandBack, None) => Box::pin(self.hand_back()).await,
            (AdoptionStep::HandBack, Some(_)) => Box::pin(self.remove_clone()).await,
            (AdoptionStep::LeavePlaceholder, _) => Box::pin(self.ceph.create(&self.foreign, 0)).await.map(drop),
        };
        result.map_err(explain_denial)
    }

    /// A mirror of the source's cluster has images of the same names.
    async fn check_cluster(&self) -> Result<()> {
        let Some(expected) = &self.adoption.source.fsid else { return Ok(()) };
        let actual = self.ceph.read_fsid().await?;
        if actual.eq_ignore_ascii_case(expected) {
            return Ok(());
        }
        Err(refused!(
            "the image {} is in the Ceph cluster {expected}, and this node uses {actual}. Connect the nodes to that \
             cluster, or use --copy-disks",
            self.foreign
        ))
    }

    async fn probe(&self) -> Result<()> {
        // This opens all parents too, such as an image in Glance's pool.
        let images = self.inspect().await?;
        if images.own.is_some() {
            return Err(self.adopted_by_another());
        }
        let info = images.foreign.ok_or_else(|| self.missing())?;
        self.check_image(&info)?;
        self.ceph.remove_object(display_name(&self.adoption.pool), ABSENT_OBJECT).await?;
        match &info.data_pool {
            Some(pool) => self.ceph.remove_object(pool, ABSENT_OBJECT).await,
            None => Ok(()),
        }
    }

    /// A smaller image is valid, since OpenStack rounds sizes up. Its attachment extends it.
    fn check_image(&self, info: &ImageInfo) -> Result<()> {
        let gib = self.adoption.gib;
        let obstacle = if info.id.is_empty() {
            "has RBD format 1. Convert it with `rbd migration`".to_owned()
        } else if info.has_feature("migrating") {
            "is being migrated. Finish that with `rbd migration commit`".to_owned()
        } else if info.mirroring.as_ref().is_some_and(|mirroring| mirroring.primary == Some(false)) {
            "is a read-only mirror. Connect the nodes to the primary cluster".to_owned()
        } else if info.bytes > bytes_of(gib)? {
            format!("has {} bytes, and the source shows {gib} GiB. Correct its size there", info.bytes)
        } else if info.bytes < bytes_of(gib)? && self.adoption.source.name.ends_with(EPHEMERAL_SUFFIX) {
            // No API shows further ephemeral disks, and the commit would delete them.
            "has less than the flavor's ephemeral space, so its server may have further such disks. Save their data on a volume, \
             and use --discard-ephemeral"
                .to_owned()
        } else {
            return Ok(());
        };
        Err(refused!("the image {} {obstacle}", self.foreign))
    }

    async fn adopt(&self) -> Result<()> {
        let images = self.inspect().await?;
        let image = match (&images.own, &images.foreign) {
            (Some(_), _) => &self.own,
            (None, Some(info)) => self.check_image(info).map(|()| &self.foreign)?,
            (None, None) => return Err(self.missing()),
        };
        let metadata = self.ceph.list_metadata(image).await?;
        let lock_holders = self.ceph.lock_holders(image).await?;
        if metadata.contains_key(&self.returned_key()) {
            return Err(refused!(VolumeInUse, "the image {} has since been handed back", self.foreign));
        }
        if images.own.is_none() {
            // The writes would wait for a lock holder that does not respond.
            self.ceph.blocklist(image, &lock_holders).await?;
            // It is from an earlier adoption, of this image or of one that Cinder has cloned.
            if metadata.contains_key(EPOCH_KEY) {
                self.ceph.remove_metadata(image, EPOCH_KEY).await?;
            }
            self.mark(image, ADOPTION_KEY).await?;
        } else if !self.is_current(&metadata) {
            return Err(self.adopted_by_another());
        } else if metadata.contains_key(EPOCH_KEY) {
            // The epoch is stored last, so the adoption is complete, and any client is a guest of the cell.
            return Ok(());
        }
        if images.foreign.is_some() {
            self.ceph.rename_with_repair(&self.adoption.pool, &self.adoption.source.name, &self.own_name()).await?;
        }
        // A rename does not affect clients that have the image open. The lock holders are fenced again, because
        // breaking their lock has shortened their entries in the blocklist.
        let watchers = self.ceph.watchers(&self.own).await?;
        self.ceph.blocklist(&self.own, &(&watchers | &lock_holders)).await?;
        self.ceph.store_epoch(&self.own, &self.adoption.attachment_epoch.to_string()).await
    }

    async fn hand_back(&self) -> Result<()> {
        let images = self.inspect().await?;
        let Some(own) = images.own else {
            // The command to adopt it may still be pending on another node.
            return if images.foreign.is_some() {
                self.mark(&self.foreign, &self.returned_key()).await
            } else {
                Ok(())
            };
        };
        if !self.is_current(&self.ceph.list_metadata(&self.own).await?) {
            return Ok(());
        }
        if images.foreign.is_some_and(|foreign| foreign.id != own.id) {
            return Err(refused!(
                "the source has created a new image {}, and the data is in {}. Stop the users of the new image, and \
                 rename or remove it with `rbd`",
                self.foreign,
                self.own
            ));
        }
        // No guest of the cell can write from here on, even on a partitioned node.
        self.ceph.acquire(&self.own, u64::MAX).await?;
        self.mark(&self.own, &self.returned_key()).await?;
        if own.snapshot_count > 0 {
            self.remove_own_snapshots().await?;
        }
        self.ceph.rename_with_repair(&self.adoption.pool, &self.own_name(), &self.adoption.source.name).await
    }

    /// Cinder and Nova cannot delete an image with snapshots that they do not know.
    async fn remove_own_snapshots(&self) -> Result<()> {
        for snapshot in self.ceph.snapshots(&self.own).await? {
            if [CAPTURE, COPY, EXPORT].iter().any(|prefix| snapshot.name.starts_with(prefix)) {
                self.ceph.remove_snapshot(&self.own, &snapshot.name).await?;
            }
        }
        Ok(())
    }

    /// The name of Cinder's RBD snapshot, which contains its id under every `snapshot_name_template`.
    async fn find_snapshot(&self, image: &str) -> Result<String> {
        let id = self.adoption.volume.to_string();
        let found = self.ceph.snapshots(image).await?.into_iter().find(|snapshot| snapshot.name.contains(&id));
        let missing = || refused!(DataMissing, "the image {image} has no snapshot {id}. Delete that in the source");
        found.map(|snapshot| snapshot.name).ok_or_else(missing)
    }

    async fn clone_snapshot(&self, volume: VolumeId) -> Result<()> {
        if self.ceph.info(&self.own).await?.is_some() {
            // A snapshot never changes, so the clone of any attempt has the right data.
            return self.mark(&self.own, ADOPTION_KEY).await;
        }
        let parent = image_of(&self.adoption.pool, volume);
        let name = self.find_snapshot(&parent).await?;
        let fresh = unfinished(&self.own);
        if !self.ceph.clone_snapshot(&parent, &name, &fresh).await? {
            return Err(refused!(DataMissing, "the snapshot {parent}@{name} was removed"));
        }
        self.mark(&fresh, ADOPTION_KEY).await?;
        self.ceph.finish(&self.own).await
    }

    async fn remove_clone(&self) -> Result<()> {
        if self.ceph.info(&self.own).await?.is_some() && !self.is_current(&self.ceph.list_metadata(&self.own).await?) {
            return Ok(());
        }
        self.ceph.remove(&self.own).await?;
        self.ceph.remove(&unfinished(&self.own)).await
    }

    async fn inspect(&self) -> Result<Images> {
        let (foreign, own) = try_join(self.ceph.info(&self.foreign), self.ceph.info(&self.own)).await?;
        Ok(Images { foreign, own })
    }

    /// Stores the id of this adoption under `key`.
    async fn mark(&self, image: &str, key: &str) -> Result<()> {
        let id = self.adoption.id.to_string();
        self.ceph.require("cannot mark the image", &["image-meta", "set", image, key, &id]).await.map(drop)
    }

    fn is_current(&self, metadata: &BTreeMap<String, String>) -> bool {
        metadata.get(ADOPTION_KEY) == Some(&self.adoption.id.to_string())
    }

    fn returned_key(&self) -> String {
        format!("mainstay.returned.{}", self.adoption.id)
    }

    fn own_name(&self) -> String {
        volume_name(&self.adoption.pool, self.adoption.volume)
    }

    fn missing(&self) -> DriverError {
        refused!(
            DataMissing,
            "the image {} does not exist. Check that the source still has the disk, and the pools in --nova-pool and \
             --cinder-pool, or use --copy-disks",
            self.foreign
        )
    }

    fn adopted_by_another(&self) -> DriverError {
        refused!(
            VolumeInUse,
            "another import has adopted the image {} as {}. Roll that import back. If its cell is gone, rename the \
             image back with `rbd`",
            self.foreign,
            self.own
        )
    }
}

/// Ceph does not name the pool to which it has denied access.
fn explain_denial(error: DriverError) -> DriverError {
    if !error.to_string().contains(ACCESS_DENIED) {
        return error;
    }
    refused!(
        StorageBackendFailed,
        "{error}. With `ceph auth caps`, grant client.{USER} `profile rbd` on the pool of the image, and \
         `profile rbd-read-only` on the pools of its parents, such as Glance's"
    )
}
