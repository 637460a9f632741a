//! How images are stored: the table, its message, and both conversions.

mod import;
mod layout;
mod metadef;
mod pack_page;

use std::collections::BTreeSet;

use blobstore::Sha256;
use bytes::Bytes;
use disk_format::DiskFormat;
use identity::image_limits;
use store::{
    About, AuditClass, AuditRank, AuditSummary, Events, OwnerField, Reader, Record, RecordLimit, Redaction, WrittenBy,
};
use world::Wall;

use crate::holders::{Holder, Object, ObjectState, Replica};
use crate::image::{ContainerFormat, Content, Image, Member, MemberStatus, Project, Status, Upload, Visibility};

use proto::image::state::v1 as stored;

/// Whether an administrator has set the project's quota of images, or its default.
fn has_count_quota(reader: &Reader<'_>, project: &str) -> bool {
    let limit = |project| image_limits::effective_limit(reader, &project, image_limits::COUNT_TOTAL);
    project.parse().is_ok_and(|project| limit(project).is_ok_and(|limit| limit.is_set))
}

impl Record for Image {
    const TABLE: &'static str = "image/";
    const ABOUT: About<Image> = About::<Self>::new(
        "image",
        WrittenBy::Both,
        RecordLimit::Count {
            setting: "limits.images",
            owner: OwnerField::project(&[3]),
            has_quota: Some(has_count_quota),
        },
    )
    .with_events(Events {
        kind: "image",
        suffixes: ["create", "update", "delete"],
        data: &[("project_id", |it| Some(it.owner.to_string())), ("name", |it| it.name.clone())],
    })
    .with_redaction(Redaction::Included)
    .audited(AuditRank(20), |stored| AuditSummary::of(stored.name.unwrap_or_default(), stored.owner));
    const VERSION: u8 = 3;
    type Stored = stored::Image;
    type Id = crate::ImageId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> stored::Image {
        let (status, content, upload) = status_to(&self.status);
        let staged = match &self.status {
            Status::StagedData(staged) => Some(import::staged_to(staged)),
            Status::Queued | Status::Saving(_) | Status::Active(_) | Status::Deactivated(_) => None,
        };
        stored::Image {
            id: self.id.to_string(),
            name: self.name.clone(),
            owner: self.owner.as_str().to_owned(),
            status: status.into(),
            visibility: visibility_to(self.visibility).into(),
            disk_format: self.disk_format.map_or(stored::DiskFormat::Unspecified, disk_format_to).into(),
            container_format: self
                .container_format
                .map_or(stored::ContainerFormat::Unspecified, container_format_to)
                .into(),
            min_disk_gib: self.min_disk_gib,
            min_ram_mib: self.min_ram_mib,
            content,
            tags: self.tags.iter().cloned().collect(),
            properties: self
                .properties
                .iter()
                .map(|(name, value)| stored::Property { name: name.clone(), value: value.clone() })
                .collect(),
            protected: self.protected,
            hidden: self.hidden,
            created_us: self.created.as_micros(),
            updated_us: self.updated.as_micros(),
            members: self.members.iter().map(|(project, member)| member_to(project, member)).collect(),
            upload,
            staged,
            imports: self.imports.iter().map(import::import_to).collect(),
            layout: layout::layout_to(&self.layout),
        }
    }

    fn from_stored(image: stored::Image) -> Result<Image, String> {
        let (visibility, disk_format) = (image.visibility(), image.disk_format());
        let (container_format, status) = (image.container_format(), image.status());
        let status = match (image.staged, status_from(status, image.content, image.upload)?) {
            (Some(staged), Status::Queued) => Status::StagedData(import::staged_from(staged)?),
            (Some(_) | None, status) => status,
        };
        Ok(Image {
            id: image.id.parse().map_err(|error: world::ids::BadId| error.to_string())?,
            name: image.name,
            owner: Project::new(image.owner),
            status,
            visibility: visibility_from(visibility).ok_or("it has no visibility")?,
            disk_format: disk_format_from(disk_format),
            container_format: container_format_from(container_format),
            min_disk_gib: image.min_disk_gib,
            min_ram_mib: image.min_ram_mib,
            tags: image.tags.into_iter().collect(),
            properties: image.properties.into_iter().map(|property| (property.name, property.value)).collect(),
            protected: image.protected,
            hidden: image.hidden,
            created: Wall::from_micros(image.created_us),
            updated: Wall::from_micros(image.updated_us),
            members: image.members.into_iter().map(member_from).collect::<Result<_, _>>()?,
            imports: image.imports.into_iter().map(import::import_from).collect::<Result<_, _>>()?,
            layout: layout::layout_from(image.layout.unwrap_or_default())?,
        })
    }
}

