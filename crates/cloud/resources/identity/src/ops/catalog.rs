//! Regions, services and endpoints, and the catalog that they make up.

use std::collections::BTreeSet;

use auth::Caller;
use store::{Reader, Record, Staleness, Txn};

use super::filters::endpoints_for;
use super::key_manager::find_hidden;
use super::limits::refuse_while_limited;
use super::{link, require_no_link, set};
use crate::check;
use crate::commit::{Decision, require};
use crate::error::Error;
use crate::record::extra::Members;
use crate::record::{Endpoint, EndpointSelector, Interface, PUBLIC_ENDPOINT, Region, Service};
use crate::region::RegionName;
use crate::service::Identity;

/// Maximum characters in a region id or a service type.
const ID_CHARS_MAX: usize = 255;

/// Changes to a service; `None` leaves a field unchanged.
#[derive(Clone, Debug, Default)]
pub struct ServicePatch {
    /// The type.
    pub kind: Option<String>,
    /// The name.
    pub name: Option<String>,
    /// The description.
    pub description: Option<String>,
    /// Whether the catalog shows it.
    pub enabled: Option<bool>,
    /// Changes to the extra attributes.
    pub extra: Members,
}

/// Changes to an endpoint; `None` leaves a field unchanged.
#[derive(Clone, Debug, Default)]
pub struct EndpointPatch {
    /// The service.
    pub service: Option<String>,
    /// The region.
    pub region: Option<Option<String>>,
    /// The interface.
    pub interface: Option<Interface>,
    /// The URL.
    pub url: Option<String>,
    /// Whether the catalog shows it.
    pub enabled: Option<bool>,
    /// Changes to the extra attributes.
    pub extra: Members,
}

/// Services with their endpoints.
pub type Catalog = Vec<(Service, Vec<Endpoint>)>;

/// The catalog for `caller`. As in Keystone, it includes services without endpoints, unless the project has endpoint
/// associations.
fn catalog(reader: &Reader<'_>, caller: &Caller, region: &RegionName) -> Result<Catalog, Error> {
    let services = all::<Service>(reader)?;
    let endpoints = region.translate(all::<Endpoint>(reader)?);
    let chosen = match &caller.project {
        Some(project) => endpoints_for(reader, &project.id)?,
        None => BTreeSet::new(),
    };
    let with_endpoints = |service: Service| {
        let of = |endpoint: &&Endpoint| {
            endpoint.service == service.id && endpoint.enabled && (chosen.is_empty() || chosen.contains(&endpoint.id))
        };
        let endpoints: Vec<_> =
            endpoints.iter().filter(of).filter_map(|endpoint| addressed(endpoint, caller)).collect();
        (service, endpoints)
    };
    let hidden = find_hidden(&services);
    let shown = services
        .into_iter()
        .filter(|service| service.enabled && hidden.as_ref() != Some(&service.id))
        .map(with_endpoints);
    Ok(shown.filter(|(_, endpoints)| chosen.is_empty() || !endpoints.is_empty()).collect())
}

/// The endpoint with its URL placeholders filled in for `caller`. `None`: the URL needs a project, and the caller has
/// none.
fn addressed(endpoint: &Endpoint, caller: &Caller) -> Option<Endpoint> {
    let project = caller.project.as_ref().map(|project| project.id.as_str());
    let values = [("project_id", project), ("tenant_id", project), ("user_id", Some(caller.user_id.as_str()))];
    let mut endpoint = endpoint.clone();
    for (name, value) in values {
        for placeholder in [format!("$({name})s"), format!("%({name})s")] {
            if endpoint.url.contains(&placeholder) {
                endpoint.url = endpoint.url.replace(&placeholder, value?);
            }
        }
    }
    Some(endpoint)
}

pub(super) fn all<R: Record>(reader: &Reader<'_>) -> Result<Vec<R>, Error> {
    Ok(reader.all::<R>().map(|found| Ok(found?.0)).collect::<Result<_, store::DecodeError>>()?)
}

impl Identity {
    /// The catalog for `caller`: enabled services with their enabled endpoints, or with those associated with its
    /// project. If the store is unavailable, it uses the cached view and reports its staleness.
    pub async fn catalog(&self, caller: &Caller) -> Result<(Catalog, Option<Staleness>), Error> {
        let (catalog, stale) = self.view.try_read_or_peek(|reader| catalog(reader, caller, &self.region())).await?;
        Ok((catalog?, stale))
    }

