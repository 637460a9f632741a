//! Usage: of a provider, or by a project.

use std::collections::BTreeMap;

use api::{Fault, Path};
use axum::response::Response;
use placement::Claim;
use placement::claim::{BY_PROVIDER_OR_PROJECT, ClaimTerm};
use placement::provider::used_key;
use serde_json::{Map, Value, json};
use store::Record;

use crate::forms;
use crate::providers::{id_in, required};
use crate::request::Request;

/// The name for consumers of all types together.
const ALL: &str = "all";

/// `GET /resource_providers/{id}/usages`
pub(crate) async fn of_provider(Path(id): Path<String>, request: Request) -> Result<Response, Fault> {
    request.require_accepts_json()?.permits("placement:resource_providers:usages")?;
    let id = id_in(&id)?;
    let found = request.cloud.view().read(|reader| {
        let found = required(reader, id)?;
        let used = |class: &String| (class.clone(), Value::from(reader.counter(&used_key(id, class))));
        let used: Map<String, Value> = found.provider.inventories.keys().map(used).collect();
        Ok::<_, Fault>(json!({ "resource_provider_generation": found.generation, "usages": used }))
    });
    Ok(request.json_response(found.await??, request.now()))
}

/// The usage of consumers of one type.
#[derive(Default)]
struct TypeUsage {
    consumers: u64,
    resources: BTreeMap<String, u64>,
}

impl TypeUsage {
    fn add(&mut self, claim: &Claim) {
        self.consumers += 1;
        for (class, amount) in claim.total() {
            *self.resources.entry(class).or_default() += amount;
        }
    }

    fn shown(&self) -> Value {
        let mut out = json!(self.resources);
        out["consumer_count"] = Value::from(self.consumers);
        out
    }
}

/// `GET /usages?project_id=…`
pub(crate) async fn of_project(request: Request) -> Result<Response, Fault> {
    request.since(9)?.require_accepts_json()?;
    let by_type = request.minor >= 38;
    let params = request.query(&forms::queries::USAGES);
    // Callers without permission get no query validation errors.
    let project = params.as_ref().ok().and_then(|params| params.last("project_id")).unwrap_or_default();
    request.permits_readers_of(project, "placement:usages")?;
    let params = params.as_ref().map_err(Clone::clone)?;
    let (user, kind) = (params.last("user_id"), params.last("consumer_type"));
    let term = ClaimTerm::Project(project).text();
    let claims = request.cloud.view().read(|reader| {
        let named = reader.keys_by(BY_PROVIDER_OR_PROJECT, &term);
        named.filter_map(|key| reader.entry(key)).cloned().collect::<Vec<_>>()
    });
    let mut usage: BTreeMap<String, TypeUsage> = BTreeMap::new();
    for entry in claims.await? {
        let (claim, _) = Claim::decode_entry(&entry)?;
        let matches_type = match kind {
            None | Some(ALL) => true,
            Some(kind) => claim.consumer_type == kind,
        };
        if matches_type && user.is_none_or(|user| claim.user == user) {
            let group = if by_type && kind != Some(ALL) { claim.consumer_type.as_str() } else { ALL };
            usage.entry(group.to_owned()).or_default().add(&claim);
        }
    }
    let usages = if by_type {
        usage.iter().map(|(kind, usage)| (kind.clone(), usage.shown())).collect()
    } else {
        json!(usage.remove(ALL).unwrap_or_default().resources)
    };
    Ok(request.json_response(json!({ "usages": usages }), request.now()))
}
