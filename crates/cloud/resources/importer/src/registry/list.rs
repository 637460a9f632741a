//! Lists a project's resources of each kind from its index.

use auth::ProjectId;
use balancers::ObjectKind;
use images::{ImageList, Part, SortOrder, Visibility};
use networks::keys::{self, GroupTerm, PolicyTerm};
use networks::{ImportState, OwnedResource, Policy, SecurityGroup};
use servers::ServerGroup;
use servers::list::{Existence, ListScope};
use store::{Reader, Record};
use world::Wall;

use crate::error::ImportError;

/// A resource of a project.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    /// Its id.
    pub id: String,
    /// Its name, if it has one.
    pub name: String,
    /// Whether a takeover has copied it, and the source still uses the original.
    pub(super) is_in_source: bool,
}

/// The resources of one kind.
pub type Listing = Result<Vec<Resource>, ImportError>;

impl Resource {
    fn of(record: &impl Record, name: &str) -> Resource {
        Resource { id: record.id(), name: name.to_owned(), is_in_source: false }
    }
}

pub(super) fn balancers(reader: &Reader<'_>, project: &ProjectId) -> Listing {
    let scope = balancers::query::Scope { kind: ObjectKind::Balancer, project: Some(project), name: "" };
    let all = balancers::query::list(reader, scope, None, false);
    all.map(|found| Ok(found.map(|(tree, _)| Resource::of(&tree.balancer, &tree.balancer.common.name))?)).collect()
}

pub(super) fn servers(reader: &Reader<'_>, project: &ProjectId) -> Listing {
    let scope = ListScope::Project(project.as_str());
    // The time matters only for deleted servers.
    let all = servers::list::in_order(reader, Existence::Present, scope, None, Wall::from_micros(0), |_| true);
    all.map(|found| Ok(found.map(|server| Resource::of(&server, &server.name))?)).collect()
}

pub(super) fn server_groups(reader: &Reader<'_>, project: &ProjectId) -> Listing {
    let all = reader.by::<ServerGroup>(servers::group::BY_PROJECT, project.as_str());
    all.map(|found| Ok(found.map(|(group, _)| Resource::of(&group, &group.name))?)).collect()
}

pub(super) fn volumes(reader: &Reader<'_>, project: &ProjectId, kind: volumes::ResourceKind) -> Listing {
    let all = volumes::list::in_order(reader, kind, Some(project), None, false);
    all.map(|found| Ok(found.map(|volume| Resource::of(&volume, &volume.name))?)).collect()
}

pub(super) fn images(reader: &Reader<'_>, project: &ProjectId) -> Listing {
    let owner = images::Project::new(project.as_str());
    let mut resources = Vec::new();
    for hidden in [false, true] {
        let parts = Visibility::ALL.iter().map(|visibility| Part::Owned(owner.clone(), *visibility)).collect();
        let list = ImageList { parts, hidden, name: None };
        for image in list.in_order(reader, SortOrder::default(), None) {
            let is_in_source = images::takeover::is_imported(reader, &image)?;
            resources.push(Resource {
                id: image.id.to_string(),
                name: image.name.clone().unwrap_or_default(),
                is_in_source,
            });
        }
    }
    Ok(resources)
}

/// The network resources under `term` of `index`.
pub(super) fn indexed<R: OwnedResource>(
    reader: &Reader<'_>,
    project: &ProjectId,
    index: &'static str,
    term: &str,
) -> Listing {
    let mut resources = Vec::new();
    for found in reader.by::<R>(index, term) {
        let (record, _) = found?;
        // An index also has the resources that are shared with the project.
        if record.owner() == project {
            let is_in_source = record.standard().import == Some(ImportState::Shared);
            resources.push(Resource { is_in_source, ..Resource::of(&record, &record.standard().name) });
        }
    }
    Ok(resources)
}

pub(super) fn security_groups(reader: &Reader<'_>, project: &ProjectId) -> Listing {
    let mut groups = indexed::<SecurityGroup>(reader, project, keys::GROUPS, &GroupTerm::Project(project).text())?;
    // The cell creates a default group by itself, and the project's members cannot delete it.
    let default = networks::group::find_default(reader, project).map(|id| id.to_string());
    groups.retain(|group| Some(&group.id) != default.as_ref());
    Ok(groups)
}

pub(super) fn policies(reader: &Reader<'_>, project: &ProjectId) -> Listing {
    let term = PolicyTerm::Project(project).text();
    reader.by::<Policy>(keys::POLICIES, &term).map(|found| Ok(Resource::of(&found?.0, ""))).collect()
}

pub(super) fn secrets<I: key_manager::Item>(reader: &Reader<'_>, project: &ProjectId) -> Listing {
    let all = key_manager::list_owned::<I>(reader, project.as_str())?;
    Ok(all.iter().map(|item| Resource::of(item, item.header().name.as_deref().unwrap_or_default())).collect())
}
