//! The bottom layer that local volumes from one image share: a file in the image cache, which they link.
//!
//! It is converted once, in the same confinement as other conversions, so tools that later read a volume never parse
//! the tenant's file. The links keep it when the cache evicts it.

use driver::{ImageRef, ImageSource};
use qemu::files::{off_thread, remove_if_exists};
use qemu::{Context, Result, format_name};

use crate::images::{is_unchanged, record_attributes};
use crate::layers::Chain;
use crate::qemu_img::commit_file;
use crate::storage::NodeStorage;

/// The file name of the layer of `image`. Two images may have the same bytes, and different formats.
pub(super) fn name(storage: &NodeStorage, image: &ImageRef) -> Result<String> {
    crate::images::check_hash(image)?;
    let base = storage.layout.base(image);
    Ok(format!("{}-{}-layer", base.file_name().unwrap_or_default().display(), format_name(image.format)))
}

/// The layer of `image`, created if the cache lacks it.
pub async fn ensure(storage: &NodeStorage, image: &ImageRef, images: &dyn ImageSource) -> Result<Chain> {
    let name = name(storage, image)?;
    let (path, _lock) = (storage.layout.images().join(&name), storage.images.lock(&name).await);
    if !is_unchanged(&path) {
        let part = path.with_extension("part");
        let created = async {
            // A conversion of a killed agent must not write to the new file.
            remove_if_exists(&part).context("cannot store the image")?;
            storage.check_space_for_volume(image.size_bytes)?;
            storage.copy_image(image, images, &part).await?;
            let (from, to) = (part.clone(), path.clone());
            off_thread("sync an image", move || commit_file(&from, &to)).await?;
            record_attributes(&path).context("cannot store the image")
        };
        created.await.inspect_err(|_| drop(std::fs::remove_file(&part)))?;
    }
    storage.layers.base(&path).await
}
