//! The data of an image as another cloud describes it, and its comparison with an upload. Pure.

use world::Wall;

use crate::image::{Content, Image};

/// The property of a disk's copy that names the state of the disk.
pub(crate) const VERSION_PROPERTY: &str = "disk_version";

/// The expectations of an upload. Hashes are hexadecimal.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct OriginalData {
    /// Its length.
    pub size_bytes: Option<u64>,
    /// The size of the disk that it contains.
    pub virtual_bytes: Option<u64>,
    /// Its MD5.
    pub md5: Option<String>,
    /// Its SHA-256.
    pub sha256: Option<String>,
    /// Its SHA-512.
    pub sha512: Option<String>,
    /// For the copy of a disk, the state that was copied.
    pub disk_version: Option<String>,
    /// Whether the commit that stores the data deactivates the image. The cell sets it.
    #[serde(skip)]
    pub is_deactivated: bool,
    /// The image's time of last change, which its data does not alter. The cell sets it.
    #[serde(skip)]
    pub updated: Option<Wall>,
}

/// The attribute in which an upload differs from its original.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the {0} of the received data differs from the one that the source states")]
pub struct Mismatch(&'static str);

impl OriginalData {
    /// Compares the hashes and the virtual size.
    pub fn verify(&self, content: &Content) -> Result<(), Mismatch> {
        let hashes = [
            ("SHA-512", &self.sha512, content.sha512.as_slice()),
            ("SHA-256", &self.sha256, content.sha256.0.as_slice()),
            ("MD5", &self.md5, content.md5.as_slice()),
        ];
        for (name, expected, measured) in hashes {
            if expected.as_ref().is_some_and(|expected| !expected.eq_ignore_ascii_case(&hex::encode(measured))) {
                return Err(Mismatch(name));
            }
        }
        if self.virtual_bytes.is_some_and(|expected| expected != content.virtual_bytes) {
            return Err(Mismatch("virtual size"));
        }
        Ok(())
    }

    /// False for a late upload of a disk's earlier state.
    pub fn is_for(&self, image: &Image) -> bool {
        self.disk_version.is_none() || self.disk_version.as_ref() == image.properties.get(VERSION_PROPERTY)
    }
}
