//! A project uses another project's object only while an RBAC policy allows it.

use networks::policy::Object;
use networks::{Network, OwnedResource, Policy, Router, SubnetPool};
use store::Reader;

use super::Scene;

/// The project that receives policies. All its resources depend on one.
pub(crate) const TARGET_PROJECT: &str = "rbac-target";

/// The records of a project.
pub(crate) fn list_owned<R: OwnedResource>(reader: &Reader<'_>, project: &str) -> Vec<R> {
    reader.all::<R>().flatten().map(|(record, _)| record).filter(|it| it.owner().as_str() == project).collect()
}

pub(crate) fn find_policy(reader: &Reader<'_>, object: Object) -> Option<Policy> {
    reader.all::<Policy>().flatten().map(|(policy, _)| policy).find(|policy| policy.object == object)
}

/// The objects that the target project uses without a policy.
pub(crate) fn list_violations(reader: &Reader<'_>) -> Vec<Object> {
    let routers = list_owned::<Router>(reader, TARGET_PROJECT);
    let networks = list_owned::<Network>(reader, TARGET_PROJECT);
    let pools = list_owned::<SubnetPool>(reader, TARGET_PROJECT);
    let mut used = Vec::new();
    used.extend(routers.iter().filter_map(|router| Some(Object::ExternalNetwork(router.gateway?.network))));
    used.extend(networks.iter().filter_map(|network| network.qos_policy.map(Object::QosPolicy)));
    used.extend(pools.iter().filter_map(|pool| pool.scope.map(Object::AddressScope)));
    used.retain(|object| find_policy(reader, *object).is_none());
    used
}

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    list_violations(scene.reader).iter().map(|object| format!("{object:?} is used without a policy")).collect()
}
