//! The event bus on which this process publishes its commits.

use std::sync::Arc;

use bus::nats::{Nats, Probe};
use bus::{Bus, LocalBus, NullBus, Signer};
use store::View;

use super::base::Base;
use crate::process::options::BusKind;

/// Starts this process's bus, which is notified of every commit through `view`.
pub(super) fn start(base: &Base, view: &Arc<View>) -> anyhow::Result<Arc<dyn Bus>> {
    let Base { world, plan, metrics, membership, credentials, .. } = base;
    let bus: Arc<dyn Bus> = match plan.events.bus {
        BusKind::Drop => Arc::new(NullBus),
        BusKind::On => {
            let servers = nats_servers(base);
            let nats = if servers.is_empty() {
                None
            } else {
                Some(Nats::start(world, &plan.home.cell.name, servers, credentials)?)
            };
            LocalBus::start(world, metrics, Signer::new(membership.own.clone(), credentials), nats)
        }
    };
    records::events::Publisher::start(world, view, &bus);
    Ok(bus)
}

/// The probe of the NATS servers, if this process sends events to any.
pub(super) fn probe(base: &Base) -> anyhow::Result<Option<Probe>> {
    let servers = nats_servers(base);
    let is_used = matches!(base.plan.events.bus, BusKind::On) && !servers.is_empty();
    Ok(is_used.then(|| Probe::new(&base.world, servers, &base.credentials)).transpose()?)
}

fn nats_servers(base: &Base) -> Vec<String> {
    base.plan.events.nats.iter().map(|server| server.strip_prefix("nats://").unwrap_or(server).to_owned()).collect()
}
