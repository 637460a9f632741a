//! Resource providers: list, create, update and delete.

use api::schema::{dashed, uuid};
use api::{Fault, IdempotentId, Path, ReplayInfo};
use axum::response::Response;
use candidates::forest;
use http::StatusCode;
use placement::find::{self, Filter, ProviderInfo};
use placement::register::{self, ProviderSpec, Reparenting};
use placement::{ProviderId, Refusal};
use serde_json::{Value, json};
use store::Reader;
use world::Wall;

use crate::fault::{fault, with_context};
use crate::request::Request;
use crate::{PREFIX, forms, query};

/// The id of a provider in a path.
pub(crate) fn id_in(text: &str) -> Result<ProviderId, Fault> {
    let missing = || fault(Refusal::NoProvider(text.to_owned()));
    dashed(text).map(ProviderId::from_uuid).ok_or_else(missing)
}

/// The provider with this id, or a 404 error.
pub(crate) fn required(reader: &Reader<'_>, id: ProviderId) -> Result<ProviderInfo, Fault> {
    find::one(reader, id)?.ok_or_else(|| fault(Refusal::NoProvider(id.to_string())))
}

/// Parses the parent id in a body. An id without dashes passes validation but matches no provider.
fn parent_in(text: &str) -> ProviderId {
    ProviderId::from_uuid(dashed(text).unwrap_or_default())
}

fn shown(request: &Request, found: &ProviderInfo) -> Value {
    let id = found.provider.id.to_string();
    let href = format!("{PREFIX}/resource_providers/{id}");
    let mut links = vec![json!({ "rel": "self", "href": href })];
    for (name, since) in [("inventories", 0), ("usages", 0), ("aggregates", 1), ("traits", 6), ("allocations", 11)] {
        if request.minor >= since {
            links.push(json!({ "rel": name, "href": format!("{href}/{name}") }));
        }
    }
    let mut out = json!({
        "uuid": id,
        "name": found.provider.name,
        "generation": found.generation,
        "links": links,
    });
    if request.minor >= 14 {
        out["parent_provider_uuid"] = json!(found.provider.parent.map(|parent| parent.to_string()));
        out["root_provider_uuid"] = Value::from(found.root.to_string());
    }
    out
}

/// `GET /resource_providers`
pub(crate) async fn list(request: Request) -> Result<Response, Fault> {
    request.require_accepts_json()?.permits("placement:resource_providers:list")?;
    let params = request.query(&forms::queries::PROVIDERS)?;
    let aggregates = query::aggregates(&params, "member_of", request.minor)?;
    let traits = query::traits(&params, "required", request.minor)?;
    let id = |name: &str| params.last(name).and_then(uuid).map(ProviderId::from_uuid);
    let filter = Filter {
        id: id("uuid"),
        name: params.last("name").filter(|name| !name.is_empty()).map(str::to_owned),
        in_tree: id("in_tree"),
        member_of: aggregates.required,
        not_member_of: aggregates.forbidden,
        required: traits.required,
        forbidden: traits.forbidden,
        resources: params.last("resources").map(query::resources).transpose()?.unwrap_or_default(),
    };
    let gather = |reader: &Reader<'_>| find::gather(reader, &filter, |filter| forest(reader).providers(filter));
    let gathered = request.cloud.view().read(gather).await?;
    let gathered = gathered.map_err(|refusal| match refusal {
        Refusal::NoClass(_) => with_context("Invalid resource class in resources parameter", refusal),
        other => with_context("Invalid trait(s) in \"required\" parameter", other),
    })?;
    let found = gathered.matching(&filter)?;
    let newest = found.iter().map(|found| found.provider.updated).reduce(world::Wall::later);
    let shown: Vec<Value> = found.iter().map(|found| shown(&request, found)).collect();
    Ok(request.json_response(json!({ "resource_providers": shown }), newest.unwrap_or_else(|| request.now())))
}

/// `GET /resource_providers/{id}`
pub(crate) async fn show(Path(id): Path<String>, request: Request) -> Result<Response, Fault> {
    request.require_accepts_json()?.permits("placement:resource_providers:show")?;
    let id = id_in(&id)?;
    let found = request.cloud.view().read(|reader| required(reader, id)).await??;
    Ok(request.json_response(shown(&request, &found), found.provider.updated))
}

