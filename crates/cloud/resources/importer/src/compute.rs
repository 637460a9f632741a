//! Servers and server groups, with flavors, key pairs and quotas.

mod restore;
mod server;
mod shared;

use keypairs::KeyPairError;
use placement::quota;
use servers::accept::groups;
use servers::import::ImportedServer;
use servers::{AcceptError, ServerGroup};
use store::Reader;
use telemetry::Cx;

use crate::action::{Action, Presence};
use crate::error::ImportError;
use crate::key::{ItemKind, Key};
use crate::services::{Owner, Services};

pub(crate) use restore::list_restorable;
pub use shared::{SharedItem, SharedRecord};

/// A resource of the compute service.
#[derive(Clone, Debug)]
pub enum Item {
    /// A flavor, a key pair or a quota. It has no live state, and outlasts a rollback.
    Shared(Box<SharedItem>),
    /// A server group.
    Group(ServerGroup),
    /// A server.
    Server(Box<ImportedServer>),
}

impl Item {
    /// Its kind and id.
    pub fn key(&self) -> Key {
        match self {
            Item::Shared(shared) => shared.key(),
            Item::Group(group) => Key::new(ItemKind::ServerGroup, group.id),
            Item::Server(server) => Key::new(ItemKind::Server, server.id),
        }
    }

    /// The items that precede it. A server has copies of its flavor and its key.
    pub fn needs(&self) -> Vec<Key> {
        match self {
            Item::Shared(shared) => shared.needs(),
            Item::Group(group) => vec![Key::new(ItemKind::Project, &group.project)],
            Item::Server(server) => {
                let mut needs = vec![
                    Key::new(ItemKind::Project, &server.project),
                    Key::new(ItemKind::ComputeQuota, &server.project),
                ];
                needs.extend(server.new.group.iter().map(|group| Key::new(ItemKind::ServerGroup, group)));
                needs.extend(server.nics.iter().map(|nic| Key::new(ItemKind::Port, nic.port)));
                needs.extend(server.attachments.iter().map(|attachment| Key::new(ItemKind::Volume, attachment.volume)));
                needs
            }
        }
    }
}

impl From<AcceptError> for ImportError {
    fn from(error: AcceptError) -> ImportError {
        let text = error.to_string();
        match error {
            AcceptError::Network(error) => error.into(),
            AcceptError::Busy(_) | AcceptError::Backlog(_) => ImportError::Unavailable(text),
            AcceptError::Conflict(_) | AcceptError::Unplaced { .. } => ImportError::Conflict(text),
            AcceptError::Damaged(_) => ImportError::Failed(text),
            AcceptError::NotFound { kind, id } => {
                ImportError::Refused(format!("{kind} {id}, which it needs, is not imported"))
            }
            AcceptError::NotAttached { .. }
            | AcceptError::Invalid(_)
            | AcceptError::WrongState { .. }
            | AcceptError::Locked(_)
            | AcceptError::OverQuota { .. }
            | AcceptError::RecordLimit(_)
            | AcceptError::Forbidden(_) => ImportError::Refused(text),
        }
    }
}

impl From<KeyPairError> for ImportError {
    fn from(error: KeyPairError) -> ImportError {
        let text = error.to_string();
        match error {
            KeyPairError::Busy(_) => ImportError::Unavailable(text),
            KeyPairError::Exists(_) => ImportError::Conflict(text),
            KeyPairError::Damaged(_) => ImportError::Failed(text),
            KeyPairError::NotFound(_)
            | KeyPairError::Invalid(_)
            | KeyPairError::OverQuota
            | KeyPairError::RecordLimit(_) => ImportError::Refused(text),
        }
    }
}

pub(crate) fn check(_services: &Services, reader: &Reader<'_>, item: &Item) -> Result<Presence, ImportError> {
    match item {
        Item::Shared(shared) => shared.check(reader),
        Item::Group(group) => check_group(reader, group),
        Item::Server(server) => server::check(reader, server),
    }
}

pub(crate) async fn apply(services: &Services, cx: &Cx, action: Action, item: &Item) -> Result<(), ImportError> {
    match item {
        Item::Server(server) => Box::pin(server::apply(services, cx, action, server)).await,
        Item::Shared(shared) if action == Action::Create => {
            services.view.decide_until(cx.deadline(), |reader, txn| shared.follow(reader, txn)).await.map(drop)
        }
        Item::Group(group) if action == Action::Create => create_group(services, cx, group).await,
        Item::Group(group) if action == Action::Withdraw => withdraw_group(services, cx, group).await,
        Item::Shared(_) | Item::Group(_) => Ok(()),
    }
}

fn check_group(reader: &Reader<'_>, group: &ServerGroup) -> Result<Presence, ImportError> {
    Ok(match reader.get::<ServerGroup>(&group.id)? {
        Some((stored, _)) if stored.project == group.project => Presence::Present,
        Some((stored, _)) => Presence::Conflict(format!("a server group of the project {} has its id", stored.project)),
        None => Presence::Absent,
    })
}

async fn create_group(services: &Services, cx: &Cx, group: &ServerGroup) -> Result<(), ImportError> {
    let created = services.view.decide_until(cx.deadline(), |reader, txn| match check_group(reader, group)? {
        Presence::Absent => {
            groups::insert(reader, group, txn)?;
            quota::allow_excess(txn);
            Ok(())
        }
        Presence::Present | Presence::Changed(_) => Ok(()),
        Presence::Conflict(cause) => Err(ImportError::Conflict(cause)),
    });
    created.await.map(drop)
}

async fn withdraw_group(services: &Services, cx: &Cx, group: &ServerGroup) -> Result<(), ImportError> {
    if services.view.read(|reader| check_group(reader, group)).await?? != Presence::Present {
        return Ok(());
    }
    let caller = Owner { project: group.project.clone(), user: Some(group.user.clone()) }.to_caller();
    match services.servers.delete_group(cx, &caller, &group.id.to_string()).await {
        Err(AcceptError::NotFound { .. }) => Ok(()),
        deleted => Ok(deleted?),
    }
}