impl Record for Holder {
    const TABLE: &'static str = "image-holder/";
    const ABOUT: About<Holder> = About::new("holder of images", WrittenBy::Both, RecordLimit::Operators)
        .with_redaction(Redaction::Included)
        .with_audit_class(AuditClass::Bookkeeping);
    type Stored = stored::Holder;
    type Id = str;

    fn id(&self) -> String {
        self.name.clone()
    }

    fn to_stored(&self) -> stored::Holder {
        stored::Holder { name: self.name.clone(), run: self.run.clone(), disk: self.disk.clone() }
    }

    fn from_stored(holder: stored::Holder) -> Result<Holder, String> {
        Ok(Holder { name: holder.name, run: holder.run, disk: holder.disk })
    }
}

impl Record for Replica {
    const TABLE: &'static str = "blob/";
    const ABOUT: About<Replica> =
        About::new("image content", WrittenBy::Both, RecordLimit::Parent("one per replica of an image"))
            .with_redaction(Redaction::Included)
            .with_audit_class(AuditClass::Bookkeeping);
    type Stored = stored::Replica;
    type Id = str;

    fn id(&self) -> String {
        format!("{}/{}", self.hash, self.holder)
    }

    fn to_stored(&self) -> stored::Replica {
        stored::Replica {
            sha256: Bytes::copy_from_slice(&self.hash.0),
            holder: self.holder.clone(),
            verified_us: self.verified.map(Wall::as_micros),
        }
    }

    fn from_stored(replica: stored::Replica) -> Result<Replica, String> {
        Ok(Replica {
            hash: Sha256(hash(&replica.sha256)?),
            holder: replica.holder,
            verified: replica.verified_us.map(Wall::from_micros),
        })
    }
}

impl Record for Object {
    const TABLE: &'static str = "blob-object/";
    const ABOUT: About<Object> =
        About::new("image content in a bucket", WrittenBy::Both, RecordLimit::Parent("one per image"))
            .with_redaction(Redaction::Included)
            .with_audit_class(AuditClass::Bookkeeping);
    type Stored = stored::BlobObject;
    type Id = str;

    fn id(&self) -> String {
        format!("{}/{}", self.hash, self.name)
    }

    fn to_stored(&self) -> stored::BlobObject {
        let state = match self.state {
            ObjectState::Uploading => stored::ObjectState::Uploading,
            ObjectState::Complete => stored::ObjectState::Complete,
            ObjectState::Closed => stored::ObjectState::Closed,
            ObjectState::Deleting => stored::ObjectState::Deleting,
            ObjectState::Damaged => stored::ObjectState::Damaged,
        };
        stored::BlobObject {
            sha256: Bytes::copy_from_slice(&self.hash.0),
            name: self.name.clone(),
            bucket: self.bucket.clone(),
            holder: self.holder.clone(),
            run: self.run.clone(),
            state: state.into(),
            verified_us: self.verified.map(Wall::as_micros),
        }
    }

    fn from_stored(object: stored::BlobObject) -> Result<Object, String> {
        let state = match object.state() {
            stored::ObjectState::Uploading => ObjectState::Uploading,
            stored::ObjectState::Complete => ObjectState::Complete,
            stored::ObjectState::Closed => ObjectState::Closed,
            stored::ObjectState::Deleting => ObjectState::Deleting,
            stored::ObjectState::Damaged => ObjectState::Damaged,
            stored::ObjectState::Unspecified => return Err("an object in a bucket has no state".into()),
        };
        let hash = Sha256(hash(&object.sha256)?);
        let stored::BlobObject { name, bucket, holder, run, verified_us, .. } = object;
        Ok(Object { hash, name, bucket, holder, run, state, verified: verified_us.map(Wall::from_micros) })
    }
}

