//! Tokens and the catalog in Keystone's JSON format.

use api::time::{iso_micro, rfc3339_micro};
use identity::VerifiedToken;
use identity::record::{Endpoint, Service};
use identity::token::TokenScope;
use serde_json::{Value, json};

use crate::access_rules::summary;

type Catalog = [(Service, Vec<Endpoint>)];

/// The catalog, for a client that reaches the API at `public`.
pub(crate) fn catalog(catalog: &Catalog, public: &str) -> Value {
    let endpoint = |endpoint: &Endpoint| {
        json!({
            "id": endpoint.id, "interface": endpoint.interface.as_str(), "region": endpoint.region,
            "region_id": endpoint.region, "url": endpoint.url_at(public),
        })
    };
    let service = |(service, endpoints): &(Service, Vec<Endpoint>)| {
        let endpoints: Vec<Value> = endpoints.iter().map(endpoint).collect();
        json!({ "id": service.id, "type": service.kind, "name": service.name, "endpoints": endpoints })
    };
    catalog.iter().map(service).collect()
}

/// The body of a token response. `services` is the catalog to include, with the API's public URL.
pub(crate) fn token(verified: &VerifiedToken, services: Option<(&Catalog, &str)>) -> Value {
    let caller = &verified.caller;
    let domain = |(id, name): &(auth::DomainId, String)| json!({ "id": id.as_str(), "name": name });
    let mut token = json!({
        "methods": caller.methods,
        "user": {
            "id": caller.user_id.as_str(),
            "name": caller.user_name,
            "domain": domain(&caller.user_domain),
        },
        "audit_ids": caller.audit_ids,
        "issued_at": rfc3339_micro(caller.issued),
        "expires_at": rfc3339_micro(caller.expires),
    });
    match verified.claims.federation.as_ref().zip(verified.mapped_groups()) {
        Some((login, groups)) => {
            token["user"]["OS-FEDERATION"] = json!({
                "identity_provider": { "id": login.provider },
                "protocol": { "id": login.protocol },
                "groups": groups.map(|group| json!({ "id": group.as_str() })).collect::<Value>(),
            });
        }
        None => token["user"]["password_expires_at"] = json!(verified.password_expires.map(iso_micro)),
    }
    if let Some(project) = &caller.project {
        token["project"] =
            json!({ "id": project.id.as_str(), "name": project.name, "domain": domain(&project.domain) });
        token["is_domain"] = json!(false);
    }
    if let Some(scope) = &caller.domain {
        token["domain"] = domain(scope);
    }
    if verified.claims.scope == TokenScope::System {
        token["system"] = json!({ "all": true });
    }
    if verified.claims.scope != TokenScope::Unscoped {
        let roles = verified.roles.iter().map(|(id, name)| json!({ "id": id.as_str(), "name": name }));
        token["roles"] = roles.collect();
    }
    if let Some(credential) = &verified.credential {
        token["application_credential"] = json!({
            "id": credential.id, "name": credential.name, "restricted": !credential.unrestricted,
        });
        if !credential.access_rules.is_empty() {
            token["application_credential"]["access_rules"] = credential.access_rules.iter().map(summary).collect();
        }
    }
    if let Some(trust) = &verified.trust {
        token["OS-TRUST:trust"] = json!({
            "id": trust.id,
            "trustor_user": { "id": trust.trustor.as_str() },
            "trustee_user": { "id": trust.trustee.as_str() },
            "impersonation": trust.impersonation,
        });
        if let Some(from) = trust.chain.first() {
            token["OS-TRUST:trust"]["redelegated_trust_id"] = json!(from.trust);
            token["OS-TRUST:trust"]["redelegation_count"] = json!(trust.redelegation_count);
        }
    }
    if let Some((services, public)) = services {
        token["catalog"] = catalog(services, public);
    }
    json!({ "token": token })
}
