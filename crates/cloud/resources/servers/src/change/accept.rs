//! In-place changes of servers: rebuild, rescue, suspend, shelve, and confirming a resize.

use std::collections::BTreeMap;

use auth::Caller;
use images::{DiskFormat, Image, ImageId, needed};
use placement::quota;
use proto::compute::state::v1::ServerOperation;
use store::{Reader, Record, Txn};
use telemetry::Cx;
use volumes::VolumeRecord;

use super::restore_request::{self, Purpose};
use crate::accept::access::{changeable, require_allowed, require_attachments_idle};
use crate::accept::error::AcceptError;
use crate::accept::lost;
use crate::accept::update::check_size;
use crate::accept::{Servers, limits, note_action};
use crate::boot::files;
use crate::boot::resolve::{self, USER_DATA_BYTES_MAX};
use crate::flavor::Flavor;
use crate::operation::{CHANGE, RESTORE, SHELVE};
use crate::own_disks;
use crate::recycle::replaced;
use crate::server::{Access, Content, Server, Task, VmState};
use crate::transition::ActionKind;
use crate::user_data::{File, UserData};
use crate::volume::accept::attached_to;
use crate::volume::bus;
use store::fields::bytes;

/// An action on a server on its host, other than starting or stopping it.
#[derive(Clone, Debug, PartialEq)]
pub enum ServerChange {
    /// Recreates its disk from an image.
    Rebuild(Box<Rebuild>),
    /// Boots it from a rescue disk, with its own disk also attached.
    Rescue {
        /// The id of the rescue image. `None` uses the server's own image.
        image: Option<String>,
        /// The admin password for its config drive.
        admin_password: String,
    },
    /// Boots it from its own disk again.
    Unrescue,
    /// Saves its memory to its host's disk.
    Suspend,
    /// Resumes it from the saved memory.
    Resume,
    /// Stores its disk as an image and removes it from its host.
    Shelve,
    /// Keeps its current size and host.
    ConfirmResize,
}

/// A rebuild request. Unspecified attributes are unchanged.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Rebuild {
    /// The id of the image.
    pub image: String,
    /// Whether the data on its boot volume may be discarded.
    pub replaces_volume: bool,
    /// The admin password for its config drive.
    pub admin_password: String,
    /// Its name.
    pub name: Option<String>,
    /// Its description.
    pub description: Option<Option<String>>,
    /// Its host name.
    pub host_name: Option<String>,
    /// The name of its key pair.
    pub key_name: Option<Option<String>>,
    /// All of its metadata.
    pub metadata: Option<BTreeMap<String, String>>,
    /// Its user data.
    pub user_data: Option<Vec<u8>>,
    /// Its injected files, replacing the previous ones.
    pub files: Vec<File>,
    /// Its access addresses, as set by its owner.
    pub access: Access,
    /// Whether its partition is grown automatically.
    pub auto_disk_config: Option<bool>,
}

impl ServerChange {
    /// Nova's name of the action.
    pub fn name(&self) -> &'static str {
        self.kind().name()
    }

    fn kind(&self) -> ActionKind {
        match self {
            ServerChange::Rebuild(_) => ActionKind::Rebuild,
            ServerChange::Rescue { .. } => ActionKind::Rescue,
            ServerChange::Unrescue => ActionKind::Unrescue,
            ServerChange::Suspend => ActionKind::Suspend,
            ServerChange::Resume => ActionKind::Resume,
            ServerChange::Shelve => ActionKind::Shelve,
            ServerChange::ConfirmResize => ActionKind::ConfirmResize,
        }
    }

    /// The task state while it runs.
    fn task(&self) -> Task {
        match self {
            ServerChange::Rebuild(_) => Task::Rebuilding,
            ServerChange::Rescue { .. } => Task::Rescuing,
            ServerChange::Unrescue => Task::Unrescuing,
            ServerChange::Suspend => Task::Suspending,
            ServerChange::Resume => Task::Resuming,
            ServerChange::Shelve => Task::Shelving,
            ServerChange::ConfirmResize => Task::Confirming,
        }
    }
}

