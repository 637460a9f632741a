//! The parts of a network that depend on other nodes. They change most often by far, so they are applied incrementally:
//! only the differences between two descriptions are read.

use driver::NetworkState;

use super::{Network, NodeNet};
use crate::error::NetError;
use crate::overlay::Fdb;
use crate::plan::Plan;
use crate::{guard, overlay, rtnetlink};

impl NodeNet {
    /// Applies the changes in remote state. Returns false if they need [`NodeNet::sync_overlay_and_routers`].
    pub(super) fn apply_remote_changes(
        &self,
        network: &mut Network,
        before: &NetworkState,
        plan: &Plan<'_>,
    ) -> Result<bool, NetError> {
        if !overlay::same_transport(&before.remote.underlay, &plan.remote.underlay) {
            return Ok(false);
        }
        self.tunnel.ensure(&self.tag, &plan.remote.underlay)?;
        self.sync_fdb(&mut network.fdb, plan, &self.tag.network(plan.id()))?;
        self.routers.update(&self.agent(), plan)
    }

    /// Compares the network's overlay and routers with the kernel.
    pub(super) fn sync_overlay_and_routers(&self, network: &mut Network, state: &NetworkState) -> Result<(), NetError> {
        let namespace = self.tag.network(state.spec.id);
        let plan = Plan::of(state, &network.numbers)?;
        let found = rtnetlink::links(Some(&namespace))?;
        self.ensure_overlay(&mut network.fdb, &plan, &namespace, &found)?;
        self.routers.ensure(&self.agent(), &namespace, &plan, &found)
    }

    /// Sets up the network's overlay. `applied` is its FDB, if that is known.
    pub(super) fn ensure_overlay(
        &self,
        applied: &mut Option<Fdb>,
        plan: &Plan<'_>,
        namespace: &str,
        found: &rtnetlink::Links,
    ) -> Result<(), NetError> {
        self.tunnel.ensure(&self.tag, &plan.remote.underlay)?;
        if plan.spec.overlay_segment().is_some() {
            self.tunnel.raise_mtu(&self.tag, &plan.remote.underlay, plan.device_mtu())?;
        }
        if plan.spec.uplink.is_some()
            && let Some(vxlan) = overlay::find_vxlan(found)
        {
            // Before the device is deleted, since it is the only record of these rules.
            self.guard.close(&self.tag, vxlan.local.is_ipv6(), vxlan.id)?;
        }
        if overlay::ensure_device(&self.tag, namespace, plan, found)? {
            *applied = None;
        }
        self.sync_fdb(applied, plan, namespace)
    }

    /// Programs the VXLAN FDB with the remote ports. The host accepts a peer's traffic before sending to it, so that
    /// replies pass.
    fn sync_fdb(&self, applied: &mut Option<Fdb>, plan: &Plan<'_>, namespace: &str) -> Result<(), NetError> {
        let underlay = &plan.remote.underlay;
        // The FDB counts as unknown until the update completes.
        let known = applied.take().filter(|known| known.has_transport_of(underlay));
        let at = guard::vxlan_endpoint(&self.tag, underlay);
        let Some(((segment, locations), at)) = plan.spec.overlay_segment().zip(plan.remote.locations.as_ref()).zip(at)
        else {
            // No overlay, or no locations received yet: keep the existing entries.
            return Ok(());
        };
        let device = overlay::name_vxlan_device(plan);
        if let Some(mut fdb) = known {
            let (previous, now) = fdb.update(locations, underlay);
            let is_same = previous == now;
            if is_same || self.guard.update(&at, segment, overlay::senders(&previous), overlay::senders(&now))? {
                if !is_same {
                    overlay::update_fdb(namespace, device, &previous, &now)?;
                }
                *applied = Some(fdb);
                return Ok(());
            }
        }
        let fdb = Fdb::of(locations, underlay);
        let wanted = fdb.entries();
        let own = at.address;
        self.guard.allow(&self.tag, at, segment, overlay::senders(&wanted))?;
        overlay::update_fdb(namespace, device, &rtnetlink::fdb(namespace, device, own.port())?, &wanted)?;
        *applied = Some(fdb);
        Ok(())
    }
}