/// `POST /resource_providers`
pub(crate) async fn create(IdempotentId(key): IdempotentId, mut request: Request) -> Result<Response, Fault> {
    request.require_json_body()?.permits("placement:resource_providers:create")?;
    let body = request.json(&forms::NEW_PROVIDER).await?;
    let generated = || key.unwrap_or_else(|| world::ids::random_uuid(&request.cx.platform.world));
    let spec = ProviderSpec {
        id: ProviderId::from_uuid(body["uuid"].as_str().and_then(uuid).unwrap_or_else(generated)),
        name: body["name"].as_str().unwrap_or_default().to_owned(),
        parent: body["parent_provider_uuid"].as_str().map(parent_in),
    };
    let now = request.now();
    let created = request.cloud.decide(request.cx.deadline, |reader, txn| {
        let provider = register::create(reader, &spec, now, txn)?;
        Ok(find::described(reader, provider)?)
    });
    let created = created.await.map_err(|refusal| match refusal {
        Refusal::InvalidProvider(_) => {
            let which = format!("Unable to create resource provider \"{}\", {}", spec.name, spec.id);
            with_context(&which, refusal)
        }
        other => fault(other),
    })?;
    Ok(created_response(&request, &created))
}

/// The response for a new provider.
fn created_response(request: &Request, created: &ProviderInfo) -> Response {
    let path = format!("/resource_providers/{}", created.provider.id);
    if request.minor >= 20 {
        return request.with_location(&path, request.json_response(shown(request, created), created.provider.updated));
    }
    request.with_location(&path, StatusCode::CREATED)
}

/// Replays `POST /resource_providers`.
pub(crate) async fn created(again: ReplayInfo, request: Request) -> Result<Response, Fault> {
    let id = id_in(again.ids().next().unwrap_or_default())?;
    let created = request.cloud.view().read(|reader| required(reader, id)).await??;
    Ok(created_response(&request, &created))
}

/// `PUT /resource_providers/{id}`
pub(crate) async fn update(Path(id): Path<String>, mut request: Request) -> Result<Response, Fault> {
    request.require_json_body()?.permits("placement:resource_providers:update")?;
    let id = id_in(&id)?;
    request.cloud.view().read(|reader| required(reader, id).map(drop)).await??;
    let body = request.json(&forms::PROVIDER).await?;
    let name = body["name"].as_str().unwrap_or_default();
    let parent = body.get("parent_provider_uuid");
    let parent = parent.map(|parent| parent.as_str().map(parent_in));
    let reparenting = if request.minor >= 37 { Reparenting::Any } else { Reparenting::Once };
    let now: Wall = request.now();
    let changed = request.cloud.decide(request.cx.deadline, |reader, txn| {
        let provider = register::update(reader, id, name, parent, reparenting, now, txn)?;
        Ok(find::described(reader, provider)?)
    });
    let changed = changed.await.map_err(|refusal| match refusal {
        Refusal::InvalidProvider(_) => with_context(&format!("Unable to save resource provider {id}"), refusal),
        other => fault(other),
    })?;
    Ok(request.json_response(shown(&request, &changed), changed.provider.updated))
}

/// `DELETE /resource_providers/{id}`
pub(crate) async fn delete(Path(id): Path<String>, request: Request) -> Result<StatusCode, Fault> {
    request.permits("placement:resource_providers:delete")?;
    let missing =
        |id: &dyn std::fmt::Display| Fault::not_found(format!("No resource provider with uuid {id} found for delete"));
    let id = dashed(&id).map(ProviderId::from_uuid).ok_or_else(|| missing(&id))?;
    let removed = request.cloud.decide(request.cx.deadline, |reader, txn| register::remove(reader, id, txn)).await;
    removed.map_err(|refusal| match refusal {
        Refusal::NoProvider(_) => missing(&id),
        other => fault(other),
    })?;
    Ok(StatusCode::NO_CONTENT)
}