impl Servers {
    /// Accepts a change of a server. Returns the server as it will be.
    pub async fn change(
        &self,
        cx: &Cx,
        caller: &Caller,
        id: &str,
        change: &ServerChange,
    ) -> Result<Server, AcceptError> {
        self.decide(cx, |reader, txn| {
            let (mut server, revision) = changeable(reader, caller, id)?;
            require_allowed(&server, change.kind())?;
            let task = change.task();
            let name = change.name();
            require_attachments_idle(reader, &server, txn)?;
            let runs = matches!(server.state.kind(), VmState::Active | VmState::Paused | VmState::Error);
            let mut input = ServerOperation { action: name.to_owned(), runs, ..ServerOperation::default() };
            if task == Task::Rebuilding {
                input.retention_seconds = replaced::decide_retention(reader, &server);
            }
            let mut content = None;
            let mut kind = if *change == ServerChange::Shelve { SHELVE } else { CHANGE };
            match change {
                ServerChange::Rebuild(rebuild) if let Some(rebuild) = restore_request::parse(rebuild)? => {
                    content = Some(restore_request::plan(
                        cx,
                        reader,
                        &server,
                        &rebuild.image,
                        Purpose::Rebuild,
                        &mut input,
                        txn,
                    )?);
                    apply_rebuild_attributes(cx, reader, caller, &mut server, &rebuild, txn)?;
                    kind = RESTORE;
                }
                ServerChange::Rebuild(rebuild) => {
                    content = new_disk(reader, caller, &server, rebuild, &mut input)?;
                    apply_rebuild_attributes(cx, reader, caller, &mut server, rebuild, txn)?;
                    input.admin_password.clone_from(&rebuild.admin_password);
                    // A node recreates only the files of local disks.
                    if own_disks::list_volumes(reader, &server)?.iter().any(|disk| disk.volume.pool.is_none()) {
                        kind = RESTORE;
                    }
                }
                ServerChange::Rescue { image, admin_password } => {
                    let rescue = rescue_content(reader, caller, &server, image.as_deref())?;
                    input.content = Some(crate::rescue_device::select(reader, rescue)?.to_stored());
                    input.admin_password.clone_from(admin_password);
                }
                ServerChange::Shelve if server.has_local_root() => {
                    let image = needed::new_retained(ImageId::random(cx.world()), DiskFormat::Qcow2, cx.world().wall());
                    txn.create(image.key(), image.encode());
                    (server.shelved_image, input.image) = (Some(image.id), bytes(image.id.as_uuid()));
                }
                ServerChange::Suspend if crate::pci::has_devices(reader, &server) => {
                    return Err(AcceptError::Conflict(format!(
                        "Cannot '{name}' instance {id}: the state of its PCI devices cannot be saved. \
                         Stop or shelve it."
                    )));
                }
                ServerChange::Shelve
                | ServerChange::Unrescue
                | ServerChange::Suspend
                | ServerChange::Resume
                | ServerChange::ConfirmResize => {}
            }
            if server.is_lost() {
                lost::check_repair(reader, &server, &input)?;
                kind = RESTORE;
            }
            (server.task, server.updated) = (Some(task), cx.world().wall());
            txn.replace(server.key(), revision, server.encode());
            if task == Task::Rebuilding {
                super::replaced_volumes::plan(cx.world(), reader, &server, &mut input)?;
            }
            self.new_operation(cx, reader, &server, kind, &input)?.begin(cx, txn);
            note_action(cx, caller, &server, name, txn);
            Ok(Server { content: content.unwrap_or(server.content), ..server })
        })
        .await
    }
}

/// The volume that a server boots from.
pub(crate) fn root_volume(reader: &Reader<'_>, server: &Server) -> Result<Option<VolumeRecord>, AcceptError> {
    let root = attached_to(reader, server)?.into_iter().find(|attachment| attachment.is_root);
    Ok(root.map(|root| reader.get::<VolumeRecord>(&root.volume)).transpose()?.flatten().map(|(volume, _)| volume))
}

/// Puts the new disk's initial content into `input`. Returns it too if the disk is the server's own, not a volume.
fn new_disk(
    reader: &Reader<'_>,
    caller: &Caller,
    server: &Server,
    rebuild: &Rebuild,
    input: &mut ServerOperation,
) -> Result<Option<Content>, AcceptError> {
    let node = server.node.as_deref();
    let of = |flavor: &Flavor| resolve::image(reader, caller, &server.project, (&rebuild.image, None), flavor, node);
    let Some(root) = root_volume(reader, server)?.filter(|_| server.boots_from_volume()) else {
        let content = Content { is_in_pool: server.content.is_in_pool, ..of(&server.flavor)? };
        if content.is_in_pool && content.format == DiskFormat::Iso {
            let text = "The server's disk is in a pool, and cannot be rebuilt from an ISO image. Create a new server.";
            return Err(AcceptError::Invalid(text.into()));
        }
        check_host(reader, server, &content)?;
        input.content = Some(content.to_stored());
        return Ok(Some(content));
    };
    if !rebuild.replaces_volume {
        let is_same = root.image_metadata().get("image_id") == Some(&rebuild.image);
        let text = "Rebuilding a volume-backed server with another image requires compute API 2.93 or later: the data on \
         the volume is lost.";
        return if is_same { Ok(None) } else { Err(AcceptError::Invalid(text.into())) };
    }
    if !server.is_lost() && root.host().is_some_and(|host| Some(host) != server.node.as_deref()) {
        let text = "The server's boot volume is on another host. Shelve and unshelve the server, which returns it there if \
                    that host has capacity, or ask your operator to migrate it.";
        return Err(AcceptError::Conflict(text.into()));
    }
    let mut content = of(&Flavor { disk_gib: root.gib, ..server.flavor.clone() })?;
    check_host(reader, server, &content)?;
    input.properties =
        reader.get_by_text::<Image>(&content.image)?.map(|(image, _)| image.properties).unwrap_or_default();
    let attached = reader.get::<volumes::Attachment>(&root.id)?.map(|(it, _)| it.bus).unwrap_or_default();
    bus::retain_root(attached, &server.content.hardware, &input.properties, &mut content.hardware)
        .map_err(AcceptError::Invalid)?;
    input.properties.insert("image_id".to_owned(), content.image.clone());
    input.content = Some(content.to_stored());
    Ok(None)
}

