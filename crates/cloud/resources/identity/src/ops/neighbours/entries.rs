//! A service's entries in the catalog. Endpoints of other regions are never changed.

use store::{Reader, Record};

use super::draft::{Draft, NeighbourError};
use crate::error::Error;
use crate::ops::catalog::{all, check_endpoint, check_service};
use crate::ops::{link, require_no_link};
use crate::record::catalog::{REGION, service_id};
use crate::record::{Endpoint, Extra, Interface, Service};
use crate::service::Identity;

/// The only built-in service that yields to another of its type.
const REPLACEABLE_TYPE: &str = "key-manager";

/// A service that is not built in.
pub struct CatalogEntry {
    /// Its record.
    pub service: Service,
    /// Its endpoints in the cell's region, or without a region.
    endpoints: Vec<Endpoint>,
    has_other_regions: bool,
}

impl CatalogEntry {
    pub(super) fn list(reader: &Reader<'_>) -> Result<Vec<CatalogEntry>, Error> {
        let all_endpoints = all::<Endpoint>(reader)?;
        let mut services = all::<Service>(reader)?;
        services.retain(|service| service.id != service_id(&service.kind));
        services.sort_by(|a, b| a.name.cmp(&b.name).then(a.kind.cmp(&b.kind)));
        let is_local = |endpoint: &Endpoint| endpoint.region.as_deref().is_none_or(|region| region == REGION);
        let describe = |service: Service| {
            let mut own = all_endpoints.iter().filter(|endpoint| endpoint.service == service.id);
            let endpoints = own.clone().filter(|endpoint| is_local(endpoint)).cloned().collect();
            let has_other_regions = !own.all(is_local);
            CatalogEntry { service, endpoints, has_other_regions }
        };
        Ok(services.into_iter().map(describe).collect())
    }

    /// Its endpoint for `interface` in the cell's region, preferably an enabled one.
    pub fn find_endpoint(&self, interface: Interface) -> Option<&Endpoint> {
        self.endpoints.iter().filter(|endpoint| endpoint.interface == interface).max_by_key(|endpoint| endpoint.enabled)
    }

    pub(super) async fn remove(&self, identity: &Identity) -> Result<String, Error> {
        if self.has_other_regions {
            for endpoint in &self.endpoints {
                identity.delete_endpoint(&endpoint.id).await?;
            }
            return Ok(format!(
                "removed this region's endpoints of {}; those of other regions remain",
                self.service.kind
            ));
        }
        identity.delete_service(&self.service.id).await?;
        Ok(format!("removed {} from the catalog", self.service.kind))
    }
}

/// The desired endpoints of one type.
pub struct EntryRequest<'a> {
    /// The type.
    pub service_type: &'a str,
    /// The public endpoint.
    pub url: String,
    /// The internal endpoint. `None`: it follows the public one, unless it has an address of its own.
    pub internal_url: Option<String>,
}

pub(super) fn plan(draft: &mut Draft<'_>, name: &str, requests: &[EntryRequest<'_>]) -> Result<(), NeighbourError> {
    for request in requests {
        let entry = plan_service(draft, name, request.service_type)?;
        let old_url = entry.find_endpoint(Interface::Public).map(|endpoint| &endpoint.url);
        for interface in [Interface::Public, Interface::Internal, Interface::Admin] {
            let stored = entry.find_endpoint(interface);
            let own_url = stored.map(|endpoint| &endpoint.url).filter(|url| Some(*url) != old_url);
            let url = match interface {
                Interface::Internal => request.internal_url.as_ref().or(own_url),
                // Current clients do not use this interface.
                Interface::Admin if stored.is_none() => continue,
                Interface::Public | Interface::Admin => own_url,
            };
            plan_endpoint(draft, &entry, interface, url.unwrap_or(&request.url))?;
        }
    }
    if !draft.txn.ops.is_empty() {
        // Types have no unique key. This serialises two registrations, and a registration with a deletion.
        require_no_link(draft.reader, &mut draft.txn);
        link(&mut draft.txn);
    }
    Ok(())
}

fn plan_service(draft: &mut Draft<'_>, name: &str, service_type: &str) -> Result<CatalogEntry, NeighbourError> {
    if service_type != REPLACEABLE_TYPE && draft.reader.get_by_text::<Service>(&service_id(service_type))?.is_some() {
        return Err(NeighbourError::BuiltIn(service_type.to_owned()));
    }
    let same_type = CatalogEntry::list(draft.reader)?.into_iter().filter(|entry| entry.service.kind == service_type);
    if let Some(entry) = same_type.max_by_key(|entry| (entry.service.name == name, entry.endpoints.len())) {
        if entry.service.name.is_empty() {
            let service = Service { name: name.to_owned(), ..entry.service.clone() };
            draft.put(&service);
            draft.changes.push(format!("named the {service_type} service {name}"));
        } else if entry.service.name == name {
            draft.txn.exists(entry.service.key());
        } else {
            return Err(NeighbourError::TypeTaken { service_type: entry.service.kind, name: entry.service.name });
        }
        draft.check_enabled(entry.service.enabled, "service", &entry.service.id);
        return Ok(entry);
    }
    let service = Service {
        id: generate_id(draft),
        kind: service_type.to_owned(),
        name: name.to_owned(),
        description: String::new(),
        enabled: true,
        extra: Extra::default(),
    };
    check_service(&service)?;
    draft.put(&service);
    Ok(CatalogEntry { service, endpoints: Vec::new(), has_other_regions: false })
}

fn plan_endpoint(draft: &mut Draft<'_>, entry: &CatalogEntry, interface: Interface, url: &str) -> Result<(), Error> {
    let mut endpoint = entry.find_endpoint(interface).cloned().unwrap_or_else(|| Endpoint {
        id: generate_id(draft),
        service: entry.service.id.clone(),
        // The API translates this id if the region is renamed.
        region: Some(REGION.to_owned()),
        interface,
        url: String::new(),
        enabled: true,
        extra: Extra::default(),
    });
    draft.check_enabled(endpoint.enabled, "endpoint", &endpoint.id);
    if endpoint.url != url {
        url.clone_into(&mut endpoint.url);
        check_endpoint(&endpoint)?;
        draft.put(&endpoint);
        draft.changes.push(format!("set the {} endpoint of {} to {url}", interface.as_str(), entry.service.kind));
    }
    Ok(())
}

fn generate_id(draft: &Draft<'_>) -> String {
    world::ids::random_uuid(&draft.identity.world).simple().to_string()
}