    /// A new region.
    pub async fn create_region(&self, region: Region) -> Result<Region, Error> {
        check_region(&region)?;
        self.change(|reader| {
            let mut txn = Txn::new();
            if reader.entry(&region.key()).is_some() {
                return Err(Error::duplicate("region", &region.id));
            }
            if let Some(parent) = &region.parent {
                txn.exists(require::<Region>(reader, "region", parent)?.0.key());
                link(&mut txn);
            }
            txn.create(region.key(), region.encode());
            Decision::plain(txn, region.clone())
        })
        .await
    }

    /// Changes a region.
    pub async fn update_region(
        &self,
        id: &str,
        description: Option<String>,
        parent: Option<Option<String>>,
        extra: &Members,
    ) -> Result<Region, Error> {
        self.change(|reader| {
            let (mut region, revision) = require::<Region>(reader, "region", id)?;
            set(&mut region.description, &description);
            set(&mut region.parent, &parent);
            region.extra.apply(extra);
            check_region(&region)?;
            let mut txn = Txn::new();
            if let Some(parent) = region.parent.as_ref().filter(|parent| *parent != id) {
                txn.exists(require::<Region>(reader, "region", parent)?.0.key());
                link(&mut txn);
            }
            txn.replace(region.key(), revision, region.encode());
            Decision::plain(txn, region)
        })
        .await
    }

    /// Removes a region that has no regions and no endpoints in it.
    pub async fn delete_region(&self, id: &str) -> Result<(), Error> {
        let name = self.region().translate(id.to_owned());
        self.change(|reader| {
            let (region, revision) = require::<Region>(reader, "region", id)?;
            for found in reader.all::<Region>() {
                if found?.0.parent.as_deref() == Some(id) {
                    return Err(Error::Refused(format!(
                        "Unable to delete region {name} because it has child regions."
                    )));
                }
            }
            for found in reader.all::<Endpoint>() {
                if found?.0.region.as_deref() == Some(id) {
                    return Err(Error::Refused(format!("Unable to delete region {name} because it has endpoints.")));
                }
            }
            refuse_while_limited(reader, &format!("region {name}"), |limit| limit.region.as_deref() == Some(id))?;
            let mut txn = Txn::new();
            require_no_link(reader, &mut txn);
            txn.remove(region.key(), revision);
            Decision::plain(txn, ())
        })
        .await
    }

    /// A new service.
    pub async fn create_service(&self, service: Service) -> Result<Service, Error> {
        check_service(&service)?;
        self.change(|_| {
            let mut txn = Txn::new();
            txn.create(service.key(), service.encode());
            Decision::plain(txn, service.clone())
        })
        .await
    }

    /// Changes a service.
    pub async fn update_service(&self, id: &str, patch: &ServicePatch) -> Result<Service, Error> {
        self.change(|reader| {
            let (mut service, revision) = require::<Service>(reader, "service", id)?;
            set(&mut service.kind, &patch.kind);
            set(&mut service.name, &patch.name);
            set(&mut service.description, &patch.description);
            set(&mut service.enabled, &patch.enabled);
            service.extra.apply(&patch.extra);
            check_service(&service)?;
            let mut txn = Txn::new();
            txn.replace(service.key(), revision, service.encode());
            Decision::plain(txn, service)
        })
        .await
    }

    /// Removes a service with its endpoints.
    pub async fn delete_service(&self, id: &str) -> Result<(), Error> {
        let endpoints = self.change(|reader| {
            let (service, revision) = require::<Service>(reader, "service", id)?;
            refuse_while_limited(reader, &format!("service {id}"), |limit| limit.service == id)?;
            let mut txn = Txn::new();
            require_no_link(reader, &mut txn);
            txn.remove(service.key(), revision);
            let mut deleted = Vec::new();
            for found in reader.all::<Endpoint>() {
                let (endpoint, _) = found?;
                if endpoint.service == id {
                    txn.delete(endpoint.key());
                    deleted.push(endpoint.id);
                }
            }
            if txn.ops.len() > crate::commit::CHANGE_OPERATIONS_MAX {
                let text = "this service has very many endpoints: remove most of them first";
                return Err(Error::Refused(text.to_owned()));
            }
            Decision::plain(txn, deleted)
        });
        for endpoint in endpoints.await? {
            self.delete_associations(&EndpointSelector::Endpoint(endpoint)).await?;
        }
        Ok(())
    }