/// Rejects an image that requires traits that the server's host lacks.
fn check_host(reader: &Reader<'_>, server: &Server, content: &Content) -> Result<(), AcceptError> {
    if crate::numa::NumaLayout::of(&server.flavor, &content.hardware).ok().flatten() != server.numa_layout() {
        return Err(AcceptError::Invalid(
            "The image requests other NUMA nodes, CPUs or pages than the server has. Create a new server instead."
                .into(),
        ));
    }
    let node = server.node.as_deref().unwrap_or_default();
    let obstacle = |(node, _): (placement::Node, _)| crate::cpu::obstacle(&content.hardware, &server.flavor, &node);
    if reader.get::<placement::Node>(node)?.and_then(obstacle).is_some() {
        let text = "The image needs more vCPU ids or physical address bits than the server's host has.";
        return Err(AcceptError::Invalid(text.into()));
    }
    let has = crate::needs::traits_of(reader, node)?;
    match content.traits.iter().find(|name| !has.contains(*name)) {
        Some(name) => {
            Err(AcceptError::Invalid(format!("The image needs {name}, which the server's host does not have.")))
        }
        None => Ok(()),
    }
}

/// Applies the attribute changes of a rebuild request to the server.
fn apply_rebuild_attributes(
    cx: &Cx,
    reader: &Reader<'_>,
    caller: &Caller,
    server: &mut Server,
    rebuild: &Rebuild,
    txn: &mut Txn,
) -> Result<(), AcceptError> {
    let (before, quota) = (server.encode().len(), quota::effective_limits(reader, server.project.as_str())?);
    let new = rebuild.clone();
    files::check(&new.files, &quota)?;
    if let Some(metadata) = new.metadata {
        limits::check_metadata(&quota, metadata.len())?;
        limits::check_policies(reader, &server.metadata, &metadata)?;
        server.metadata = metadata;
    }
    if let Some(name) = new.key_name {
        server.key = resolve::key(reader, caller, name.as_deref())?;
    }
    if let Some(name) = new.host_name {
        let names = [server.host_name.as_str(), &name];
        txn.merge(networks::rename_ports(reader, server.id.guest(), names, cx.world().wall())?);
        server.host_name = name;
    }
    server.name = new.name.unwrap_or_else(|| server.name.clone());
    server.description = new.description.unwrap_or_else(|| server.description.clone());
    server.access = Access { v4: new.access.v4.or(server.access.v4), v6: new.access.v6.or(server.access.v6) };
    server.auto_disk_config = new.auto_disk_config.unwrap_or(server.auto_disk_config);
    server.password.clear();
    let previous = reader.get::<UserData>(&server.id)?.map(|(previous, _)| previous.content).unwrap_or_default();
    let user_data = UserData {
        server: server.id,
        project: server.project.to_string(),
        content: new.user_data.map_or(previous, Into::into),
        files: new.files,
    };
    if user_data.content.len() > USER_DATA_BYTES_MAX {
        return Err(AcceptError::Invalid(format!("User data is too large: at most {USER_DATA_BYTES_MAX} bytes")));
    }
    (server.has_user_data, server.has_files) = (!user_data.content.is_empty(), !user_data.files.is_empty());
    match server.has_user_data || server.has_files {
        true => txn.put(user_data.key(), user_data.encode()),
        false => txn.delete(user_data.key()),
    };
    check_size(server, before)
}

/// The id of the image that the server or its boot volume was created from.
fn find_default_rescue_image(reader: &Reader<'_>, server: &Server) -> Result<String, AcceptError> {
    let own = match root_volume(reader, server)?.filter(|_| server.boots_from_volume()) {
        Some(root) => root.image_metadata().remove("image_id"),
        None => Some(server.content.image.clone()),
    };
    let cause = match own {
        Some(id) if reader.get_by_text::<Image>(&id)?.is_some() => return Ok(id),
        Some(id) => format!("The server's image {id} no longer exists"),
        None => "The server has no image of its own".to_owned(),
    };
    Err(AcceptError::Invalid(format!("{cause}: specify one to rescue it with.")))
}

/// The content of the server's rescue disk.
fn rescue_content(
    reader: &Reader<'_>,
    caller: &Caller,
    server: &Server,
    image: Option<&str>,
) -> Result<Content, AcceptError> {
    let image = match image {
        Some(image) => image.to_owned(),
        None => find_default_rescue_image(reader, server)?,
    };
    // The rescue disk has the size of the image.
    let flavor = Flavor { disk_gib: 0, ..server.flavor.clone() };
    resolve::image(reader, caller, &server.project, (&image, None), &flavor, server.node.as_deref())
}
