//! RBD images: their names, creation and removal. An argument `image` is `POOL/NAME`. An argument `pool` is a pool's id.

use std::path::PathBuf;

use driver::VolumeId;
use driver::pool::{display_name, is_shared_with_openstack};
use futures_util::future::try_join;
use qemu::{RbdImage, Result, failed};
use serde::Deserialize;

use super::session::Request;
use super::{Ceph, EXISTS, INVALID, NOT_FOUND, read};
use crate::capture::ToolDisk;
use crate::qemu_img::{QemuImg, bytes_of};

/// The prefix of a volume's image name, followed by its id.
const VOLUME: &str = "volume-";
/// The same in a pool that OpenStack uses too. Cinder deletes `volume-ID`, and Nova every name that begins with an id.
pub(super) const SHARED_VOLUME: &str = "mainstay-volume-";
/// The prefix of a copy of one of the cloud's images, from which volumes are cloned.
pub(crate) const CACHED: &str = "mainstay-image-";

/// The description of an image.
#[derive(Deserialize)]
pub(crate) struct ImageInfo {
    /// It survives a rename. An image of format 1 has none.
    #[serde(default)]
    pub(super) id: String,
    #[serde(rename = "size")]
    pub(crate) bytes: u64,
    /// Including deleted snapshots that clones still use.
    #[serde(default)]
    pub(super) snapshot_count: u64,
    #[serde(default)]
    features: Vec<String>,
    #[serde(default)]
    op_features: Vec<String>,
    pub(super) parent: Option<Parent>,
    /// The name of the pool with its data, if that is another one.
    pub(super) data_pool: Option<String>,
    pub(super) mirroring: Option<Mirroring>,
}

/// The replication of an image between clusters.
#[derive(Deserialize)]
pub(super) struct Mirroring {
    /// Absent while it is disabled.
    pub(super) primary: Option<bool>,
}

/// The image from which another was cloned. It may be in the trash.
#[derive(Clone, Deserialize)]
pub(super) struct Parent {
    pub(super) pool: String,
    pub(super) image: String,
    pub(super) snapshot: String,
    pub(super) id: String,
}

impl ImageInfo {
    pub(crate) fn has_feature(&self, name: &str) -> bool {
        self.features.iter().chain(&self.op_features).any(|feature| feature == name)
    }
}

/// The image of a volume.
pub(crate) fn image_of(pool: &str, volume: VolumeId) -> String {
    in_pool(pool, &volume_name(pool, volume))
}

/// The image with this name.
pub(crate) fn in_pool(pool: &str, name: &str) -> String {
    format!("{}/{name}", display_name(pool))
}

pub(super) fn volume_name(pool: &str, volume: VolumeId) -> String {
    format!("{}{volume}", volume_prefix(pool))
}

pub(super) fn volume_prefix(pool: &str) -> &'static str {
    if is_shared_with_openstack(pool) { SHARED_VOLUME } else { VOLUME }
}

/// The temporary name of an image under construction.
pub(crate) fn unfinished(image: &str) -> String {
    format!("{image}.new")
}

/// The temporary name of an image that a revert has replaced.
pub(crate) fn replaced(image: &str) -> String {
    format!("{image}.old")
}

impl Ceph {
    /// Describes an image; `None` if it does not exist.
    pub(crate) async fn info(&self, image: &str) -> Result<Option<ImageInfo>> {
        self.inspect(&[image]).await
    }

    /// The same for the image that these arguments select.
    pub(super) async fn inspect(&self, image: &[&str]) -> Result<Option<ImageInfo>> {
        let arguments = [&["info", "--format", "json"], image].concat();
        self.unless("cannot inspect the volume", NOT_FOUND, &arguments).await?.map(|text| read(&text)).transpose()
    }

    /// The size of an image in bytes; `None` if it does not exist.
    pub(crate) async fn read_size(&self, image: &str) -> Result<Option<u64>> {
        self.try_request("cannot inspect the volume", image, Request::Size).await
    }

    /// The names of the images in a pool, without those in its trash.
    pub(crate) async fn names(&self, pool: &str) -> Result<Vec<String>> {
        read(&self.require("cannot list the pool", &["ls", "--format", "json", display_name(pool)]).await?)
    }

    /// The volumes in a pool.
    pub async fn volumes(&self, pool: &str) -> Result<Vec<VolumeId>> {
        Ok(self
            .names(pool)
            .await?
            .iter()
            .filter_map(|name| name.strip_prefix(volume_prefix(pool))?.parse().ok())
            .collect())
    }

    /// Creates an empty image. Returns false if it exists.
    pub(crate) async fn create(&self, image: &str, gib: u64) -> Result<bool> {
        let size = format!("{gib}G");
        Ok(self.unless("cannot create the volume", EXISTS, &["create", "--size", &size, image]).await?.is_some())
    }

    /// Ensures that an image has at least this size. Returns whether it exists.
    pub(crate) async fn grow(&self, image: &str, gib: u64) -> Result<bool> {
        let Some(bytes) = self.read_size(image).await? else { return Ok(false) };
        if bytes < bytes_of(gib)? {
            let size = format!("{gib}G");
            self.require("cannot extend the volume", &["resize", "--no-progress", "--size", &size, image]).await?;
        }
        Ok(true)
    }

    /// The same, without a query, for an unused image that is expected to be smaller.
    pub(crate) async fn grow_smaller(&self, image: &str, gib: u64) -> Result<()> {
        let size = format!("{gib}G");
        // The tool refuses a size that is not larger.
        match self
            .unless("cannot extend the volume", INVALID, &["resize", "--no-progress", "--size", &size, image])
            .await?
        {
            Some(_) => Ok(()),
            None => self.grow(image, gib).await.map(drop),
        }
    }

