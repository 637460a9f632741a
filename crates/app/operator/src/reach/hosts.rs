//! Compares the desired state of two ports with the actual state on their hosts.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use networks::{NetError, Network, NetworkId, Port, PortId, trunk};
use nodes::underlay::paths;
use placement::Node;
use proto::agent::v1::{FindPortRequest, FindPortResponse};
use store::Reader;

use crate::context::{CONCURRENT_QUERIES_MAX, Context};

/// A port on a host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PortLocation {
    host: Arc<str>,
    network: NetworkId,
    port: PortId,
}

impl PortLocation {
    /// The location of `port`; `None` if it is not bound to a host yet.
    pub(super) fn of(reader: &Reader<'_>, port: &Port) -> Result<Option<PortLocation>, NetError> {
        let host = trunk::node_of(reader, port)?;
        Ok(host.map(|host| PortLocation { host: host.into(), network: port.network, port: port.id }))
    }
}

/// Describes a path between two hosts that one of them has found blocked, or else only too narrow.
pub(super) fn find_broken_path(reader: &Reader<'_>, one: &str, other: &str, is_blocked: bool) -> Option<String> {
    [(one, other), (other, one)].into_iter().find_map(|(from, to)| {
        let (node, _) = reader.shared::<Node>(from).ok()??;
        let mut broken = paths::list_broken_paths(&node).into_iter();
        broken.find(|path| path.peer == Some(to) && path.is_blocked == is_blocked).map(|path| path.text)
    })
}

/// The narrow paths and filtered bridges between these pairs. A port that is paired with itself talks to the site.
pub(super) fn describe_losses(reader: &Reader<'_>, pairs: &BTreeSet<(PortLocation, PortLocation)>) -> Vec<String> {
    let mut losses = BTreeSet::new();
    for (from, to) in pairs {
        let is_provider = matches!(reader.shared::<Network>(&from.network), Ok(Some((it, _))) if it.provider.is_some());
        if from == to || (is_provider && from.host != to.host) {
            let ends = [from, to].into_iter().filter_map(|end| reader.shared::<Node>(&*end.host).ok().flatten());
            losses.extend(ends.flat_map(|(node, _)| paths::describe_filtered_bridges(&node)));
        } else {
            losses.extend(find_broken_path(reader, &from.host, &to.host, false));
        }
    }
    losses.into_iter().collect()
}

/// Differences between desired and actual host state that affect traffic between these pairs of ports.
pub(super) async fn differences(context: &Context, pairs: &BTreeSet<(PortLocation, PortLocation)>) -> Vec<String> {
    // Each end's host must have its own port, and know the location of the other.
    let questions = pairs.iter().flat_map(|(from, to)| [(from, from), (to, to), (from, to), (to, from)]);
    let questions: BTreeSet<(Arc<str>, PortLocation)> =
        questions.map(|(asked, about)| (Arc::clone(&asked.host), about.clone())).collect();
    let asked = questions.into_iter().map(|(host, about)| async move {
        match find(context, &host, &about).await {
            Ok(found) => mismatch(&host, &about, &found),
            Err(reason) => Some(format!("{host} cannot be queried: {reason}")),
        }
    });
    let mut messages: Vec<String> =
        stream::iter(asked).buffered(CONCURRENT_QUERIES_MAX).filter_map(std::future::ready).collect().await;
    // An unreachable host yields the same message for each query.
    messages.dedup();
    messages
}

fn mismatch(host: &str, about: &PortLocation, found: &FindPortResponse) -> Option<String> {
    let PortLocation { host: home, port, .. } = about;
    if host == &**home {
        return (!found.has_device).then(|| format!("{host} has no device for port {port}: its server is not running"));
    }
    match &*found.node {
        node if node == &**home => None,
        "" => Some(format!("{host} has not learned yet that port {port} is on {home}")),
        node => Some(format!("{host} still expects port {port} on {node}; it is on {home}")),
    }
}

async fn find(context: &Context, host: &str, about: &PortLocation) -> Result<FindPortResponse, String> {
    let bytes = |id: &world::ids::uuid::Uuid| bytes::Bytes::copy_from_slice(id.as_bytes());
    let question = FindPortRequest { network: bytes(about.network.as_uuid()), port: bytes(about.port.as_uuid()) };
    let answer = context.agent(host)?.find_port(question).await.map_err(|status| rpc::Error::from(status).reason)?;
    Ok(answer.into_inner())
}
