//! `mainstay service`: the registration of services that run beside the cell. Identity writes the records.
//!
//! - `program`: the programs that need more than a user and an endpoint. `address`: URLs as typed.
//! - `settings`: the text for a program's configuration file.
//!
//! It never contacts a service, which cannot start without its settings.

mod address;
mod error;
mod program;
mod settings;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use identity::Identity;
use identity::ops::neighbours::{CatalogEntry, EntryRequest, Neighbours, PasswordChoice, Registration, ServiceAccount};
use identity::record::{Domain, Interface};
use proto::operator::v1 as wire;

use self::address::ServiceUrl;
use self::error::RegistrationError;
use self::program::{Program, S3_TYPE, STACK_DOMAIN, ServiceName};
use self::settings::ServiceSettings;
use super::snippets::PublicUrlSource;

/// The operations of `mainstay service`.
#[derive(Clone)]
pub struct NeighbourSetup {
    /// The cell's users and catalog.
    pub identity: Arc<Identity>,
    /// The API's URL.
    pub public_url: PublicUrlSource,
    /// The file with the certificates that the API's clients must trust.
    pub client_trust: PathBuf,
}

impl NeighbourSetup {
    pub(super) async fn put(
        &self,
        request: &wire::PutNeighbourRequest,
    ) -> Result<wire::PutNeighbourResponse, RegistrationError> {
        let neighbours = Neighbours::new(&self.identity);
        let registered = self.list().await?.services;
        let service = ServiceName::resolve(&request.name, request.r#type.as_deref(), &registered)?;
        let program = Program::for_type(&service.service_type);
        let find_url = |service_type: &str| {
            registered.iter().find(|it| it.r#type == service_type && !it.url.is_empty()).map(|it| it.url.clone())
        };
        let typed_url = request.url.clone().or_else(|| find_url(&service.service_type));
        let url = ServiceUrl::parse(&typed_url.ok_or(RegistrationError::MissingUrl)?, program)?;
        let internal_url = request.internal_url.as_deref().map(|text| ServiceUrl::parse(text, program)).transpose()?;
        let ca_path = request.ca_path.clone().unwrap_or_else(|| format!("/etc/{}/mainstay-ca.crt", service.name));
        settings::check_value(program, "--ca-path", &ca_path)?;
        settings::check_value(program, "the password", request.password.as_deref().unwrap_or_default())?;
        let ca_certificates = std::fs::read_to_string(&self.client_trust).map_err(RegistrationError::Certificates)?;

        let types = [Some(service.service_type.as_str()), (program == Program::Radosgw).then_some(S3_TYPE)];
        let entries = types.into_iter().flatten().map(|service_type| EntryRequest {
            service_type,
            // An endpoint that was registered by hand may have another path, on which the running service depends.
            url: find_url(service_type)
                .filter(|_| request.url.is_none())
                .unwrap_or_else(|| url.format_endpoint(service_type)),
            internal_url: internal_url.as_ref().map(|url| url.format_endpoint(service_type)),
        });
        let accounts = choose_passwords(&service.name, program, request);
        let registration = Registration { name: &service.name, entries: entries.collect(), accounts };
        let mut outcome = Box::pin(neighbours.register(&registration)).await?;
        outcome.warnings.extend(self.list_warnings(program, &url).await?);

        let region = self.identity.region();
        let domain = self.identity.get::<Domain>("domain", "default").await?;
        let settings = ServiceSettings {
            service: &service,
            url: url.as_str(),
            identity_url: &format!("{}/identity", (self.public_url)()),
            region: region.as_str(),
            domain: &domain.name,
            ca_path: &ca_path,
            passwords: &outcome.passwords,
        };
        Ok(wire::PutNeighbourResponse {
            services: self.list().await?.services.into_iter().filter(|it| it.name == service.name).collect(),
            settings: settings.format(),
            auth_url: settings.format_auth_url(),
            passwords: outcome.passwords.into_iter().collect(),
            region: region.as_str().to_owned(),
            ca_certificates,
            changes: outcome.changes,
            warnings: outcome.warnings,
            domain_grantable_roles: neighbours
                .extend_grantable_roles(STACK_DOMAIN.role)
                .filter(|_| program == Program::Heat),
        })
    }

    async fn list_warnings(&self, program: Program, url: &ServiceUrl) -> Result<Vec<String>, RegistrationError> {
        let mut warnings = Vec::new();
        if !url.is_loopback() {
            if !url.is_encrypted() {
                warnings.push("tenants will send their tokens to this service unencrypted. Use https".to_owned());
            }
            if ServiceUrl::parse(&(self.public_url)(), Program::Other).is_ok_and(|own| own.is_loopback()) {
                warnings
                    .push("other hosts cannot reach the cell's URL. Start it with --listen or --public-url".to_owned());
            }
        }
        if program == Program::Barbican {
            let count = self.identity.query(|reader| Ok(key_manager::count_secrets(reader))).await?;
            if count > 0 {
                warnings.push(format!(
                    "clients no longer list the secrets of the built-in key manager ({count}). Their references still \
                     work, and `mainstay service remove` returns it to the catalog"
                ));
            }
        }
        Ok(warnings)
    }

    pub(super) async fn list(&self) -> Result<wire::ListNeighboursResponse, RegistrationError> {
        let entries = Neighbours::new(&self.identity).list().await?;
        Ok(wire::ListNeighboursResponse { services: entries.iter().map(describe).collect() })
    }

    pub(super) async fn remove(
        &self,
        request: &wire::RemoveNeighbourRequest,
    ) -> Result<wire::RemoveNeighbourResponse, RegistrationError> {
        let registered = self.list().await?.services;
        let found = program::find_registered(&request.name, &registered);
        let name = &found.ok_or_else(|| RegistrationError::UnknownService(request.name.clone()))?.name;
        let has_program =
            |program| registered.iter().any(|it| it.name == *name && Program::for_type(&it.r#type) == program);
        if has_program(Program::Barbican) && !request.force {
            return Err(RegistrationError::SecretsAtRisk);
        }
        let mut accounts = vec![ServiceAccount::Service(name)];
        if has_program(Program::Heat) {
            if !request.force {
                return Err(RegistrationError::StacksAtRisk);
            }
            accounts.push(ServiceAccount::DomainAdmin(STACK_DOMAIN));
        }
        let changes = Neighbours::new(&self.identity).remove(name, &accounts).await?;
        Ok(wire::RemoveNeighbourResponse { changes })
    }
}

fn choose_passwords<'a>(
    name: &'a str,
    program: Program,
    request: &'a wire::PutNeighbourRequest,
) -> BTreeMap<ServiceAccount<'a>, PasswordChoice<'a>> {
    let default = if request.new_password { PasswordChoice::Generate } else { PasswordChoice::Current };
    let mut accounts = BTreeMap::new();
    accounts.insert(ServiceAccount::Service(name), request.password.as_deref().map_or(default, PasswordChoice::Given));
    if program == Program::Heat {
        accounts.insert(ServiceAccount::DomainAdmin(STACK_DOMAIN), default);
    }
    accounts
}

fn describe(entry: &CatalogEntry) -> wire::Neighbour {
    let read_url = |interface| entry.find_endpoint(interface).map(|it| it.url.clone()).unwrap_or_default();
    wire::Neighbour {
        name: entry.service.name.clone(),
        r#type: entry.service.kind.clone(),
        url: read_url(Interface::Public),
        internal_url: read_url(Interface::Internal),
        enabled: entry.service.enabled && entry.find_endpoint(Interface::Public).is_some_and(|it| it.enabled),
    }
}
