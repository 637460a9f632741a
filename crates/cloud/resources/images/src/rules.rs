//! Access control and validation for images. Pure: turns a record and a requested change into a new record or an error.
//!
//! An image that a user may not see does not exist for them. Readers read; members of the owning project change; some
//! changes (public visibility, another owner) need an administrator.

use disk_format::DiskFormat;
use world::Wall;

use crate::image::{ContainerFormat, Image, Member, MemberStatus, Project, Status, Visibility};

/// Characters in a name, a tag, or the name of a property.
pub const NAME_CHARS_MAX: usize = 255;
/// Characters in the value of a property.
pub const VALUE_CHARS_MAX: usize = 8192;
/// The image property that lists a server's volumes.
pub const BLOCK_DEVICE_MAPPING: &str = "block_device_mapping";
/// Bytes of that property, which has no other limit: enough for 250 volumes with types and tags.
const MAPPING_BYTES_MAX: usize = 150 * 1024;
/// Tags of one image.
pub const TAGS_MAX: usize = 128;
/// Custom properties of one image.
pub const PROPERTIES_MAX: usize = 128;
/// Projects that one image is shared with.
pub const MEMBERS_MAX: usize = 128;
/// Bytes of all texts of one image together: a view holds every record in memory.
pub const TEXT_BYTES_MAX: usize = 64 * 1024;

/// The user on whose behalf images are accessed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Viewer {
    /// The project that the request is for.
    pub project: Option<Project>,
    /// Sees and changes everything.
    pub admin: bool,
    /// May change its project's images; otherwise read-only.
    pub writes: bool,
}

impl Viewer {
    /// The cloud itself: for workflows that have already authorized their user.
    pub const CLOUD: Viewer = Viewer { project: None, admin: true, writes: true };

    /// Whether project quotas apply. They do not apply to images that the cloud provides itself.
    pub fn is_limited(&self) -> bool {
        *self != Viewer::CLOUD
    }

    /// Whether the image belongs to the viewer's project.
    pub fn owns(&self, image: &Image) -> bool {
        self.project.as_ref() == Some(&image.owner)
    }

    /// The member status of the viewer's project, if the image is shared with it.
    pub fn membership(&self, image: &Image) -> Option<MemberStatus> {
        let member = self.project.as_ref().and_then(|project| image.members.get(project));
        member.filter(|_| image.visibility == Visibility::Shared).map(|member| member.status)
    }

    /// Whether the image exists as far as this viewer can tell.
    pub fn sees(&self, image: &Image) -> bool {
        match image.visibility {
            Visibility::Public | Visibility::Community => true,
            Visibility::Shared | Visibility::Private => {
                self.admin || self.owns(image) || self.membership(image).is_some()
            }
        }
    }

    /// Whether the viewer may change the image.
    pub fn may_change(&self, image: &Image) -> Result<(), ChangeError> {
        if !self.writes || !(self.admin || self.owns(image)) {
            return Err(ChangeError::Forbidden);
        }
        if image.is_automatic() && !self.admin {
            return Err(ChangeError::AdminOnly { what: "change or delete an automatic backup" });
        }
        Ok(())
    }

    /// Whether the viewer may have its bytes.
    pub fn may_download(&self, image: &Image) -> bool {
        match image.status {
            Status::Queued | Status::Saving(_) | Status::StagedData(_) | Status::Active(_) => true,
            Status::Deactivated(_) => self.admin,
        }
    }
}

/// One requested change to an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Its name.
    Name(Option<String>),
    /// Which projects may see it.
    Visibility(Visibility),
    /// The format of its data; only while it has none.
    DiskFormat(Option<DiskFormat>),
    /// The container around its data; only while it has none.
    ContainerFormat(Option<ContainerFormat>),
    /// The smallest root disk.
    MinDiskGib(u32),
    /// The smallest memory.
    MinRamMib(u32),
    /// Whether deletion is refused.
    Protected(bool),
    /// Whether lists leave it out.
    Hidden(bool),
    /// Another owner.
    Owner(Project),
    /// All tags.
    Tags(Vec<String>),
    /// Adds a tag.
    AddTag(String),
    /// Removes a tag.
    RemoveTag(String),
    /// Sets a custom property.
    SetProperty(String, String),
    /// Removes a custom property.
    RemoveProperty(String),
    /// Deactivates or reactivates the image.
    Deactivated(bool),
    /// Adds a member project.
    AddMember(Project),
    /// Removes a member project.
    RemoveMember(Project),
    /// Sets a member's own status.
    MemberStatus(Project, MemberStatus),
}

