//! Servers that become others where they are: rebuilt, rescued, suspended, shelved; and resizes that are confirmed.

use std::collections::BTreeMap;

use identity::Caller;
use images::{DiskFormat, Image, ImageId, needed};
use node_spec::orders::Level;
use placement::quota;
use proto::compute::state::v1::ServerWork;
use store::{Reader, Record, Txn};
use telemetry::Cx;
use volumes::Volume;

use super::access::in_state;
use super::moves::undisturbed;
use super::resolve::{self, USER_DATA_BYTES_MAX};
use super::update::check_size;
use super::{AcceptError, Servers, attached_to, changeable, files, limits, note_action};
use crate::fields::bytes;
use crate::flavor::Flavor;
use crate::operation::{CHANGE, FOR_EVER, SHELVE};
use crate::reach;
use crate::server::{Access, Content, Server, Task, VmState};
use crate::user_data::{File, UserData};

/// What may be done to a server on its host, beyond starting and stopping it.
#[derive(Clone, Debug, PartialEq)]
pub enum ServerChange {
    /// Its disk begins anew.
    Rebuild(Box<Rebuild>),
    /// It starts from another disk, with its own beside that.
    Rescue {
        /// The id of the image for that; nothing: its own.
        image: Option<String>,
        /// For its config drive.
        admin_password: String,
    },
    /// It starts from its own disk again.
    Unrescue,
    /// Its memory is kept on its host's disk.
    Suspend,
    /// It goes on from there.
    Resume,
    /// Its disk is kept as an image, and it leaves its host.
    Shelve,
    /// It keeps the size and the host that it has.
    ConfirmResize,
}

/// A server begins anew. What is not said stays.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Rebuild {
    /// The id of the image.
    pub image: String,
    /// Whether what is on the volume that it boots from may be lost.
    pub replaces_volume: bool,
    /// For its config drive.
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
    /// Its files. Those that it had go.
    pub files: Vec<File>,
    /// Addresses that its owner says it is reached by.
    pub access: Access,
    /// Whether its owner wants its partition grown.
    pub auto_disk_config: Option<bool>,
}

impl ServerChange {
    /// Nova's name of the action.
    pub fn name(&self) -> &'static str {
        match self {
            ServerChange::Rebuild(_) => "rebuild",
            ServerChange::Rescue { .. } => "rescue",
            ServerChange::Unrescue => "unrescue",
            ServerChange::Suspend => "suspend",
            ServerChange::Resume => "resume",
            ServerChange::Shelve => "shelve",
            ServerChange::ConfirmResize => "confirmResize",
        }
    }

    /// What is shown while it is done, and in which states it may begin.
    fn terms(&self) -> (Task, &'static [VmState]) {
        use VmState::{Active, Error, Paused, Rescued, Resized, Stopped, Suspended};
        match self {
            ServerChange::Rebuild(_) => (Task::Rebuilding, &[Active, Stopped, Error]),
            ServerChange::Rescue { .. } => (Task::Rescuing, &[Active, Stopped, Error]),
            ServerChange::Unrescue => (Task::Unrescuing, &[Rescued]),
            ServerChange::Suspend => (Task::Suspending, &[Active]),
            ServerChange::Resume => (Task::Resuming, &[Suspended]),
            ServerChange::Shelve => (Task::Shelving, &[Active, Stopped, Paused, Suspended]),
            ServerChange::ConfirmResize => (Task::Confirming, &[Resized]),
        }
    }
}

impl Servers {
    /// Accepts that a server shall be changed. Returns it as it is to be.
    pub async fn change(
        &self,
        cx: &Cx,
        caller: &Caller,
        id: &str,
        change: &ServerChange,
    ) -> Result<Server, AcceptError> {
        self.decide(cx, |reader, txn| {
            let (mut server, revision) = changeable(reader, caller, id)?;
            let ((task, allowed), name) = (change.terms(), change.name());
            in_state(name, &server, allowed)?;
            let nowhere =
                || AcceptError::Conflict(format!("Cannot '{name}' instance {id}: it is on no host. Delete it."));
            let node = server.node.as_deref().ok_or_else(nowhere)?;
            reach::understands(reader, node, Level::Moves).map_err(AcceptError::Conflict)?;
            undisturbed(reader, &server, txn)?;
            let runs = matches!(server.state, VmState::Active | VmState::Paused | VmState::Error);
            let mut input = ServerWork { action: name.to_owned(), runs, ..ServerWork::default() };
            let mut content = None;
            match change {
                ServerChange::Rebuild(rebuild) => {
                    content = new_disk(reader, caller, &server, rebuild, &mut input)?;
                    describe_anew(cx, reader, caller, &mut server, rebuild, txn)?;
                    input.admin_password.clone_from(&rebuild.admin_password);
                }
                ServerChange::Rescue { image, admin_password } => {
                    input.content = Some(rescuer(reader, caller, &server, image.as_deref())?.to_stored());
                    input.admin_password.clone_from(admin_password);
                }
                ServerChange::Shelve if !server.boots_from_volume() => {
                    let image = needed::kept(ImageId::random(cx.world()), DiskFormat::Qcow2, cx.world().wall());
                    txn.create(image.key(), image.encode());
                    (server.shelf, input.image) = (Some(image.id), bytes(image.id.as_uuid()));
                }
                ServerChange::Shelve
                | ServerChange::Unrescue
                | ServerChange::Suspend
                | ServerChange::Resume
                | ServerChange::ConfirmResize => {}
            }
            (server.task, server.updated) = (Some(task), cx.world().wall());
            txn.replace(server.key(), revision, server.encode());
            let kind = if *change == ServerChange::Shelve { SHELVE } else { CHANGE };
            self.work(cx, reader, &server, kind, FOR_EVER, &input)?.begin(cx, txn);
            note_action(cx, caller, &server, name, txn);
            Ok(Server { content: content.unwrap_or(server.content), ..server })
        })
        .await
    }
}