    /// Creates an endpoint, and its region if that does not exist.
    pub async fn create_endpoint(&self, endpoint: Endpoint) -> Result<Endpoint, Error> {
        check_endpoint(&endpoint)?;
        self.change(|reader| {
            let mut txn = Txn::new();
            txn.exists(require::<Service>(reader, "service", &endpoint.service)?.0.key());
            link(&mut txn);
            with_region(reader, &mut txn, &endpoint);
            txn.create(endpoint.key(), endpoint.encode());
            Decision::plain(txn, endpoint.clone())
        })
        .await
    }

    /// Updates an endpoint, and creates its region if that does not exist.
    pub async fn update_endpoint(&self, id: &str, patch: &EndpointPatch) -> Result<Endpoint, Error> {
        self.change(|reader| {
            let (mut endpoint, revision) = require::<Endpoint>(reader, "endpoint", id)?;
            set(&mut endpoint.service, &patch.service);
            set(&mut endpoint.region, &patch.region);
            set(&mut endpoint.interface, &patch.interface);
            set(&mut endpoint.url, &patch.url);
            set(&mut endpoint.enabled, &patch.enabled);
            endpoint.extra.apply(&patch.extra);
            check_endpoint(&endpoint)?;
            let mut txn = Txn::new();
            txn.exists(require::<Service>(reader, "service", &endpoint.service)?.0.key());
            link(&mut txn);
            with_region(reader, &mut txn, &endpoint);
            txn.replace(endpoint.key(), revision, endpoint.encode());
            Decision::plain(txn, endpoint)
        })
        .await
    }

    /// Removes an endpoint.
    pub async fn delete_endpoint(&self, id: &str) -> Result<(), Error> {
        self.change(|reader| {
            let (endpoint, revision) = require::<Endpoint>(reader, "endpoint", id)?;
            let mut txn = Txn::new();
            txn.remove(endpoint.key(), revision);
            Decision::plain(txn, ())
        })
        .await?;
        self.delete_associations(&EndpointSelector::Endpoint(id.to_owned())).await
    }
}

/// Requires the endpoint's region, or creates it.
fn with_region(reader: &Reader<'_>, txn: &mut Txn, endpoint: &Endpoint) {
    let Some(id) = &endpoint.region else { return };
    let region = Region::with_id(id);
    if reader.entry(&region.key()).is_some() {
        txn.exists(region.key());
    } else {
        txn.create(region.key(), region.encode());
    }
}

fn is_id(text: &str) -> bool {
    (1..=ID_CHARS_MAX).contains(&text.chars().count())
}

fn check_region(region: &Region) -> Result<(), Error> {
    if !is_id(&region.id) {
        return Err(Error::Invalid("Invalid input for field 'id': a region's id has 1 to 255 characters".to_owned()));
    }
    if region.parent.as_deref() == Some(&region.id) {
        return Err(Error::Invalid("a region cannot be part of itself".to_owned()));
    }
    region.extra.check()?;
    check::text("description", &region.description)
}

pub(super) fn check_service(service: &Service) -> Result<(), Error> {
    if !is_id(&service.kind) {
        return Err(Error::Invalid("Invalid input for field 'type': it has 1 to 255 characters".to_owned()));
    }
    service.extra.check()?;
    check::text("name", &service.name)?;
    check::text("description", &service.description)
}

pub(super) fn check_endpoint(endpoint: &Endpoint) -> Result<(), Error> {
    // The placeholder for the cloud's own address is always valid.
    let url = endpoint.url.replace(PUBLIC_ENDPOINT, "https://here");
    let (scheme, rest) = url.split_once("://").unwrap_or(("", ""));
    if endpoint.url.len() > 1024 || rest.is_empty() || !matches!(scheme, "http" | "https") {
        return Err(Error::Invalid(format!("Invalid input for field 'url': {:.80} is not a URL", endpoint.url)));
    }
    endpoint.extra.check()?;
    match &endpoint.region {
        Some(region) if !is_id(region) => {
            Err(Error::Invalid("Invalid input for field 'region_id': a region's id has 1 to 255 characters".to_owned()))
        }
        Some(_) | None => Ok(()),
    }
}
