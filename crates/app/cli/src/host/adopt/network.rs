//! The external network of `mainstay up`, whose bridge exists only on this host.

use config::Scope;
use config::keys::PHYSNETS;
use daemon::home::Home;
use ipnet::IpNet;
use networks::{NetError, Network};
use store::{Reader, View};
use world::os::OsHost;

use crate::cell_config;
use crate::client::Cell;
use crate::env_file::EnvFile;
use crate::store_location::{self, StoreLocation};
use crate::up::bridge::Bridge;

/// Lets the agent create the bridge at each start, also on a host that replaces this one. The cell must be stopped.
///
/// The address comes from the store, because `down` removes the bridge, and the API's password may have changed.
pub(super) fn save_gateway(home: &Home) -> anyhow::Result<()> {
    if !store_location::file(&home.path("")).exists() {
        return Ok(());
    }
    let bridge = Bridge::of(&home.cell.tag);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let world = OsHost::world(runtime.handle().clone(), &home.path("run"));
    let gateway = runtime.block_on(async {
        let opened = StoreLocation::Embedded(home.path("")).open(&world, home).await?;
        let view = View::open(&world, opened.store.clone(), networks::indexes()).await?;
        let found = view.complete().await.peek(|reader| find_gateway(reader, bridge.name()));
        opened.close().await;
        anyhow::Ok(found?)
    })?;
    let Some(gateway) = gateway else { return Ok(()) };
    let mut settings = EnvFile::open("agent.env")?;
    settings.set("MAINSTAY_LOCAL_GATEWAY", &gateway.to_string());
    settings.save()
}

/// The IPv4 gateway of the flat network on `physical`, with its prefix length.
fn find_gateway(reader: &Reader<'_>, physical: &str) -> Result<Option<IpNet>, NetError> {
    for found in reader.all::<Network>() {
        let (network, _) = found?;
        if network.provider.as_ref().is_some_and(|provider| provider.physical == physical && provider.vlan.is_none()) {
            let mut subnets = networks::plan::subnets(reader, network.id)?.into_iter();
            return Ok(subnets.find_map(|(subnet, _)| {
                IpNet::new(subnet.gateway.filter(std::net::IpAddr::is_ipv4)?, subnet.cidr.prefix_len()).ok()
            }));
        }
    }
    Ok(None)
}

/// Maps the bridge only on `node`. Further hosts then use that node as their gateway node, and are not reported for lacking it.
pub(super) fn restrict_bridge(home: &Home, node: &str) -> anyhow::Result<()> {
    let cell = Cell::from(home);
    let key = PHYSNETS.spec();
    let bridge = Bridge::of(&home.cell.tag);
    let own_scope = Scope::Node(node.to_owned());
    let explained = cell_config::explain(&cell, key, node)?;
    // First, so that the node's routers never lose the bridge.
    if remove_mapping(&explained.value, bridge.name()).is_some() {
        cell_config::set(&cell, key, &own_scope, explained.value)?;
    }
    for layer in explained.layers {
        let scope = Scope::from_text(&layer.scope);
        match remove_mapping(&layer.value, bridge.name()).filter(|_| scope != own_scope) {
            Some(others) if others.is_empty() => cell_config::unset(&cell, key, &scope)?,
            Some(others) => cell_config::set(&cell, key, &scope, others)?,
            None => {}
        }
    }
    Ok(())
}

/// Returns `physnets` without the mapping to `bridge`, or `None` if it has none.
fn remove_mapping(physnets: &str, bridge: &str) -> Option<String> {
    let is_own = |mapping: &&str| mapping.split_once(':').is_some_and(|(_, name)| name == bridge);
    let (own, others): (Vec<&str>, Vec<&str>) = physnets.split(',').map(str::trim).partition(is_own);
    (!own.is_empty()).then(|| others.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_physical_networks_stay_in_their_scope() {
        let remove = |physnets| remove_mapping(physnets, "mainstay-e1cc");
        assert_eq!(remove("a:br-a, mainstay-e1cc:mainstay-e1cc, z:br-z").as_deref(), Some("a:br-a, z:br-z"));
        assert_eq!(remove("mainstay-e1cc:mainstay-e1cc").as_deref(), Some(""));
        assert_eq!(remove("mainstay-e1cc:br-ex"), None, "the operator has connected it to a real network");
    }
}