    /// Renames a completed image to its final name.
    pub(crate) async fn finish(&self, image: &str) -> Result<()> {
        self.ensure("cannot create the volume", EXISTS, &["rename", &unfinished(image), image]).await
    }

    pub(crate) async fn rename(&self, image: &str, to: &str) -> Result<()> {
        self.require("cannot rename the volume", &["rename", image, to]).await.map(drop)
    }

    /// Renames the image with the name `from`, also if an earlier attempt was interrupted.
    ///
    /// Ceph writes the object `rbd_id.TO`, updates the pool's directory, and removes `rbd_id.FROM`. In between, both
    /// names open the image, and every rename fails. The directory shows which object is the spare one.
    pub(super) async fn rename_with_repair(&self, pool: &str, from: &str, to: &str) -> Result<()> {
        let old = in_pool(pool, from);
        let new = in_pool(pool, to);
        if self.unless("cannot rename the volume", EXISTS, &["rename", &old, &new]).await?.is_some() {
            return Ok(());
        }
        let (old_info, new_info) = try_join(self.info(&old), self.info(&new)).await?;
        if old_info.zip(new_info).is_none_or(|(one, other)| one.id != other.id) {
            return Err(failed!("cannot rename the image {old}: {new} is another image"));
        }
        if self.names(pool).await?.iter().any(|name| name == to) {
            return self.remove_object(display_name(pool), &format!("rbd_id.{from}")).await;
        }
        self.remove_object(display_name(pool), &format!("rbd_id.{to}")).await?;
        self.rename(&old, &new).await
    }

    /// Removes an image with its snapshots. One that has clones moves to the trash, and Ceph removes it with the last.
    pub(crate) async fn remove(&self, image: &str) -> Result<()> {
        self.remove_image(image, true).await
    }

    /// The same in a pool that blocks writes, where only the commands that remove something can open an image. Its
    /// metadata is unreadable there, so only the clients that Ceph knows are fenced.
    pub(crate) async fn remove_from_full_pool(&self, image: &str) -> Result<()> {
        let watchers = self.watchers(image).await?;
        let lock_holders = self.lock_holders(image).await?;
        self.blocklist(image, &(&watchers | &lock_holders)).await?;
        self.remove_image(image, false).await
    }

    async fn remove_image(&self, image: &str, can_shrink: bool) -> Result<()> {
        let cannot = "cannot remove the volume";
        let info = self.info(image).await?;
        let existed = info.is_some();
        if let Some(info) = info.filter(|info| info.snapshot_count > 0) {
            if !self.unprotect_snapshots(image).await? {
                return self.retain_parent(image, &info).await;
            }
            self.ensure(cannot, NOT_FOUND, &["snap", "purge", "--no-progress", image]).await?;
            // Frees the data that is newer than the clones. Shrinking a clone would copy its parent's data instead.
            if can_shrink && info.has_feature("clone-parent") && info.parent.is_none() && info.bytes > 0 {
                let shrink = ["resize", "--no-progress", "--allow-shrink", "--size", "0", image];
                self.ensure(cannot, NOT_FOUND, &shrink).await?;
            }
        }
        // This also completes an interrupted removal, whose image cannot be opened any more.
        let remove = ["rm", "--no-progress", "--rbd-move-parent-to-trash-on-remove", "true", image];
        let is_missing = self.unless(cannot, NOT_FOUND, &remove).await?.is_none();
        // Ceph 16 also reports a missing image if it cannot create the trash.
        if is_missing && existed && self.info(image).await?.is_some() {
            return Err(failed!(
                StorageBackendFailed,
                "{cannot} {image}: its pool is full. Raise the quota or add capacity"
            ));
        }
        Ok(())
    }

    /// The image of a volume, as QEMU opens it.
    pub(crate) fn rbd_image(&self, pool: &str, volume: VolumeId) -> RbdImage {
        RbdImage {
            conf: self.conf.clone(),
            user: self.user.clone(),
            pool: display_name(pool).to_owned(),
            image: volume_name(pool, volume),
        }
    }

    /// `img` with the configuration and the key that it needs to open an [`address`](Ceph::address).
    pub(crate) async fn authorize(&self, img: &QemuImg) -> Result<QemuImg> {
        let key = self.key().await?;
        Ok(QemuImg { ceph_key: Some(key), ..img.reading([PathBuf::from(&self.conf)]) })
    }

    /// The address of an image for QEMU's tools.
    pub(crate) fn address(&self, image: &str) -> PathBuf {
        let escaped = self.conf.replace('\\', "\\\\").replace(':', "\\:");
        let user = &self.user;
        format!("rbd:{image}:id={user}:conf={escaped}:client_mount_timeout=30:rados_osd_op_timeout=60").into()
    }

    /// An image or one of its snapshots, for a tool that takes `--image-opts`.
    pub(crate) fn tool_disk(&self, image: &str, snapshot: Option<&str>) -> ToolDisk {
        let (pool, name) = image.rsplit_once('/').unwrap_or(("", image));
        let values = [("pool", pool), ("image", name), ("user", self.user.as_str()), ("conf", self.conf.as_str())];
        let values = values.into_iter().chain(snapshot.map(|snapshot| ("snapshot", snapshot)));
        let values: Vec<String> =
            values.map(|(key, value)| format!("file.{key}={}", value.replace(',', ",,"))).collect();
        let options = format!("driver=raw,file.driver=rbd,{}", values.join(","));
        ToolDisk { options, needs_credentials: true, ..ToolDisk::default() }
    }
}
