//! Image usage per project, maintained as a derived index so that reading it needs no scan.

use std::collections::BTreeMap;

use store::{Derived, Entry, Key, Reader, Record};

use crate::image::{Image, Project, Status};

pub(crate) const BY_PROJECT: &str = "image usage by project";

/// A project's image usage, or one image's contribution to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Images, with and without data.
    pub images: u64,
    /// Those of them that are receiving data, or have staged data.
    pub uploading: u64,
    /// Bytes of their data.
    pub bytes: u64,
    /// Bytes of staged data.
    pub staged_bytes: u64,
}

impl Usage {
    /// Of a project.
    pub fn of(reader: &Reader<'_>, project: &Project) -> Usage {
        reader.derived::<Usages>(BY_PROJECT).of_project.get(project).copied().unwrap_or_default()
    }

    /// The contribution of one image.
    pub fn by(image: &Image) -> Usage {
        let one = Usage { images: 1, ..Usage::default() };
        match &image.status {
            _ if image.is_automatic() => Usage::default(),
            Status::Queued => one,
            Status::Saving(_) => Usage { uploading: 1, ..one },
            Status::StagedData(staged) => Usage { uploading: 1, staged_bytes: staged.content.size_bytes, ..one },
            Status::Active(_) | Status::Deactivated(_) => {
                Usage { bytes: image.file_bytes().unwrap_or_default(), ..one }
            }
        }
    }

    fn with(self, other: Usage, change: fn(u64, u64) -> u64) -> Usage {
        Usage {
            images: change(self.images, other.images),
            uploading: change(self.uploading, other.uploading),
            bytes: change(self.bytes, other.bytes),
            staged_bytes: change(self.staged_bytes, other.staged_bytes),
        }
    }
}

/// The usage of all projects, and each image's contribution.
#[derive(Default)]
pub(crate) struct Usages {
    of_image: BTreeMap<Key, (Project, Usage)>,
    of_project: BTreeMap<Project, Usage>,
}

impl Derived for Usages {
    fn set_entry(&mut self, key: &Key, entry: Option<&Entry>) {
        if let Some((project, before)) = self.of_image.remove(key) {
            let left = self.of_project.remove(&project).unwrap_or_default().with(before, u64::saturating_sub);
            if left != Usage::default() {
                self.of_project.insert(project, left);
            }
        }
        // A record that cannot be read is in no list either.
        if let Some(Ok((image, _))) = entry.map(Image::decode_entry) {
            let usage = Usage::by(&image);
            let all = self.of_project.entry(image.owner.clone()).or_default();
            *all = all.with(usage, u64::saturating_add);
            self.of_image.insert(key.clone(), (image.owner, usage));
        }
    }

    fn settle(&mut self) {}
}
