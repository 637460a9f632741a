//! The builds of one release in the cell, which are images of one name.
//!
//! A build is created hidden, and becomes visible once it has its data. Then its predecessor is hidden, so the name
//! always resolves to a complete image. The next run completes or deletes the remains of an interrupted one.
//!
//! A predecessor retains its name: Terraform rebuilds a server whose `image_name` has changed.

use std::collections::BTreeMap;
use std::fs::File;

use anyhow::{Context, bail, ensure};
use serde::Deserialize;
use serde_json::{Value, json};

use super::catalog::Release;
use super::checksum::Checksum;
use crate::up::api::{Api, Service, text_at};

/// The tag of a build that has never been visible.
const PENDING_TAG: &str = "mainstay:pending";
/// The property with the published checksum, which identifies a build.
const CHECKSUM_PROPERTY: &str = "mainstay_source_checksum";
/// The prefixes of the properties that a build inherits, because the operator may have set them.
const INHERITED_PREFIXES: [&str; 4] = ["hw_", "img_", "trait:", "os_require_quiesce"];

/// An image, as the API shows it.
#[derive(Clone, Deserialize)]
pub struct Image {
    pub id: String,
    pub min_ram: u64,
    virtual_size: Option<u64>,
    status: String,
    visibility: String,
    tags: Vec<String>,
    #[serde(flatten)]
    properties: BTreeMap<String, Value>,
}

impl Image {
    /// The size of its disk, rounded up.
    pub fn disk_gib(&self) -> u64 {
        self.virtual_size.unwrap_or_default().div_ceil(1 << 30)
    }

    fn has_tag(&self, tag: &str) -> bool {
        self.tags.iter().any(|own| own == tag)
    }

    fn has_checksum(&self, checksum: &Checksum) -> bool {
        self.properties.get(CHECKSUM_PROPERTY).and_then(Value::as_str) == Some(checksum.to_string().as_str())
    }
}

/// The images of the caller's project that have one name.
pub struct Series<'a> {
    pub api: Api,
    pub name: &'a str,
    pub release: Release,
}

impl Series<'_> {
    /// Marks the builds. A property could not, because snapshots of servers inherit properties.
    fn tag(&self) -> String {
        format!("mainstay:{}", self.release.name())
    }

    fn list(&self, is_hidden: bool) -> anyhow::Result<Vec<Image>> {
        let name: String = url::form_urlencoded::byte_serialize(self.name.as_bytes()).collect();
        let path = format!("/images?name=eq:{name}&owner={}&os_hidden={is_hidden}&limit=1000", self.api.project);
        Ok(serde_json::from_value(self.api.get(Service::Image, &path)?["images"].take())?)
    }

    /// The visible builds. Fails if another image has the name, which would then be ambiguous.
    fn list_visible(&self) -> anyhow::Result<Vec<Image>> {
        let visible = self.list(false)?;
        if let Some(other) = visible.iter().find(|image| !image.has_tag(&self.tag())) {
            bail!(
                "the image {} is already named {}, and is not from `mainstay image add {}`. Rename it, or choose another --name",
                other.id,
                self.name,
                self.release.name()
            );
        }
        Ok(visible)
    }

    /// Deletes the builds of interrupted runs.
    pub fn delete_pending(&self) -> anyhow::Result<()> {
        self.list(true)?.iter().filter(|image| image.has_tag(PENDING_TAG)).try_for_each(|image| self.delete(&image.id))
    }

    fn delete(&self, id: &str) -> anyhow::Result<()> {
        let response = self.api.delete(Service::Image, &format!("/images/{id}"))?;
        if response.status != 404 {
            response.into_result().with_context(|| format!("cannot delete the incomplete image {id}"))?;
        }
        Ok(())
    }

    /// Whether the build with this checksum must be added. Fails if it was replaced earlier: a stale mirror must not
    /// undo an update.
    pub fn lacks(&self, checksum: &Checksum) -> anyhow::Result<bool> {
        let visible = self.list_visible()?;
        if visible.iter().any(|image| image.has_checksum(checksum)) {
            return Ok(false);
        }
        let replaced =
            self.list(true)?.into_iter().find(|image| image.has_checksum(checksum) && !image.has_tag(PENDING_TAG));
        if let Some(Image { id, .. }) = replaced.filter(|_| !visible.is_empty()) {
            bail!(
                "the site offers a build of {} that was already replaced (the hidden image {id}). Use an up-to-date \
                 --mirror, or add it under another --name",
                self.name
            );
        }
        Ok(true)
    }

    /// Uploads a verified build, and makes it visible.
    pub fn add(&self, checksum: &Checksum, file: File) -> anyhow::Result<()> {
        let mut body = self.release.properties();
        body["name"] = json!(self.name);
        body["visibility"] = json!("public");
        body["os_hidden"] = json!(true);
        body["tags"] = json!([PENDING_TAG]);
        body[CHECKSUM_PROPERTY] = json!(checksum.to_string());
        if let Some(previous) = self.list_visible()?.into_iter().next() {
            body["visibility"] = json!(previous.visibility);
            for (name, value) in previous.properties {
                if INHERITED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
                    body[name] = value;
                }
            }
        }
        let id = text_at(&self.api.post(Service::Image, "/images", &body)?, "/id")?;
        if let Err(error) = self.api.upload_image(&id, file) {
            let _retried_by_the_next_run = self.delete(&id);
            return Err(error.context("the upload to the cell failed"));
        }
        let image: Image = serde_json::from_value(self.api.get(Service::Image, &format!("/images/{id}"))?)?;
        let changes = json!([
            { "op": "replace", "path": "/min_disk", "value": image.disk_gib() },
            { "op": "replace", "path": "/tags", "value": [self.tag()] },
            { "op": "replace", "path": "/os_hidden", "value": false },
        ]);
        self.api.patch_image(&id, &changes).map(drop)
    }

    /// Hides all builds but the one with this checksum.
    pub fn hide_others(&self, checksum: &Checksum) -> anyhow::Result<Selection> {
        let visible = self.list_visible()?;
        // Two concurrent runs may each have added the build, and must retain the same one.
        let current = visible.iter().filter(|image| image.has_checksum(checksum)).min_by_key(|image| &image.id);
        let current = current.context("the image was changed meanwhile: run this command again")?.clone();
        let id = &current.id;
        ensure!(
            current.status == "active",
            "the image {id} is {}: run `openstack image set --activate {id}`",
            current.status
        );
        let hidden: Vec<String> = visible.into_iter().map(|image| image.id).filter(|other| other != id).collect();
        for other in &hidden {
            self.api.patch_image(other, &json!([{ "op": "replace", "path": "/os_hidden", "value": true }]))?;
        }
        Ok(Selection { current, hidden })
    }
}

/// The result of [`Series::hide_others`].
pub struct Selection {
    /// The only visible build.
    pub current: Image,
    /// The ids of the builds that were visible beside it.
    pub hidden: Vec<String>,
}
