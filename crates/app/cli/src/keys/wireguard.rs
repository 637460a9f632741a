//! `mainstay keys rotate wireguard`: has each node replace its key, a few at a time.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;
use futures_util::{StreamExt, stream};
use pki::Role;
use proto::keys::v1 as wire;
use serde_json::json;

use super::session::{Report, Session};

/// Each new key is sent to all nodes, so keys that change together share one update.
const CONCURRENT_NODES: usize = 32;

/// Rotates the keys of the `named` nodes, or of all nodes.
pub(super) async fn rotate(session: &Session, named: &[String]) -> anyhow::Result<Report> {
    let coordinator = session.keys_service(Role::Coordinator).await?;
    let listed = coordinator.list().await?;
    if let Some(unknown) = named.iter().find(|name| !listed.nodes.contains(name)) {
        bail!("there is no node {unknown}: `mainstay node list` shows the names");
    }
    let chosen = |node: &&String| named.is_empty() || named.contains(node);
    let keyed: BTreeSet<&String> =
        listed.keys.iter().filter(|key| key.r#type == "wireguard").map(|key| &key.holder).collect();
    let (nodes, mut without): (Vec<&String>, Vec<&String>) =
        listed.nodes.iter().filter(chosen).partition(|node| keyed.contains(node));

    let rotate_one = async |node: &String| {
        let request = wire::RotateWireguardKeyRequest { node: node.clone() };
        let response = coordinator.client().rotate_wireguard_key(request).await;
        response.map(|response| response.into_inner().public_key).map_err(|status| rpc::Error::from(status).reason)
    };
    let results: Vec<_> =
        stream::iter(nodes.iter().copied().map(rotate_one)).buffered(CONCURRENT_NODES).collect().await;
    let (mut rotated, mut failed) = (BTreeMap::new(), BTreeMap::new());
    for (node, result) in nodes.into_iter().zip(results) {
        match result {
            Ok(key) if key.is_empty() => without.push(node),
            Ok(key) => drop(rotated.insert(node.as_str(), key)),
            Err(reason) => drop(failed.insert(node.as_str(), reason)),
        }
    }

    let mut text = format!("nodes with a new WireGuard key: {}\n", rotated.len());
    if !without.is_empty() {
        text.push_str(&format!("nodes without WireGuard, which have no key: {}\n", without.len()));
    }
    let mut problems: Vec<String> = failed.iter().map(|(node, reason)| format!("{node}: {reason}")).collect();
    if !problems.is_empty() {
        let names = failed.keys().copied().collect::<Vec<_>>().join(",");
        problems
            .insert(0, format!("some nodes may still have their old key: run the command again with --node {names}"));
    }
    Ok(Report { text, json: json!({ "rotated": rotated, "without_key": without, "failed": failed }), problems })
}
