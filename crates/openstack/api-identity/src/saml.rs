//! The routes with which Keystone is a SAML identity provider for other clouds. Deliberately unsupported.

use std::sync::Arc;

use api::{Caller, Dialect, Fault, Json, Repeat, RequestCx, Routes, Support};
use identity::Identity;
use serde_json::Value;

use crate::{list, policy};

const SERVICE_PROVIDERS: &str = "/OS-FEDERATION/service_providers";

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    let one = format!("{SERVICE_PROVIDERS}/{{service_provider_id}}");
    Routes::new(Dialect::Keystone)
        // Clients send no token header to these three.
        .get("/OS-FEDERATION/saml2/metadata", refuse)
        .post("/auth/OS-FEDERATION/saml2", refuse, Repeat::harmless())
        .post("/auth/OS-FEDERATION/saml2/ecp", refuse, Repeat::harmless())
        .put(&one, refuse_caller)
        .get(&one, refuse_caller)
        .patch(&one, refuse_caller)
        .delete(&one, refuse_caller)
        .all_are(Support::Refused)
        .get(SERVICE_PROVIDERS, list_service_providers)
        .is(Support::AlwaysEmpty)
}

async fn refuse() -> Result<(), Fault> {
    Err(Fault::not_implemented(
        "SAML and Keystone-to-Keystone federation are not supported. Connect each cloud to an OpenID Connect \
         provider, which can itself use SAML.",
    ))
}

async fn refuse_caller(_caller: Caller) -> Result<(), Fault> {
    refuse().await
}

async fn list_service_providers(caller: Caller, cx: RequestCx) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "list_service_providers")?;
    Ok(list::empty(&cx, SERVICE_PROVIDERS, "service_providers"))
}
