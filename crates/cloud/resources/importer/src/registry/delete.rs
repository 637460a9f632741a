//! Deletes a resource of each kind through its ordinary path, so that it enters the recycle bin.

use std::str::FromStr;

use auth::{Caller, ProjectId};
use futures_util::future::BoxFuture;
use networks::keys::PortTerm;
use networks::policy::Object;
use networks::{NetError, Plan, Requester, plan};
use servers::trunk_changes::{TrunkChange, TrunkRequest};
use telemetry::Cx;

use crate::error::ImportError;
use crate::services::Services;

/// A resource to delete, with an administrator's rights.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    /// The services that own it.
    pub services: &'a Services,
    /// The request.
    pub cx: &'a Cx,
    /// An administrator in its project.
    pub caller: &'a Caller,
    /// Its project.
    pub project: &'a ProjectId,
    /// Its id.
    pub id: &'a str,
}

/// Completes when the deletion is accepted.
pub type PendingRequest<'a> = BoxFuture<'a, Result<(), ImportError>>;

/// Whether a batch has deleted the resource itself, instead of parts that had to precede it.
type Progress = Result<bool, NetError>;

impl Target<'_> {
    fn parse_id<I: FromStr>(&self) -> Result<I, ImportError> {
        self.id.parse().map_err(|_| ImportError::Refused(format!("{:?} is not an id", self.id)))
    }

    fn to_requester(self) -> Requester {
        Requester { project: self.project.clone(), admin: true }
    }
}

pub(super) fn balancer(target: Target<'_>) -> PendingRequest<'_> {
    Box::pin(async move {
        let request = balancers::Request::DeleteBalancer { id: target.parse_id()?, cascade: true };
        target.services.balancers.change(target.cx, &target.to_requester(), &request).await?;
        Ok(())
    })
}

pub(super) fn server(target: Target<'_>) -> PendingRequest<'_> {
    Box::pin(async move { Ok(target.services.servers.delete(target.cx, target.caller, target.id).await?) })
}

pub(super) fn server_group(target: Target<'_>) -> PendingRequest<'_> {
    Box::pin(async move { Ok(target.services.servers.delete_group(target.cx, target.caller, target.id).await?) })
}

pub(super) fn volume(target: Target<'_>, kind: volumes::ResourceKind) -> PendingRequest<'_> {
    Box::pin(
        async move { Ok(target.services.volumes.delete_volume(target.cx, target.caller, (kind, target.id)).await?) },
    )
}

pub(super) fn image(target: Target<'_>) -> PendingRequest<'_> {
    Box::pin(async move {
        let id = target.parse_id()?;
        Ok(target.services.images.delete_with(&images::Viewer::CLOUD, id, servers::backup::delete_parts).await?)
    })
}

pub(super) fn trunk(target: Target<'_>) -> PendingRequest<'_> {
    Box::pin(async move {
        let request = TrunkRequest {
            requester: &target.to_requester(),
            change: TrunkChange::Delete(target.parse_id()?),
            expected_revision: None,
            before_waiting: &|| {},
        };
        target.services.servers.change_trunk(target.cx, &target.services.networks, &request).await?;
        Ok(())
    })
}

/// Commits `batch` until it has deleted a network resource.
pub(super) fn in_batches<'a, I: FromStr + Copy + Send + Sync + 'a>(
    target: Target<'a>,
    batch: fn(&mut Plan<'_>, I) -> Progress,
) -> PendingRequest<'a> {
    Box::pin(async move {
        let id = target.parse_id()?;
        while !target.services.networks.decide(&target.to_requester(), |plan| batch(plan, id)).await? {}
        Ok(())
    })
}

pub(super) fn floating_ip(plan: &mut Plan<'_>, id: networks::FloatingIpId) -> Progress {
    let (ip, _) = plan::owned::<networks::FloatingIp>(plan.reader(), plan.requester(), &id)?;
    match ip.forwardings.first() {
        Some(forwarding) => networks::floating::forwarding::delete(plan, id, forwarding.id).map(|()| false),
        None => networks::floating::delete(plan, id).map(|()| true),
    }
}

pub(super) fn router(plan: &mut Plan<'_>, id: networks::RouterId) -> Progress {
    let (router, _) = plan::owned::<networks::Router>(plan.reader(), plan.requester(), &id)?;
    if !router.routes.is_empty() {
        return networks::router::remove_routes(plan, id, &router.routes).map(|_| false);
    }
    match plan::ports(plan.reader(), PortTerm::Router(id))?.first() {
        Some((port, _)) => networks::router::remove_interface(plan, id, Some(port.id), None).map(|_| false),
        None => networks::router::delete(plan, id).map(|()| true),
    }
}

pub(super) fn port(plan: &mut Plan<'_>, id: networks::PortId) -> Progress {
    networks::port::delete(plan, id).map(|()| true)
}

/// Unlike the API, it leaves the floating IPs of an external network, which belong to other projects.
pub(super) fn network(plan: &mut Plan<'_>, id: networks::NetworkId) -> Progress {
    Ok(networks::network::delete_part_batch(plan, id)? && networks::network::delete(plan, id).map(|()| true)?)
}

pub(super) fn subnet(plan: &mut Plan<'_>, id: networks::SubnetId) -> Progress {
    networks::subnet::delete(plan, id).map(|()| true)
}

pub(super) fn security_group(plan: &mut Plan<'_>, id: networks::GroupId) -> Progress {
    Ok(networks::group::delete_reference_batch(plan, id)? && networks::group::delete(plan, id).map(|()| true)?)
}

pub(super) fn address_group(plan: &mut Plan<'_>, id: networks::AddressGroupId) -> Progress {
    with_policies(plan, Object::AddressGroup(id), |plan| networks::address_group::delete(plan, id))
}

pub(super) fn subnet_pool(plan: &mut Plan<'_>, id: networks::SubnetPoolId) -> Progress {
    with_policies(plan, Object::SubnetPool(id), |plan| networks::pool::delete(plan, id))
}

pub(super) fn address_scope(plan: &mut Plan<'_>, id: networks::AddressScopeId) -> Progress {
    with_policies(plan, Object::AddressScope(id), |plan| networks::scope::delete(plan, id))
}

pub(super) fn qos_policy(plan: &mut Plan<'_>, id: networks::QosPolicyId) -> Progress {
    with_policies(plan, Object::QosPolicy(id), |plan| networks::qos::delete(plan, id))
}

pub(super) fn policy(plan: &mut Plan<'_>, id: networks::PolicyId) -> Progress {
    networks::policy::delete(plan, id).map(|()| true)
}

/// Deletes an object that may have more RBAC policies than one transaction can remove.
fn with_policies(
    plan: &mut Plan<'_>,
    object: Object,
    delete: impl Fn(&mut Plan<'_>) -> Result<(), NetError>,
) -> Progress {
    Ok(networks::policy::delete_excess(plan, object, &delete)? && delete(plan).map(|()| true)?)
}