/// Why a change is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The viewer does not own the image, or is read-only.
    #[error("you may not change this image")]
    Forbidden,
    /// For administrators.
    #[error("only an administrator may {what}")]
    AdminOnly {
        /// The action.
        what: &'static str,
    },
    /// The image already has data.
    #[error("{what} cannot be changed once the image has data")]
    HasData {
        /// The attribute.
        what: &'static str,
    },
    /// The image's status does not allow the change.
    #[error("the image is {status}; {needed}")]
    Status {
        /// The current status.
        status: &'static str,
        /// The requirement.
        needed: &'static str,
    },
    /// A limit is exceeded.
    #[error("too many {what}: the maximum is {max}")]
    TooMany {
        /// The limited item.
        what: &'static str,
        /// The limit.
        max: usize,
    },
    /// An invalid value.
    #[error("{what}")]
    Invalid {
        /// The problem.
        what: &'static str,
    },
    /// The item does not exist.
    #[error("the image has no {what} {name:?}")]
    Missing {
        /// The kind of item.
        what: &'static str,
        /// Its name.
        name: String,
    },
    /// The member already exists.
    #[error("the image is shared with {project} already")]
    MemberTwice {
        /// The project.
        project: Project,
    },
    /// Only shared images have members.
    #[error("only an image whose visibility is \"shared\" has members; this one is {visibility}")]
    NotShared {
        /// Its visibility.
        visibility: &'static str,
    },
}

/// The image after `changes`, in order; all or none.
pub fn apply(image: &Image, viewer: &Viewer, changes: Vec<Change>, now: Wall) -> Result<Image, ChangeError> {
    let mut next = image.clone();
    for change in changes {
        change_one(&mut next, viewer, change, now)?;
    }
    check_limits(&next)?;
    next.updated = now;
    Ok(next)
}

fn change_one(image: &mut Image, viewer: &Viewer, change: Change, now: Wall) -> Result<(), ChangeError> {
    if let Change::MemberStatus(project, status) = change {
        return set_member_status(image, viewer, project, status, now);
    }
    viewer.may_change(image)?;
    match change {
        Change::Name(name) => image.name = name,
        Change::Visibility(visibility) => {
            if visibility == Visibility::Public && image.visibility != visibility && !viewer.admin {
                return Err(ChangeError::AdminOnly { what: "make an image public" });
            }
            image.visibility = visibility;
        }
        Change::DiskFormat(format) => {
            still_queued(image, image.disk_format == format, "the disk format")?;
            image.disk_format = format;
        }
        Change::ContainerFormat(format) => {
            still_queued(image, image.container_format == format, "the container format")?;
            image.container_format = format;
        }
        Change::MinDiskGib(gib) => image.min_disk_gib = gib,
        Change::MinRamMib(mib) => image.min_ram_mib = mib,
        Change::Protected(protected) => image.protected = protected,
        Change::Hidden(hidden) => image.hidden = hidden,
        Change::Owner(owner) => {
            if owner != image.owner && !viewer.admin {
                return Err(ChangeError::AdminOnly { what: "transfer an image to another project" });
            }
            image.owner = owner;
        }
        Change::Tags(tags) => image.tags = tags.into_iter().collect(),
        Change::AddTag(tag) => {
            image.tags.insert(tag);
        }
        Change::RemoveTag(tag) => {
            if !image.tags.remove(&tag) {
                return Err(ChangeError::Missing { what: "tag", name: tag });
            }
        }
        // Other APIs pass on their users' names of properties.
        Change::SetProperty(name, _) if name == crate::image::AUTOMATIC => {
            return Err(ChangeError::Invalid { what: "the property os_glance_automatic is reserved" });
        }
        Change::SetProperty(name, value) => {
            image.properties.insert(name, value);
        }
        Change::RemoveProperty(name) => {
            if image.properties.remove(&name).is_none() {
                return Err(ChangeError::Missing { what: "property", name });
            }
        }
        Change::Deactivated(deactivated) => image.status = with_deactivated(&image.status, deactivated)?,
        Change::AddMember(project) => add_member(image, project, now)?,
        Change::RemoveMember(project) => {
            if image.members.remove(&project).is_none() {
                return Err(ChangeError::Missing { what: "member", name: project.to_string() });
            }
        }
        Change::MemberStatus(..) => {}
    }
    Ok(())
}

