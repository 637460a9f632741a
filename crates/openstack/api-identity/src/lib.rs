//! Keystone's v3 API on top of the crate `identity`: the parts that openstackclient, openstacksdk and keystoneauth use.
//!
//! Handlers decode, authorize ([`policy`]), call identity once, and encode. Each resource has a module that declares
//! its response attributes ([`resource`]) and request bodies ([`api::body!`], [`field_types`]). Common list handling is
//! in [`list`]. [`discovery`] is mounted at `/identity`, [`routes`] at `/identity/v3`.
//!
//! Deliberately unsupported: SAML ([`saml`]).

mod access_rules;
mod assignments;
mod consumers;
mod credential_access;
mod credentials;
mod domain_configs;
mod domains;
mod ec2_credentials;
mod endpoint_groups;
mod endpoints;
mod federated_ids;
mod field_types;
mod grants;
mod groups;
mod identity_providers;
mod implications;
mod limits;
mod list;
mod login_audit;
mod mappings;
mod params;
mod policy;
mod project_endpoints;
mod projects;
mod protocols;
mod regions;
mod registered_limits;
mod resource;
mod roles;
mod saml;
mod service_checks;
mod services;
mod signed_requests;
mod sso;
mod tags;
mod tokens;
mod trusts;
mod user_credentials;
mod user_options;
mod users;
mod versions;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use api::{Dialect, Routes};
use axum::extract::State;
use identity::Identity;

pub use self::service_checks::AttributingAuthenticator;
pub use self::sso::{SingleSignOn, pending as login_cookie, sso_routes};

/// The state of all handlers.
pub(crate) type Cloud = State<Arc<Identity>>;

/// An authenticated request.
type Call = api::Call<Arc<Identity>>;

/// Unauthenticated version discovery, for `/identity`.
pub fn discovery() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone).get("/", versions::all)
}

/// The API: for `/identity/v3`.
pub fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .titled("Identity")
        .get("/", versions::v3)
        .merge(tokens::routes())
        .merge(domains::routes())
        .merge(domain_configs::routes())
        .merge(projects::routes())
        .merge(tags::routes())
        .merge(users::routes())
        .merge(groups::routes())
        .merge(roles::routes())
        .merge(implications::routes())
        .merge(grants::routes())
        .merge(assignments::routes())
        .merge(credentials::routes())
        .merge(access_rules::routes())
        .merge(trusts::routes())
        .merge(user_credentials::routes())
        .merge(ec2_credentials::routes())
        .merge(signed_requests::routes())
        .merge(regions::routes())
        .merge(services::routes())
        .merge(endpoints::routes())
        .merge(endpoint_groups::routes())
        .merge(project_endpoints::routes())
        .merge(registered_limits::routes())
        .merge(limits::routes())
        .merge(identity_providers::routes())
        .merge(protocols::routes())
        .merge(mappings::routes())
        .merge(saml::routes())
        .merge(consumers::routes())
}

/// A random id for a new catalog resource.
pub(crate) fn fresh_id(cloud: &Identity) -> String {
    auth::UserId::random(cloud.world()).to_string()
}
