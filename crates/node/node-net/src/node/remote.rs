//! The parts of a network that depend on other nodes. They change most often by far, so they are applied incrementally.

use driver::{NetworkState, RemoteState};

use super::{Network, NodeNet};
use crate::error::NetError;
use crate::locations::LocationDiff;
use crate::names::OVERLAY;
use crate::plan::Plan;
use crate::rules::members;
use crate::zone::Zones;
use crate::{guard, overlay, rtnetlink};

/// Whether a description differs from the last one only in remote state.
pub(super) fn differs_only_remotely(before: &NetworkState, now: &NetworkState) -> bool {
    before.spec == now.spec && before.ports == now.ports && (before.remote != now.remote || before.groups != now.groups)
}

impl NodeNet {
    /// Applies changes in remote state, when everything else is unchanged.
    pub(super) fn apply_remote_changes(
        &self,
        network: &mut Network,
        before: &NetworkState,
        plan: &Plan<'_>,
    ) -> Result<(), NetError> {
        let namespace = self.tag.network(plan.id());
        if let Some(current) = &network.current {
            current.set_zones(Zones::of(plan));
        }
        if before.groups != *plan.groups {
            let members = members::all(plan);
            if members != network.members {
                members::change(&namespace, &network.members, &members)?;
                network.members = members;
                // The rules also list the members, so the cached text no longer matches the active rules.
                network.rules = None;
            }
        }
        let mut known = &before.remote;
        if overlay::same_transport(&known.underlay, &plan.remote.underlay) {
            self.tunnel.ensure(&self.tag, &plan.remote.underlay)?;
            self.sync_fdb(Some(known), plan, &namespace)?;
            if self.routers.update_locations(&self.agent(), plan)? {
                return Ok(());
            }
            known = plan.remote;
        }
        let found = rtnetlink::links(Some(&namespace))?;
        self.ensure_overlay(Some(known), plan, &namespace, &found)?;
        self.routers.ensure(&self.agent(), &namespace, plan, &found)
    }

    /// Sets up the network's overlay. `known`: the last applied remote state, if known.
    pub(super) fn ensure_overlay(
        &self,
        known: Option<&RemoteState>,
        plan: &Plan<'_>,
        namespace: &str,
        found: &rtnetlink::Links,
    ) -> Result<(), NetError> {
        self.tunnel.ensure(&self.tag, &plan.remote.underlay)?;
        let created = overlay::ensure_device(namespace, plan, found)?;
        self.sync_fdb(known.filter(|_| !created), plan, namespace)
    }

    /// Programs the VXLAN FDB with the remote ports. The host accepts a peer's traffic before sending to it, so that
    /// replies pass.
    fn sync_fdb(&self, known: Option<&RemoteState>, plan: &Plan<'_>, namespace: &str) -> Result<(), NetError> {
        let underlay = &plan.remote.underlay;
        let at = guard::vxlan_endpoint(&self.tag, underlay);
        let Some(((segment, locations), at)) = plan.spec.segment.zip(plan.remote.locations.as_ref()).zip(at) else {
            // No overlay, or no locations received yet: keep the existing entries.
            return Ok(());
        };
        if let Some((known, previous)) = known.and_then(|known| Some((known, known.locations.as_ref()?)))
            && overlay::same_transport(&known.underlay, underlay)
        {
            let (previous, now) = if known.underlay.peers == underlay.peers {
                let diff = LocationDiff::between(previous.values(), locations.values(), []);
                (overlay::fdb_entries(&diff.before, underlay), overlay::fdb_entries(&diff.now, underlay))
            } else {
                (
                    overlay::fdb_entries(previous.values(), &known.underlay),
                    overlay::fdb_entries(locations.values(), underlay),
                )
            };
            if previous == now {
                return Ok(());
            }
            if self.guard.update(&at, segment, overlay::senders(&previous), overlay::senders(&now))? {
                return overlay::update_fdb(namespace, &previous, &now);
            }
        }
        let wanted = overlay::fdb_entries(locations.values(), underlay);
        let own = at.0;
        self.guard.allow(&self.tag, at, segment, overlay::senders(&wanted))?;
        overlay::update_fdb(namespace, &rtnetlink::fdb(namespace, OVERLAY, own.port())?, &wanted)
    }
}
