//! The node's content-addressed image cache.
//!
//! An image appears in the cache by a rename, after its data has been verified against size, hash and its own header: no
//! backing file, no external data file, the promised format and size. Its file attributes are stored beside it; an image whose
//! attributes have changed (truncated, written to) is fetched again. If several guests need the same image at the same time, it
//! is fetched once.
//!
//! Images that QEMU's guests cannot use directly (compressed files, disks of other hypervisors) are unpacked and converted
//! once, and only the result is kept. A streamed backup is restored to a qcow2 file.
//! After a crash, the next start removes the temporary files.
//!
//! Eviction is in `evict`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use driver::{DriverError, FailureCode, ImageFormat, ImageRef, ImageSource};
use qemu::files::{off_thread, rename_synced, write_atomic};
use qemu::host::free_bytes;
use qemu::tools::Tools;
use qemu::{Context, Result, io_error, refused};
use serde::{Deserialize, Serialize};

use crate::convert::{convert, driver_of, needs_conversion};
use crate::layout::Layout;
use crate::qemu_img::QemuImg;

/// Bytes that must stay free on the node in addition to a new image.
pub const FREE_BYTES_MIN: u64 = 256 << 20;

/// The attributes of an image file when it was verified.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct FileStamp {
    bytes: u64,
    modified_s: i64,
    modified_ns: i64,
}

impl FileStamp {
    fn of(path: &Path) -> std::io::Result<FileStamp> {
        let meta = path.metadata()?;
        Ok(FileStamp { bytes: meta.len(), modified_s: meta.mtime(), modified_ns: meta.mtime_nsec() })
    }
}

/// Stores the attributes of a verified file beside it.
pub(crate) fn record_attributes(path: &Path) -> std::io::Result<()> {
    let stamp = serde_json::to_vec(&FileStamp::of(path)?).expect("three numbers serialize to JSON");
    write_atomic(&path.with_extension("seen"), &stamp)
}

/// Whether a file exists, and has the attributes that were stored.
pub(crate) fn is_unchanged(path: &Path) -> bool {
    let recorded: Option<FileStamp> =
        std::fs::read(path.with_extension("seen")).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    recorded.is_some() && FileStamp::of(path).ok() == recorded
}

/// Refuses a hash that is not safe as a file name.
pub(crate) fn check_hash(image: &ImageRef) -> Result<()> {
    if image.sha256.len() != 64 || !image.sha256.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
        return Err(refused!("{:?} is not the hash of an image", image.sha256));
    }
    Ok(())
}

