//! Frees space on a full disk by evicting cached images that no guest of the node uses, oldest first.
//!
//! A guest is recorded with its image before the image is looked up, and the image is locked meanwhile, so an image that is
//! about to be used is never removed. An image that was removed too early is fetched again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::SystemTime;

use driver::DriverError;

use crate::guests::Guests;
use crate::host::free_bytes;
use crate::layout::io_error;

/// A cached image: when it was added, and its files.
type CachedImage = (SystemTime, Vec<PathBuf>);

impl Guests {
    /// Whether this many bytes are free on the node's disk, after evicting unused images if needed.
    pub(crate) fn ensure_free_space(&self, bytes: u64) -> Result<bool, DriverError> {
        let has_space = || free_bytes(self.layout.root()).map(|free| free >= bytes);
        let cannot = |error: std::io::Error| io_error("cannot free space on the node's disk", &error);
        if has_space().map_err(cannot)? {
            return Ok(true);
        }
        let mut unused: Vec<(String, CachedImage)> = self.cached().map_err(cannot)?.into_iter().collect();
        unused.sort_by_key(|(_, (added, _))| *added);
        for (image, (_, files)) in unused {
            let Some(_turn) = self.images.try_lock(&image) else { continue };
            if self.images_in_use()?.contains(&image) {
                continue;
            }
            files.iter().try_for_each(std::fs::remove_file).map_err(cannot)?;
            tracing::info!(image, "removed an unused image from the node's cache: its disk is full");
            if has_space().map_err(cannot)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn images_in_use(&self) -> Result<BTreeSet<String>, DriverError> {
        let guests = self.layout.all_guests().map_err(|error| io_error("cannot list the guests", &error))?;
        let mut used = BTreeSet::new();
        for guest in guests {
            used.extend(self.layout.guest(guest).record()?.map(|record| record.image));
        }
        Ok(used)
    }

    /// All images of the cache, by their hash, without those that are being fetched.
    fn cached(&self) -> std::io::Result<BTreeMap<String, CachedImage>> {
        let mut found: BTreeMap<String, CachedImage> = BTreeMap::new();
        for entry in std::fs::read_dir(self.layout.images())? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.ends_with(".part") || name.ends_with(".new") {
                continue;
            }
            let hash = name.split(['.', '-']).next().unwrap_or_default().to_owned();
            let added = entry.metadata()?.modified()?;
            let cached = found.entry(hash).or_insert((added, Vec::new()));
            cached.0 = cached.0.max(added);
            cached.1.push(entry.path());
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use driver::GuestId;

    use crate::layout::GuestRecord;
    use crate::tests_support;

    #[tokio::test]
    async fn full_disk_loses_only_images_without_guests() {
        let dir = tempfile::tempdir().unwrap();
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let guests = tests_support::guests(&world, dir.path());
        let put = |name: &str| std::fs::write(guests.layout.images().join(name), b"x").unwrap();
        for name in ["aa", "aa.seen", "bb", "bb.seen", "cc-disk", "cc-disk.seen", "dd.part"] {
            put(name);
        }
        let guest = guests.layout.guest(GuestId::random(&world));
        std::fs::create_dir_all(guest.path()).unwrap();
        let ports = Vec::new();
        guest
            .write_record(&GuestRecord { version: 1, name: "a".into(), uid: 5, image: "bb".into(), root: None, ports })
            .unwrap();

        assert_eq!(guests.ensure_free_space(0), Ok(true));
        assert_eq!(std::fs::read_dir(guests.layout.images()).unwrap().count(), 7, "there was enough space");
        assert_eq!(guests.ensure_free_space(u64::MAX), Ok(false));
        let mut left: Vec<_> =
            std::fs::read_dir(guests.layout.images()).unwrap().map(|one| one.unwrap().file_name()).collect();
        left.sort();
        assert_eq!(left, ["bb", "bb.seen", "dd.part"]);
    }
}
