//! Hosts, as an administrator has a say in them.

use std::sync::Arc;

use bytes::Bytes;
use placement::Node;
use store::{
    CommitError, DecodeError, Index, Key, ReadError, Reader, Record, Revision, Rider, Rides, Txn, Undecided, View,
    Writer,
};
use telemetry::Cx;

/// Why a host or an aggregate is not changed.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// There is no such thing.
    #[error("{kind} {id} could not be found.")]
    NotFound {
        /// What it is.
        kind: &'static str,
        /// Its id.
        id: String,
    },
    /// It makes no sense.
    #[error("{0}")]
    Invalid(String),
    /// It is there already, or something else stands against it now.
    #[error("{0}")]
    Conflict(String),
    /// A record cannot be read.
    #[error(transparent)]
    Damaged(#[from] DecodeError),
    /// Not now; the same may be asked again.
    #[error("{0}")]
    Busy(String),
}

impl From<Undecided> for HostError {
    fn from(undecided: Undecided) -> HostError {
        match undecided {
            Undecided::Unreadable(error) => error.into(),
            Undecided::Contended(_) => HostError::Busy(store::CONTENDED.into()),
            Undecided::Refused(CommitError::Invalid(error)) => HostError::Invalid(error.refusal()),
            Undecided::Refused(error) => {
                tracing::warn!(%error, "a request could not be committed");
                HostError::Busy(store::UNWRITABLE.into())
            }
            Undecided::Unknown(reason) => {
                tracing::warn!(reason, "a request could not be decided");
                HostError::Busy(store::UNDECIDED.into())
            }
        }
    }
}

impl From<ReadError> for HostError {
    fn from(error: ReadError) -> HostError {
        tracing::warn!(%error, "a request could not read the store");
        HostError::Busy(error.for_tenants().into())
    }
}

/// Finds nodes by their ids, by which the compute API names hypervisors and services.
pub const BY_ID: Index = Index::new("node by id", Node::TABLE, id_term);

fn id_term(_: &Key, bytes: &Bytes) -> Vec<String> {
    Node::decode(bytes).map(|node| node.id.to_string()).into_iter().collect()
}

/// The node with this id. The view must have [`BY_ID`].
pub fn by_id(reader: &Reader<'_>, id: &str) -> Result<Option<Node>, DecodeError> {
    Ok(reader.by::<Node>(BY_ID.name, id).next().transpose()?.map(|(node, _)| node))
}

/// Says whether servers are on a node. Only the crate that keeps servers knows.
pub type HasServers = fn(&Reader<'_>, &str) -> bool;

/// Changes hosts and aggregates for administrators. Cloning is cheap.
#[derive(Clone)]
pub struct Hosts {
    view: Writer,
    pub(crate) has_servers: HasServers,
}

impl Hosts {
    /// Over this view.
    pub fn new(view: &Arc<View>, has_servers: HasServers) -> Hosts {
        Hosts { view: Writer::new(view), has_servers }
    }

    /// Says that no new servers may be placed on the node, and why; `None`: that they may.
    pub async fn disable(&self, cx: &Cx, name: &str, reason: Option<&str>) -> Result<Node, HostError> {
        self.decide(cx, |reader, txn| {
            let (mut node, revision) = required(reader, name)?;
            let wanted = reason.map(str::to_owned);
            if node.disabled != wanted {
                node.disabled = wanted;
                txn.replace(node.key(), revision, node.encode());
            }
            Ok(node)
        })
        .await
    }

    /// Decides on the newest state and commits; decides anew when that has changed meanwhile.
    pub(crate) async fn decide<T>(
        &self,
        cx: &Cx,
        decide: impl Fn(&Reader<'_>, &mut Txn) -> Result<T, HostError>,
    ) -> Result<T, HostError> {
        Ok(self.view.decide_until(cx.deadline(), decide).await?.value)
    }
}

impl Rides for Hosts {
    fn riding(&self, rider: Option<&Arc<dyn Rider>>) -> Hosts {
        Hosts { view: self.view.riding(rider), ..self.clone() }
    }
}

/// The node with this name.
pub(crate) fn required(reader: &Reader<'_>, name: &str) -> Result<(Node, Revision), HostError> {
    let missing = || HostError::NotFound { kind: "Compute host", id: name.to_owned() };
    reader.get::<Node>(&name)?.ok_or_else(missing)
}