/// The cache of one node.
pub struct Images {
    layout: Layout,
    img: QemuImg,
    fetches: parking_lot::Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

impl Images {
    /// Opens the cache under `layout`, removing fetches that an earlier process left incomplete.
    pub fn open(layout: &Layout, tools: &Tools) -> std::io::Result<Images> {
        for entry in std::fs::read_dir(layout.images())? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "part" || extension == "new") {
                std::fs::remove_file(path)?;
            }
        }
        Ok(Images { layout: layout.clone(), img: QemuImg::of(tools), fetches: parking_lot::Mutex::default() })
    }

    /// The verified file of `image`, fetched if it is not there.
    pub(crate) async fn ensure(&self, image: &ImageRef, source: &dyn ImageSource) -> Result<PathBuf> {
        self.ensure_with(image, async |part| self.fetch(image, source, part).await).await
    }

    /// The same with a function that writes the verified file, and syncs it.
    pub(crate) async fn ensure_with(
        &self,
        image: &ImageRef,
        write: impl AsyncFnOnce(&Path) -> Result<()>,
    ) -> Result<PathBuf> {
        check_hash(image)?;
        let _lock = self.lock(&image.sha256).await;
        let path = self.layout.base(image);
        if self.intact(&path, image) {
            return Ok(path);
        }
        self.check_space_for(image)?;
        let part = path.with_extension("part");
        let result = write(&part).await.and_then(|()| {
            let stored = rename_synced(&part, &path).and_then(|()| record_attributes(&path));
            stored.map_err(|error| io_error("cannot store the image", &error))
        });
        if result.is_err() {
            let _may_not_exist = std::fs::remove_file(&part);
        }
        result.map(|()| path)
    }

    fn share_lock(&self, name: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.fetches.lock();
        // Otherwise every image that the node has ever used would leave an entry. Guards and waiters hold references.
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        Arc::clone(locks.entry(name.to_owned()).or_default())
    }

    /// Locks the entry with this name, in the node's cache or in that of a pool.
    pub(crate) async fn lock(&self, name: &str) -> tokio::sync::OwnedMutexGuard<()> {
        self.share_lock(name).lock_owned().await
    }

    /// Locks the image with this hash against being fetched or used, unless it is locked already.
    pub fn try_lock(&self, sha256: &str) -> Option<tokio::sync::OwnedMutexGuard<()>> {
        self.share_lock(sha256).try_lock_owned().ok()
    }

    fn intact(&self, path: &Path, image: &ImageRef) -> bool {
        let is_rewritten = needs_conversion(image) || image.is_streamed_backup();
        let whole = |stamp: FileStamp| is_rewritten || stamp.bytes == image.size_bytes;
        let intact = is_unchanged(path) && FileStamp::of(path).is_ok_and(whole);
        if path.exists() && !intact {
            tracing::warn!(
                image = image.sha256,
                "the cached image has changed since it was verified; it is fetched again"
            );
        }
        intact
    }

    fn check_space_for(&self, image: &ImageRef) -> Result<()> {
        let free = free_bytes(self.layout.root()).context("cannot read the free disk space")?;
        let needed = space_needed(image);
        if free < needed.saturating_add(FREE_BYTES_MIN) {
            return Err(refused!(
                NoSpace,
                "no space left on the node's disk: the image takes {} MiB, {} MiB are free, and {} MiB must \
                 stay free",
                needed >> 20,
                free >> 20,
                FREE_BYTES_MIN >> 20
            ));
        }
        Ok(())
    }

    /// Replaces the file at `part` with the disk that guests boot from.
    async fn unpack_and_convert(&self, image: &ImageRef, part: &Path, fresh: &Path) -> Result<()> {
        let cannot =
            |error: std::io::Error| io_error("cannot convert the image", &error).with_code(FailureCode::ImageInvalid);
        let free_space = || {
            let free = free_bytes(self.layout.root()).map_err(cannot)?;
            Ok::<_, DriverError>(free.saturating_sub(FREE_BYTES_MIN))
        };
        if image.packed {
            let (from, into, spec, free_space) =
                (part.to_path_buf(), fresh.to_path_buf(), image.clone(), free_space()?);
            off_thread("unpack an image", move || unpack(&from, &into, &spec, free_space)).await?;
            std::fs::rename(fresh, part).map_err(cannot)?;
        }
        if let Some(driver) = driver_of(image.format) {
            convert(&self.img.qemu_img, driver, image.virtual_size_bytes, part, fresh, free_space()?).await?;
            let into = fresh.to_path_buf();
            let sync = move || File::open(into).and_then(|file| file.sync_all()).map_err(cannot);
            off_thread("sync an image", sync).await?;
            std::fs::rename(fresh, part).map_err(cannot)?;
        }
        Ok(())
    }

    async fn fetch(&self, image: &ImageRef, source: &dyn ImageSource, part: &Path) -> Result<()> {
        source.fetch(image, part).await?;
        let (file, wanted) = (part.to_path_buf(), image.clone());
        off_thread("verify an image", move || verify(&file, &wanted)).await?;
        if needs_conversion(image) {
            let fresh = part.with_extension("made.part"); // Named for compatibility.
            let converted = self.unpack_and_convert(image, part, &fresh).await;
            if converted.is_err() {
                let _may_not_exist = std::fs::remove_file(&fresh);
            }
            converted?;
        }
        self.img.check_image(part, image).await
    }
}

/// Bytes needed to add an image to the cache: its file, plus the unpacked or converted result, which is usually about
/// as large. If the result is larger and does not fit, unpacking or converting fails.
pub fn space_needed(image: &ImageRef) -> u64 {
    if needs_conversion(image) { image.size_bytes.saturating_mul(2) } else { image.size_bytes }
}

/// Unpacks an image, with holes for zeros.
fn unpack(from: &Path, into: &Path, image: &ImageRef, free_bytes: u64) -> Result<()> {
    let cannot = |error: std::io::Error| io_error("cannot unpack the image", &error);
    let (from, fresh) = (File::open(from).map_err(cannot)?, File::create(into).map_err(cannot)?);
    let max_bytes = match image.format {
        ImageFormat::Raw | ImageFormat::Iso => image.virtual_size_bytes,
        ImageFormat::Qcow2
        | ImageFormat::Vmdk
        | ImageFormat::Vhd
        | ImageFormat::Vhdx
        | ImageFormat::Vdi
        | ImageFormat::Backup => u64::MAX,
    };
    match unpack::unpack(&from, &fresh, max_bytes, free_bytes) {
        Ok(_) => fresh.sync_all().map_err(cannot),
        Err(unpack::UnpackError::Io(error)) => Err(cannot(error)),
        Err(unpack::UnpackError::NoSpace) => {
            Err(refused!(NoSpace, "cannot unpack the image: no space left on the node's disk"))
        }
        Err(error) => Err(DriverError::Refused(error.to_string().into())),
    }
}