fn still_queued(image: &Image, same: bool, what: &'static str) -> Result<(), ChangeError> {
    match image.status {
        Status::Queued => Ok(()),
        Status::Saving(_) | Status::StagedData(_) | Status::Active(_) | Status::Deactivated(_) if same => Ok(()),
        Status::Saving(_) | Status::StagedData(_) | Status::Active(_) | Status::Deactivated(_) => {
            Err(ChangeError::HasData { what })
        }
    }
}

pub(crate) fn with_deactivated(status: &Status, deactivated: bool) -> Result<Status, ChangeError> {
    match status {
        Status::Active(content) | Status::Deactivated(content) if deactivated => {
            Ok(Status::Deactivated(content.clone()))
        }
        Status::Active(content) | Status::Deactivated(content) => Ok(Status::Active(content.clone())),
        Status::Queued | Status::Saving(_) | Status::StagedData(_) => {
            Err(ChangeError::Status { status: status.name(), needed: "it must have data for that" })
        }
    }
}

fn add_member(image: &mut Image, project: Project, now: Wall) -> Result<(), ChangeError> {
    if image.visibility != Visibility::Shared {
        return Err(ChangeError::NotShared { visibility: image.visibility.name() });
    }
    if image.members.contains_key(&project) {
        return Err(ChangeError::MemberTwice { project });
    }
    image.members.insert(project, Member { status: MemberStatus::Pending, created: now, updated: now });
    Ok(())
}

/// Only the member itself accepts or rejects; the owner has made its offer.
fn set_member_status(
    image: &mut Image,
    viewer: &Viewer,
    project: Project,
    status: MemberStatus,
    now: Wall,
) -> Result<(), ChangeError> {
    if !viewer.writes || !(viewer.admin || viewer.project.as_ref() == Some(&project)) {
        return Err(ChangeError::Forbidden);
    }
    match image.members.get_mut(&project) {
        Some(member) => {
            member.status = status;
            member.updated = now;
            Ok(())
        }
        None => Err(ChangeError::Missing { what: "member", name: project.to_string() }),
    }
}

/// The limits of every image, new or changed.
pub fn check_limits(image: &Image) -> Result<(), ChangeError> {
    let names = image.name.iter().chain(&image.tags).chain(image.properties.keys());
    if names.clone().any(|name| name.chars().count() > NAME_CHARS_MAX) {
        return Err(ChangeError::Invalid { what: "names, tags and names of properties have at most 255 characters" });
    }
    let values = image.properties.iter().filter(|(name, _)| *name != BLOCK_DEVICE_MAPPING).map(|(_, value)| value);
    let mapping_bytes = image.properties.get(BLOCK_DEVICE_MAPPING).map_or(0, String::len);
    if values.clone().any(|value| value.chars().count() > VALUE_CHARS_MAX) {
        return Err(ChangeError::Invalid { what: "values of properties have at most 8192 characters" });
    }
    if image.properties.keys().any(String::is_empty) || image.tags.iter().any(String::is_empty) {
        return Err(ChangeError::Invalid { what: "tags and names of properties must not be empty" });
    }
    for (what, count, max) in [
        ("tags", image.tags.len(), TAGS_MAX),
        ("properties", image.properties.len(), PROPERTIES_MAX),
        ("members", image.members.len(), MEMBERS_MAX),
        ("bytes of block_device_mapping", mapping_bytes, MAPPING_BYTES_MAX),
        ("bytes of text", names.chain(values).map(String::len).sum(), TEXT_BYTES_MAX),
    ] {
        if count > max {
            return Err(ChangeError::TooMany { what, max });
        }
    }
    Ok(())
}