fn status_to(status: &Status) -> (stored::Status, Option<stored::Content>, Option<stored::Upload>) {
    match status {
        // A release without imports sees an image with staged data as empty.
        Status::Queued | Status::StagedData(_) => (stored::Status::Queued, None, None),
        Status::Saving(upload) => {
            let upload = stored::Upload {
                token: upload.token.clone(),
                run: upload.run.clone(),
                holder: upload.holder.clone(),
                purpose: import::purpose_to(upload.purpose).into(),
            };
            (stored::Status::Saving, None, Some(upload))
        }
        Status::Active(content) => (stored::Status::Active, Some(content_to(content)), None),
        Status::Deactivated(content) => (stored::Status::Deactivated, Some(content_to(content)), None),
    }
}

fn status_from(
    status: stored::Status,
    content: Option<stored::Content>,
    upload: Option<stored::Upload>,
) -> Result<Status, String> {
    match (status, content, upload) {
        (stored::Status::Queued, None, None) => Ok(Status::Queued),
        (stored::Status::Saving, None, Some(upload)) => {
            let purpose = import::purpose_from(upload.purpose());
            Ok(Status::Saving(Upload { token: upload.token, holder: upload.holder, run: upload.run, purpose }))
        }
        (stored::Status::Active, Some(content), None) => Ok(Status::Active(content_from(content)?)),
        (stored::Status::Deactivated, Some(content), None) => Ok(Status::Deactivated(content_from(content)?)),
        (status, content, upload) => Err(format!(
            "status {} is inconsistent with content {} and upload {}",
            status.as_str_name(),
            content.is_some(),
            upload.is_some()
        )),
    }
}

fn content_to(content: &Content) -> stored::Content {
    stored::Content {
        size_bytes: content.size_bytes,
        virtual_bytes: content.virtual_bytes,
        sha256: Bytes::copy_from_slice(&content.sha256.0),
        sha512: Bytes::copy_from_slice(&content.sha512),
        md5: Bytes::copy_from_slice(&content.md5),
        packed: content.packed,
    }
}

fn content_from(content: stored::Content) -> Result<Content, String> {
    Ok(Content {
        size_bytes: content.size_bytes,
        virtual_bytes: content.virtual_bytes,
        sha256: Sha256(hash(&content.sha256)?),
        sha512: hash(&content.sha512)?,
        md5: hash(&content.md5)?,
        packed: content.packed,
    })
}

fn hash<const N: usize>(bytes: &[u8]) -> Result<[u8; N], String> {
    bytes.try_into().map_err(|_| format!("a hash has {} bytes instead of {N}", bytes.len()))
}

fn member_to(project: &Project, member: &Member) -> stored::Member {
    stored::Member {
        project: project.as_str().to_owned(),
        status: member_status_to(member.status).into(),
        created_us: member.created.as_micros(),
        updated_us: member.updated.as_micros(),
    }
}

fn member_from(member: stored::Member) -> Result<(Project, Member), String> {
    let status = member_status_from(member.status()).ok_or("a member has no status")?;
    let (created, updated) = (Wall::from_micros(member.created_us), Wall::from_micros(member.updated_us));
    Ok((Project::new(member.project), Member { status, created, updated }))
}

/// Both conversions between an enum and its stored twin, whose `Unspecified` is read as `None`.
macro_rules! conversions {
    ($to:ident, $from:ident, $type:ident: $($variant:ident)+) => {
        fn $to(value: $type) -> stored::$type {
            match value { $($type::$variant => stored::$type::$variant),+ }
        }

        fn $from(value: stored::$type) -> Option<$type> {
            match value { stored::$type::Unspecified => None, $(stored::$type::$variant => Some($type::$variant)),+ }
        }
    };
}

conversions!(member_status_to, member_status_from, MemberStatus: Pending Accepted Rejected);
conversions!(visibility_to, visibility_from, Visibility: Private Shared Community Public);
conversions!(disk_format_to, disk_format_from, DiskFormat: Raw Qcow2 Vmdk Vhd Vhdx Vdi Iso);
conversions!(container_format_to, container_format_from, ContainerFormat: Bare Compressed Ova);