/// Verifies size and hash, and syncs the file.
fn verify(path: &Path, image: &ImageRef) -> Result<()> {
    let unreadable = |error: std::io::Error| io_error("cannot read the fetched image", &error);
    let mut file = std::fs::File::open(path).map_err(unreadable)?;
    let mut hash = ring::digest::Context::new(&ring::digest::SHA256);
    let mut buffer = vec![0; 1 << 20];
    let mut bytes = 0;
    loop {
        let count = file.read(&mut buffer).map_err(unreadable)?;
        if count == 0 {
            break;
        }
        bytes += count as u64;
        hash.update(&buffer[..count]);
    }
    let found = hex::encode(hash.finish());
    if bytes != image.size_bytes || found != image.sha256 {
        return Err(refused!(
            ImageDataDamaged,
            "the image is corrupt: {bytes} bytes with SHA-256 {found} instead of {} bytes with {}",
            image.size_bytes,
            image.sha256
        ));
    }
    file.sync_all().context("cannot store the image")
}

#[cfg(test)]
mod tests {
    use qemu::format_name;

    use std::sync::atomic::{AtomicUsize, Ordering};

    use async_trait::async_trait;

    use super::*;

    struct CountingSource {
        content: Vec<u8>,
        fetches: AtomicUsize,
    }

    #[async_trait]
    impl ImageSource for CountingSource {
        async fn fetch(&self, _: &ImageRef, into: &Path) -> Result<()> {
            self.fetches.fetch_add(1, Ordering::Relaxed);
            tokio::task::yield_now().await;
            std::fs::write(into, &self.content).context("cannot write")
        }
    }

    fn image_of(content: &[u8]) -> ImageRef {
        let sha256 = hex::encode(ring::digest::digest(&ring::digest::SHA256, content));
        let bytes = content.len() as u64;
        ImageRef { sha256, format: ImageFormat::Raw, size_bytes: bytes, virtual_size_bytes: bytes, packed: false }
    }

    #[tokio::test]
    async fn one_fetch_serves_all_and_damage_is_fetched_again() {
        let dir = tempfile::tempdir().unwrap();
        let images = Images::open(&Layout::create(dir.path()).unwrap(), &Tools::default()).unwrap();
        let source = CountingSource { content: vec![1; 4096], fetches: AtomicUsize::new(0) };
        let image = image_of(&source.content);
        let (one, two) = tokio::join!(images.ensure(&image, &source), images.ensure(&image, &source));
        assert_eq!((one.clone(), source.fetches.load(Ordering::Relaxed)), (two, 1));
        std::fs::write(one.clone().unwrap(), b"cut").unwrap();
        assert_eq!(images.ensure(&image, &source).await, one);
        assert_eq!((source.fetches.load(Ordering::Relaxed), std::fs::read(one.unwrap()).unwrap()), (2, source.content));
    }

    #[test]
    fn only_held_locks_are_retained() {
        let dir = tempfile::tempdir().unwrap();
        let images = Images::open(&Layout::create(dir.path()).unwrap(), &Tools::default()).unwrap();
        let _held = images.try_lock("held").unwrap();
        drop(images.try_lock("released").unwrap());
        assert!(images.try_lock("held").is_none());
        assert_eq!(images.fetches.lock().len(), 1);
    }

    /// Each kind of file, created from one disk with the standard tools.
    const KINDS: [(ImageFormat, bool, &str); 10] = [
        (ImageFormat::Vmdk, false, "qemu-img convert -f raw -O vmdk disk made"),
        (ImageFormat::Vmdk, false, "qemu-img convert -f raw -O vmdk -o subformat=streamOptimized disk made"),
        (ImageFormat::Vhd, false, "qemu-img convert -f raw -O vpc -o force_size=on disk made"),
        (ImageFormat::Vhd, false, "qemu-img convert -f raw -O vpc -o force_size=on,subformat=fixed disk made"),
        (ImageFormat::Vhdx, false, "qemu-img convert -f raw -O vhdx disk made"),
        (ImageFormat::Vdi, false, "qemu-img convert -f raw -O vdi disk made"),
        (ImageFormat::Raw, true, "gzip -c disk > made"),
        (ImageFormat::Iso, true, "zstd -q -c disk > made"),
        (ImageFormat::Qcow2, true, "qemu-img convert -f raw -O qcow2 disk q && xz -T1 -c q > made"),
        (
            ImageFormat::Vmdk,
            true,
            "qemu-img convert -f raw -O vmdk disk d.vmdk && echo > vm.ovf && tar cf made vm.ovf d.vmdk",
        ),
    ];

