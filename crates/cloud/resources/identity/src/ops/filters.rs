//! Endpoint filtering for project catalogs: endpoint groups and project associations.

use std::collections::BTreeSet;

use auth::ProjectId;
use store::{DecodeError, Key, Reader, Record, Txn};

use super::{depend_on_by_text, set};
use crate::check;
use crate::commit::{Decision, require, require_by_text};
use crate::error::Error;
use crate::index::PROJECTS_BY_ENDPOINT;
use crate::record::{
    Endpoint, EndpointFilter, EndpointGroup, EndpointSelector, Project, ProjectEndpoint, Region, Service,
};
use crate::service::Identity;

/// The resource name in error messages.
const KIND: &str = "endpoint group";
/// Maximum associations deleted per commit.
const STEP_KEYS_MAX: usize = 64;

/// Changes to an endpoint group; `None` leaves a field unchanged.
#[derive(Clone, Debug, Default)]
pub struct GroupPatch {
    /// The name.
    pub name: Option<String>,
    /// The description.
    pub description: Option<String>,
    /// The filter that selects its endpoints.
    pub filter: Option<EndpointFilter>,
}

impl Identity {
    /// A new endpoint group.
    pub async fn create_endpoint_group(&self, group: EndpointGroup) -> Result<EndpointGroup, Error> {
        check_group(&group)?;
        self.change(|reader| {
            let mut txn = Txn::new();
            require_filter_targets(reader, &mut txn, &group.filter)?;
            txn.create(group.key(), group.encode());
            Decision::plain(txn, group.clone())
        })
        .await
    }

    /// Changes an endpoint group.
    pub async fn update_endpoint_group(&self, id: &str, patch: &GroupPatch) -> Result<EndpointGroup, Error> {
        self.change(|reader| {
            let (mut group, revision) = require::<EndpointGroup>(reader, KIND, id)?;
            set(&mut group.name, &patch.name);
            set(&mut group.description, &patch.description);
            set(&mut group.filter, &patch.filter);
            check_group(&group)?;
            let mut txn = Txn::new();
            if patch.filter.is_some() {
                require_filter_targets(reader, &mut txn, &group.filter)?;
            }
            txn.replace(group.key(), revision, group.encode());
            Decision::plain(txn, group)
        })
        .await
    }

    /// Deletes an endpoint group, and then its project associations.
    pub async fn delete_endpoint_group(&self, id: &str) -> Result<(), Error> {
        self.change(|reader| {
            let (group, revision) = require::<EndpointGroup>(reader, KIND, id)?;
            let mut txn = Txn::new();
            txn.remove(group.key(), revision);
            Decision::plain(txn, ())
        })
        .await?;
        self.delete_associations(&EndpointSelector::Group(id.to_owned())).await
    }

    /// Deletes the project associations of a deleted endpoint or group. No new ones can be added.
    pub(super) async fn delete_associations(&self, selector: &EndpointSelector) -> Result<(), Error> {
        let step = |reader: &Reader<'_>| {
            let mut txn = Txn::new();
            for key in reader.keys_by(PROJECTS_BY_ENDPOINT, &selector.part()).take(STEP_KEYS_MAX) {
                txn.exists(key.clone()).delete(key.clone());
            }
            let more = !txn.ops.is_empty();
            Decision::plain(txn, more)
        };
        while self.change(step).await? {}
        Ok(())
    }

    /// Adds an endpoint or an endpoint group to a project's catalog.
    pub async fn associate(&self, project: &str, selector: &EndpointSelector) -> Result<(), Error> {
        self.change(|reader| {
            let mut txn = Txn::new();
            let project = depend_on_by_text::<Project>(reader, &mut txn, project)?.id;
            txn.exists(selector_key(reader, selector)?);
            let record = ProjectEndpoint { project, selector: selector.clone() };
            if reader.entry(&record.key()).is_some() {
                return Err(Error::duplicate("endpoint of the project", selector.part()));
            }
            txn.create(record.key(), record.encode());
            Decision::plain(txn, ())
        })
        .await
    }

    /// Removes such an association.
    pub async fn dissociate(&self, project: &str, selector: &EndpointSelector) -> Result<(), Error> {
        self.change(|reader| {
            let (key, revision) = association(reader, project, selector)?;
            let mut txn = Txn::new();
            txn.remove(key, revision);
            Decision::plain(txn, ())
        })
        .await
    }

    /// Fails if there is no such association.
    pub async fn require_association(&self, project: &str, selector: &EndpointSelector) -> Result<(), Error> {
        self.query(|reader| association(reader, project, selector).map(drop)).await
    }

    /// The projects that an endpoint or endpoint group is associated with.
    pub async fn projects_with(&self, selector: &EndpointSelector) -> Result<Vec<Project>, Error> {
        self.query(|reader| {
            selector_key(reader, selector)?;
            let mut projects = Vec::new();
            for found in reader.by::<ProjectEndpoint>(PROJECTS_BY_ENDPOINT, &selector.part()) {
                projects.extend(reader.get::<Project>(&found?.0.project)?.map(|(project, _)| project));
            }
            Ok(projects)
        })
        .await
    }

    /// The endpoints of a group.
    pub async fn endpoints_of_group(&self, id: &str) -> Result<Vec<Endpoint>, Error> {
        self.query(|reader| {
            let (group, _) = require::<EndpointGroup>(reader, KIND, id)?;
            Ok(matching_endpoints(reader, &group.filter)?)
        })
        .await
    }

    /// The endpoint groups that are associated with a project.
    pub async fn endpoint_groups_of(&self, project: &str) -> Result<Vec<EndpointGroup>, Error> {
        self.query(|reader| {
            let (project, _) = require_by_text::<Project>(reader, "project", project)?;
            let mut groups = Vec::new();
            for selector in selectors(reader, &project.id)? {
                if let EndpointSelector::Group(id) = selector {
                    groups.extend(reader.get::<EndpointGroup>(&id)?.map(|(group, _)| group));
                }
            }
            Ok(groups)
        })
        .await
    }

    /// The endpoints associated with a project, directly or through a group.
    pub async fn endpoints_of(&self, project: &str) -> Result<Vec<Endpoint>, Error> {
        self.query(|reader| {
            let (project, _) = require_by_text::<Project>(reader, "project", project)?;
            let wanted = endpoints_for(reader, &project.id)?;
            let mut endpoints = Vec::new();
            for id in wanted {
                endpoints.extend(reader.get::<Endpoint>(&id)?.map(|(endpoint, _)| endpoint));
            }
            Ok(endpoints)
        })
        .await
    }
}

