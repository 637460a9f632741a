//! Chooses between the built-in key manager and an external one.
//!
//! The built-in service is hidden while the catalog has another enabled service of its type. Its records stay, so it
//! returns without a write. Endpoints do not matter: secrets must not go to another store while Barbican's are disabled.

use store::{DecodeError, Reader, Record};

use crate::error::Error;
use crate::record::catalog::derived_id;
use crate::record::{Endpoint, Interface, Service};
use crate::service::Identity;

/// The type of the service.
pub(crate) const SERVICE_TYPE: &str = "key-manager";
/// The tables that decide which key manager is used.
pub const TABLES: [&str; 2] = [Service::TABLE, Endpoint::TABLE];

fn is_external(service: &Service) -> bool {
    service.enabled && service.kind == SERVICE_TYPE && service.id != derived_id(&[SERVICE_TYPE])
}

/// The id of the built-in service, if one of `services` replaces it.
pub fn find_hidden(services: &[Service]) -> Option<String> {
    services.iter().any(is_external).then(|| derived_id(&[SERVICE_TYPE]))
}

/// The services that replace the built-in one.
pub fn list_external(reader: &Reader<'_>) -> Result<Vec<Service>, DecodeError> {
    let all = reader.all::<Service>().collect::<Result<Vec<_>, _>>()?;
    Ok(all.into_iter().map(|(service, _)| service).filter(is_external).collect())
}

impl Identity {
    /// The URL at which the cell reaches the external key manager, if there is one.
    pub async fn find_external_key_manager(&self) -> Result<Option<String>, Error> {
        let services = self.query(|reader| Ok(list_external(reader)?)).await?;
        let mut endpoints = self.all::<Endpoint>().await?;
        endpoints.retain(|endpoint| endpoint.enabled && services.iter().any(|service| service.id == endpoint.service));
        let preferred = [Interface::Internal, Interface::Public, Interface::Admin];
        let best = endpoints.into_iter().min_by_key(|endpoint| {
            let is_remote = endpoint.region.as_ref().is_some_and(|region| region != crate::REGION);
            (is_remote, preferred.iter().position(|interface| *interface == endpoint.interface))
        });
        Ok(best.map(|endpoint| endpoint.url))
    }
}