/// The volume that a server boots from.
pub(crate) fn root_volume(reader: &Reader<'_>, server: &Server) -> Result<Option<Volume>, AcceptError> {
    let root = attached_to(reader, server)?.into_iter().find(|attachment| attachment.is_root);
    Ok(root.map(|root| reader.get::<Volume>(&root.volume)).transpose()?.flatten().map(|(volume, _)| volume))
}

/// Puts into `input` what the server's disk begins with. Returns that if it is the server's own.
fn new_disk(
    reader: &Reader<'_>,
    caller: &Caller,
    server: &Server,
    rebuild: &Rebuild,
    input: &mut ServerWork,
) -> Result<Option<Content>, AcceptError> {
    let of = |flavor: &Flavor| resolve::image(reader, caller, &server.project, (&rebuild.image, None), flavor);
    let Some(root) = root_volume(reader, server)? else {
        let content = of(&server.flavor)?;
        check_host(reader, server, &content)?;
        input.content = Some(content.to_stored());
        return Ok(Some(content));
    };
    if !rebuild.replaces_volume {
        let is_same = root.system().get("image_id") == Some(&rebuild.image);
        let text = "A server that boots from a volume gets another image from compute API 2.93 on: what is on the volume is lost.";
        return if is_same { Ok(None) } else { Err(AcceptError::Invalid(text.into())) };
    }
    if root.host().is_some_and(|host| Some(host) != server.node.as_deref()) {
        return Err(AcceptError::Conflict(
            "The volume that the server boots from is on another host: migrate it there.".into(),
        ));
    }
    let content = of(&Flavor { disk_gib: root.gib, ..server.flavor.clone() })?;
    check_host(reader, server, &content)?;
    input.properties = reader.get::<Image>(&content.image)?.map(|(image, _)| image.properties).unwrap_or_default();
    input.properties.insert("image_id".to_owned(), content.image.clone());
    input.content = Some(content.to_stored());
    Ok(None)
}

/// Refuses an image that asks for what the server's host does not have.
fn check_host(reader: &Reader<'_>, server: &Server, content: &Content) -> Result<(), AcceptError> {
    let node = server.node.as_deref().unwrap_or_default();
    let has = crate::needs::traits_of(reader, node)?;
    match content.traits.iter().find(|name| !has.contains(*name)) {
        Some(name) => {
            Err(AcceptError::Invalid(format!("The image needs {name}, which the server's host does not have.")))
        }
        None => Ok(()),
    }
}

/// Gives a server what its owner says of it with a rebuild.
fn describe_anew(
    cx: &Cx,
    reader: &Reader<'_>,
    caller: &Caller,
    server: &mut Server,
    rebuild: &Rebuild,
    txn: &mut Txn,
) -> Result<(), AcceptError> {
    let (before, quota) = (server.encode().len(), quota::in_force(reader, server.project.as_str())?);
    let new = rebuild.clone();
    files::check(&new.files, &quota)?;
    if let Some(metadata) = new.metadata {
        limits::check_metadata(&quota, metadata.len())?;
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
    let had = reader.get::<UserData>(&server.id)?.map(|(had, _)| had.content).unwrap_or_default();
    let kept = UserData { server: server.id, content: new.user_data.map_or(had, Into::into), files: new.files };
    if kept.content.len() > USER_DATA_BYTES_MAX {
        return Err(AcceptError::Invalid(format!("User data is too large: at most {USER_DATA_BYTES_MAX} bytes")));
    }
    (server.has_user_data, server.has_files) = (!kept.content.is_empty(), !kept.files.is_empty());
    match server.has_user_data || server.has_files {
        true => txn.put(kept.key(), kept.encode()),
        false => txn.delete(kept.key()),
    };
    check_size(server, before)
}

/// What a server is rescued from.
fn rescuer(reader: &Reader<'_>, caller: &Caller, server: &Server, image: Option<&str>) -> Result<Content, AcceptError> {
    let own = match root_volume(reader, server)? {
        Some(root) => root.system().remove("image_id"),
        None => Some(server.content.image.clone()),
    };
    let unnamed = || AcceptError::Invalid("The server has no image of its own: name one to rescue it with.".into());
    let image = image.map(str::to_owned).or(own).ok_or_else(unnamed)?;
    // Its disk is as large as it is.
    let flavor = Flavor { disk_gib: 0, ..server.flavor.clone() };
    resolve::image(reader, caller, &server.project, (&image, None), &flavor)
}