/// The ids of the endpoints associated with a project, directly or through a group. If empty, its catalog has all
/// endpoints.
pub(super) fn endpoints_for(reader: &Reader<'_>, project: &ProjectId) -> Result<BTreeSet<String>, DecodeError> {
    let mut ids = BTreeSet::new();
    for selector in selectors(reader, project)? {
        match selector {
            EndpointSelector::Endpoint(id) => ids.extend(reader.entry(&Endpoint::key_of(&id)).map(|_| id)),
            EndpointSelector::Group(id) => {
                if let Some((group, _)) = reader.get::<EndpointGroup>(&id)? {
                    ids.extend(matching_endpoints(reader, &group.filter)?.into_iter().map(|endpoint| endpoint.id));
                }
            }
        }
    }
    Ok(ids)
}

fn selectors(reader: &Reader<'_>, project: &ProjectId) -> Result<Vec<EndpointSelector>, DecodeError> {
    let records = reader.range(ProjectEndpoint::of(project)).map(|(_, entry)| ProjectEndpoint::decode_entry(entry));
    records.map(|found| Ok(found?.0.selector)).collect()
}

fn matching_endpoints(reader: &Reader<'_>, filter: &EndpointFilter) -> Result<Vec<Endpoint>, DecodeError> {
    let endpoints = reader.all::<Endpoint>().map(|found| Ok(found?.0));
    endpoints.filter(|found| found.as_ref().map_or(true, |endpoint| filter.matches(endpoint))).collect()
}

/// The key of the endpoint or group, which must exist.
fn selector_key(reader: &Reader<'_>, selector: &EndpointSelector) -> Result<Key, Error> {
    Ok(match selector {
        EndpointSelector::Endpoint(id) => require::<Endpoint>(reader, "endpoint", id)?.0.key(),
        EndpointSelector::Group(id) => require::<EndpointGroup>(reader, KIND, id)?.0.key(),
    })
}

fn association(
    reader: &Reader<'_>,
    project: &str,
    selector: &EndpointSelector,
) -> Result<(Key, store::Revision), Error> {
    let (project, _) = require_by_text::<Project>(reader, "project", project)?;
    selector_key(reader, selector)?;
    let record = ProjectEndpoint { project: project.id, selector: selector.clone() };
    let missing = || Error::not_found("association with the project", selector.part());
    let entry = reader.entry(&record.key()).ok_or_else(missing)?;
    Ok((record.key(), entry.modified))
}

/// Requires the filter's service and region to exist; otherwise it could never match.
fn require_filter_targets(reader: &Reader<'_>, txn: &mut Txn, filter: &EndpointFilter) -> Result<(), Error> {
    let wrong = |error: Error| Error::Invalid(error.to_string());
    if let Some(service) = &filter.service {
        txn.exists(require::<Service>(reader, "service", service).map_err(wrong)?.0.key());
    }
    if let Some(Some(region)) = &filter.region {
        txn.exists(require::<Region>(reader, "region", region).map_err(wrong)?.0.key());
    }
    Ok(())
}

fn check_group(group: &EndpointGroup) -> Result<(), Error> {
    check::name(&group.name, check::LONG_NAME_CHARS_MAX)?;
    check::text("description", &group.description)?;
    if group.filter.is_empty() {
        return Err(Error::Invalid("Invalid input for field 'filters': it needs at least one of them".to_owned()));
    }
    Ok(())
}
