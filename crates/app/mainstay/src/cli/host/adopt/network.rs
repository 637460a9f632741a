//! The external network of `mainstay up`, whose bridge exists only on this host.

use config::Scope;
use config::keys::PHYSNETS;
use ipnet::IpNet;
use networks::{NetError, Network};
use proto::operator::v1 as wire;
use store::{Reader, View};
use world::os::OsHost;

use crate::cli::ask;
use crate::cli::host::env_file::EnvFile;
use crate::cli::request::{ConfigRequest, Request};
use crate::cli::store_location::{self, StoreLocation};
use crate::cli::up::api::text_at;
use crate::cli::up::bridge::Bridge;
use crate::home::Home;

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
    let send = |request| ask::value(home, Request::Config(request));
    let key = PHYSNETS.spec().name;
    let set = |scope, value| send(ConfigRequest::Set(wire::SetConfigRequest { key: key.into(), scope, value }));
    let bridge = Bridge::of(&home.cell.tag);
    let own_scope = Scope::Node(node.to_owned()).to_string();
    let request = wire::ExplainConfigRequest { key: key.into(), node: node.into(), ..Default::default() };
    let explained = send(ConfigRequest::Explain(request))?;
    let effective = text_at(&explained, "/value")?;
    // First, so that the node's routers never lose the bridge.
    if remove_mapping(&effective, bridge.name()).is_some() {
        set(own_scope.clone(), effective)?;
    }
    for layer in explained["layers"].as_array().into_iter().flatten().filter(|layer| layer["scope"] != own_scope) {
        let scope = text_at(layer, "/scope")?;
        let Some(others) = remove_mapping(&text_at(layer, "/value")?, bridge.name()) else { continue };
        if others.is_empty() {
            send(ConfigRequest::Unset(wire::UnsetConfigRequest { key: key.into(), scope }))?;
        } else {
            set(scope, others)?;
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
