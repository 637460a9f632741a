//! Administrative changes to hosts.

use std::sync::Arc;

use bytes::Bytes;
use placement::Node;
use store::{
    CommitError, CommitHook, DecideError, DecodeError, Hookable, Index, Key, ReadError, Reader, Record, Revision, Txn,
    View, Writer,
};
use telemetry::Cx;

/// An error when changing a host or an aggregate.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// The resource does not exist.
    #[error("{kind} {id} could not be found.")]
    NotFound {
        /// The resource type.
        kind: &'static str,
        /// Its id.
        id: String,
    },
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The resource already exists, or conflicts with the current state.
    #[error("{0}")]
    Conflict(String),
    /// A record cannot be read.
    #[error(transparent)]
    Damaged(#[from] DecodeError),
    /// A temporary failure; the request may be retried.
    #[error("{0}")]
    Busy(String),
}

impl From<DecideError> for HostError {
    fn from(undecided: DecideError) -> HostError {
        match undecided {
            DecideError::Unreadable(error) => error.into(),
            DecideError::Contended(_) => HostError::Busy(store::CONTENDED.into()),
            DecideError::Refused(CommitError::Invalid(error)) => HostError::Invalid(error.refusal()),
            DecideError::Refused(error) => {
                tracing::warn!(%error, "a request could not be committed");
                HostError::Busy(store::UNWRITABLE.into())
            }
            DecideError::RecordLimit(text) => HostError::Invalid(text),
            DecideError::Unknown(reason) => {
                tracing::warn!(reason, "the outcome of a request's commit is unknown");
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

/// Index of nodes by id, which the compute API uses for hypervisors and services.
pub const BY_ID: Index = Index::new("node by id", Node::TABLE, id_term);

fn id_term(_: &Key, bytes: &Bytes) -> Vec<String> {
    Node::decode(bytes).map(|node| node.id.to_string()).into_iter().collect()
}

/// The node with this id. The view must have [`BY_ID`].
pub fn by_id(reader: &Reader<'_>, id: &str) -> Result<Option<Node>, DecodeError> {
    Ok(reader.by::<Node>(BY_ID.name, id).next().transpose()?.map(|(node, _)| node))
}

/// Returns whether a node has servers. Implemented by the `servers` crate.
pub type HasServers = fn(&Reader<'_>, &str) -> bool;

/// Changes hosts and aggregates for administrators. Cloning is cheap.
#[derive(Clone)]
pub struct Hosts {
    view: Writer,
    pub(crate) has_servers: HasServers,
}

impl Hosts {
    /// Creates it on this view.
    pub fn new(view: &Arc<View>, has_servers: HasServers) -> Hosts {
        Hosts { view: Writer::new(view), has_servers }
    }

    /// Disables scheduling on the node with this reason. `None` enables it.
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

    /// Plans on the latest state and commits, retrying if that state has changed.
    pub(crate) async fn decide<T>(
        &self,
        cx: &Cx,
        decide: impl Fn(&Reader<'_>, &mut Txn) -> Result<T, HostError>,
    ) -> Result<T, HostError> {
        Ok(self.view.decide_until(cx.deadline(), decide).await?.value)
    }
}

impl Hookable for Hosts {
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> Hosts {
        Hosts { view: self.view.with_commit_hook(commit_hook), ..self.clone() }
    }
}

/// The node with this name.
pub(crate) fn required(reader: &Reader<'_>, name: &str) -> Result<(Node, Revision), HostError> {
    let missing = || HostError::NotFound { kind: "Compute host", id: name.to_owned() };
    reader.get::<Node>(name)?.ok_or_else(missing)
}
