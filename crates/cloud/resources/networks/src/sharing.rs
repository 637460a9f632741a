//! The objects that RBAC policies share with a project. [`crate::policy`] changes the policies.

use store::{DecodeError, Reader, Source};
use world::ids::uuid::Uuid;

use crate::keys::{self, PolicyTerm};
use crate::name::{NetworkId, ProjectId};
use crate::record::network::Network;
use crate::record::policy::{Object, ObjectKind, Target};

/// Whether a stored policy shares `object` with exactly this target.
pub(crate) fn has(reader: &Reader<'_>, object: Object, target: &Target) -> bool {
    reader.keys_by(keys::POLICIES, &PolicyTerm::Share(object, target).text()).next().is_some()
}

/// Whether a stored policy shares `object` with `project`, or with every project.
pub(crate) fn is_shared(reader: &Reader<'_>, object: Object, project: &ProjectId) -> bool {
    has(reader, object, &Target::Project(project.clone())) || has(reader, object, &Target::All)
}

/// Whether a network is shared with `project`, regardless of ownership.
pub fn is_network_shared(reader: &Reader<'_>, network: &Network, project: &ProjectId) -> bool {
    network.shared || is_shared(reader, Object::Network(network.id), project)
}

/// Whether a network is offered to `project` as an external network, regardless of ownership.
pub(crate) fn is_external_for(reader: &Reader<'_>, network: &Network, project: &ProjectId) -> bool {
    network.external && (!network.is_restricted || is_shared(reader, Object::ExternalNetwork(network.id), project))
}

/// Whether `project` sees a network and its subnets.
pub(crate) fn sees_network(reader: &Reader<'_>, network: &Network, project: &ProjectId) -> bool {
    network.standard.project == *project
        || is_external_for(reader, network, project)
        || is_network_shared(reader, network, project)
}

/// Whether the network with `id` passes `test`. An unreadable one grants no access.
pub(crate) fn test_network(reader: &Reader<'_>, id: NetworkId, test: impl FnOnce(&Network) -> bool) -> bool {
    reader.shared::<Network>(&id).ok().flatten().is_some_and(|(network, _)| test(&network))
}

/// The objects of a type that stored policies share with `project`, or with every project.
pub fn list_ids(reader: &Reader<'_>, kind: ObjectKind, project: &ProjectId) -> Vec<Uuid> {
    let mut ids = Vec::new();
    for target in [Target::Project(project.clone()), Target::All] {
        let prefix = keys::shared_with(kind, &target);
        let terms = reader.terms_under(keys::POLICIES, &prefix, (None, None));
        ids.extend(terms.filter_map(|(term, _)| Uuid::try_parse(term.strip_prefix(&prefix)?).ok()));
    }
    ids.sort_unstable();
    ids.dedup();
    ids
}

/// [`list_ids`] as the sources of a list.
pub fn list_sources(reader: &Reader<'_>, kind: ObjectKind, project: &ProjectId) -> Vec<Source> {
    list_ids(reader, kind, project).iter().map(|id| Source::One(Some(id.to_string()))).collect()
}

/// Sources that include the external networks which `project` sees. `None` selects all of them.
pub fn list_external_sources(reader: &Reader<'_>, project: Option<&ProjectId>) -> Vec<Source> {
    let term = |term: &str| Source::Term(keys::NETWORKS, term.to_owned());
    let mut sources = vec![term(keys::EXTERNAL)];
    match project {
        // Other projects can fill this term, so a tenant's list never reads it.
        None => sources.push(term(keys::RESTRICTED_EXTERNAL)),
        Some(_) if reader.keys_by(keys::NETWORKS, keys::RESTRICTED_EXTERNAL).next().is_none() => {}
        Some(project) => {
            sources.extend([term(project.as_str()), term(keys::SHARED)]);
            sources.extend(list_sources(reader, ObjectKind::ExternalNetwork, project));
            sources.extend(list_sources(reader, ObjectKind::Network, project));
        }
    }
    sources
}

/// The external networks that `project` sees. `None` selects all of them.
pub fn list_external(reader: &Reader<'_>, project: Option<&ProjectId>) -> Result<Vec<Network>, DecodeError> {
    let sources = list_external_sources(reader, project);
    let mut networks = reader.walk::<Network>(sources, None, false).collect::<Result<Vec<_>, _>>()?;
    networks.retain(|network| network.external);
    Ok(networks)
}