/// The terms of the blob index: the hashes of the blobs that a stored image references.
pub(crate) fn blob_terms(bytes: &Bytes) -> Vec<String> {
    let blobs = Image::decode(bytes).map(|image| image.blobs()).unwrap_or_default();
    let hashes: BTreeSet<Sha256> = blobs.into_iter().map(|blob| blob.hash).collect();
    hashes.iter().map(Sha256::to_string).collect()
}

/// The terms of the index of chunked data: the hash of the whole data.
pub(crate) fn in_chunks_terms(bytes: &Bytes) -> Vec<String> {
    let image = Image::decode(bytes).ok().filter(|image| !image.layout.parts.is_empty());
    image.as_ref().and_then(Image::stored_content).map(|content| content.sha256.to_string()).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imports_survive_a_round_trip() {
        let stored = |status: stored::Status| {
            let mut image = stored::Image { id: world::ids::uuid::Uuid::nil().to_string(), ..stored::Image::default() };
            image.set_status(status);
            image.set_visibility(stored::Visibility::Private);
            image
        };
        let content = stored::Content {
            sha256: vec![1; 32].into(),
            sha512: vec![1; 64].into(),
            md5: vec![1; 16].into(),
            ..stored::Content::default()
        };
        let upload = |purpose: stored::Purpose| stored::Upload { purpose: purpose.into(), ..stored::Upload::default() };
        let import = |status: stored::ImportStatus| stored::Import {
            id: world::ids::uuid::Uuid::nil().to_string(),
            status: status.into(),
            ..stored::Import::default()
        };
        let (queued, saving) = (stored(stored::Status::Queued), stored(stored::Status::Saving));
        let staged = stored::StagedData { content: Some(content.clone()), since_us: 1 };
        let (ended, running) = (import(stored::ImportStatus::Succeeded), import(stored::ImportStatus::Running));
        for image in [
            stored::Image { imports: vec![ended.clone()], ..queued.clone() },
            stored::Image { upload: Some(upload(stored::Purpose::Unspecified)), ..saving.clone() },
            stored::Image { content: Some(content), imports: vec![ended], ..stored(stored::Status::Active) },
            stored::Image { staged: Some(staged), ..queued.clone() },
            stored::Image { upload: Some(upload(stored::Purpose::Staging)), ..saving },
            stored::Image { imports: vec![running], ..queued },
        ] {
            assert_round_trip(image);
        }
    }

    #[track_caller]
    fn assert_round_trip(image: stored::Image) {
        let image = Image::from_stored(image).unwrap();
        assert_eq!(Image::decode(&image.encode()), Ok(image));
    }

    #[test]
    fn layouts_survive_a_round_trip() {
        let blob = |number: u8| stored::BlobRef { sha256: vec![number; 32].into(), size_bytes: number.into() };
        let content = stored::Content {
            sha256: vec![1; 32].into(),
            sha512: vec![1; 64].into(),
            md5: vec![1; 16].into(),
            ..stored::Content::default()
        };
        let stored = |status: stored::Status, layout: stored::Layout| {
            let mut image = stored::Image { id: world::ids::uuid::Uuid::nil().to_string(), ..stored::Image::default() };
            image.set_status(status);
            image.set_visibility(stored::Visibility::Private);
            image.content = (status == stored::Status::Active).then(|| content.clone());
            image.upload = (status == stored::Status::Saving).then(stored::Upload::default);
            image.layout = Some(layout);
            image
        };
        let base = stored::BaseData { content: Some(blob(2)), table: Some(blob(3)), parts: vec![blob(4)] };
        let base = stored::Layout { is_incremental: true, base: Some(base), ..stored::Layout::default() };
        let whole = stored::Layout { table: Some(blob(5)), ..stored::Layout::default() };
        let in_chunks = stored::Layout { parts: vec![blob(6), blob(7)], ..whole.clone() };
        assert_round_trip(stored(stored::Status::Queued, base.clone()));
        assert_round_trip(stored(stored::Status::Saving, base));
        assert_round_trip(stored(stored::Status::Active, whole));
        assert_round_trip(stored(stored::Status::Active, in_chunks));
    }
}