    #[tokio::test]
    async fn foreign_and_packed_images_become_the_same_disk() {
        let dir = tempfile::tempdir().unwrap();
        let run = |script: &str| {
            let done = std::process::Command::new("sh").args(["-ec", script]).current_dir(dir.path()).output().unwrap();
            assert!(done.status.success(), "{script}: {}", String::from_utf8_lossy(&done.stderr));
        };
        run("seq 100000 > disk && truncate -s 3M disk && seq 100 >> disk && truncate -s 4M disk");
        let disk = std::fs::read(dir.path().join("disk")).unwrap();
        let (layout, tools) = (Layout::create(&dir.path().join("node")).unwrap(), Tools::default());
        std::fs::write(layout.images().join("aa-disk.made.part"), b"of an agent that was killed").unwrap();
        let images = Images::open(&layout, &tools).unwrap();
        let names = || {
            let names =
                std::fs::read_dir(layout.images()).unwrap().map(|one| one.unwrap().file_name().into_string().unwrap());
            names.collect::<std::collections::BTreeSet<_>>()
        };
        assert!(names().is_empty());
        for (format, packed, script) in KINDS {
            run(script);
            let source = CountingSource {
                content: std::fs::read(dir.path().join("made")).unwrap(),
                fetches: AtomicUsize::new(0),
            };
            let image = ImageRef { format, packed, virtual_size_bytes: disk.len() as u64, ..image_of(&source.content) };
            let (one, two) = tokio::join!(images.ensure(&image, &source), images.ensure(&image, &source));
            let base = one.unwrap_or_else(|error| panic!("{script}: {error}"));
            assert_eq!((Ok(&base), source.fetches.load(Ordering::Relaxed)), (two.as_ref(), 1), "{script}");
            let stored = format_name(format);
            run(&format!("qemu-img convert -f {stored} -O raw {} back", base.display()));
            assert!(std::fs::read(dir.path().join("back")).unwrap() == disk, "{script}");
            let name = format!("{}-disk", image.sha256);
            assert_eq!(names(), [name.clone(), format!("{name}.seen")].into());
            for name in names() {
                std::fs::remove_file(layout.images().join(name)).unwrap();
            }
        }
        run("qemu-img convert -f raw -O vdi disk made");
        let (from, into) = (dir.path().join("made"), dir.path().join("made.qcow2"));
        let full = convert(&tools.qemu_img, "vdi", disk.len() as u64, &from, &into, 300_000).await;
        assert!(matches!(&full, Err(DriverError::Refused(text)) if text.contains("no space left")), "{full:?}");
        let source = CountingSource { content: vec![1; 4096], fetches: AtomicUsize::new(0) };
        let no_vmdk = ImageRef { format: ImageFormat::Vmdk, ..image_of(&source.content) };
        let refused = images.ensure(&no_vmdk, &source).await;
        assert!(matches!(&refused, Err(DriverError::Refused(text)) if text.contains("cannot convert")), "{refused:?}");
        assert!(names().is_empty());
    }

    #[tokio::test]
    async fn invalid_image_is_rejected_and_not_cached() {
        let dir = tempfile::tempdir().unwrap();
        let images = Images::open(&Layout::create(dir.path()).unwrap(), &Tools::default()).unwrap();
        let refused = async |content: &[u8], image: &ImageRef| {
            let source = CountingSource { content: content.to_vec(), fetches: AtomicUsize::new(0) };
            match images.ensure(image, &source).await {
                Err(DriverError::Refused(text)) => text,
                other => panic!("{other:?}"),
            }
        };
        let text = refused(&[2; 4096], &image_of(&[1; 4096])).await;
        assert!(text.contains("corrupt"), "{text}");
        let mut lying = image_of(&[1; 4096]);
        lying.virtual_size_bytes = 512;
        let text = refused(&[1; 4096], &lying).await;
        assert!(text.contains("512"), "{text}");
        let mut no_qcow2 = image_of(&[1; 4096]);
        no_qcow2.format = ImageFormat::Qcow2;
        refused(&[1; 4096], &no_qcow2).await;
        let mut huge = image_of(&[1; 4096]);
        huge.size_bytes = 1 << 60;
        let text = refused(&[1; 4096], &huge).await;
        assert!(text.contains("no space left"), "{text}");
        assert_eq!(std::fs::read_dir(dir.path().join("images")).unwrap().count(), 0);
    }
}
