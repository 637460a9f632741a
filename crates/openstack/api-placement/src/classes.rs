//! Resource classes.

use api::{Fault, Path, ReplayInfo};
use axum::response::Response;
use http::StatusCode;
use placement::Refusal;
use placement::catalog::{self, CatalogKind};
use serde_json::{Value, json};

use crate::fault::{fault, missing, with_context};
use crate::request::Request;
use crate::traits::ensure;
use crate::{PREFIX, forms};

fn shown(name: &str) -> Value {
    json!({ "name": name, "links": [{ "rel": "self", "href": format!("{PREFIX}{}", class_path(name)) }] })
}

fn class_path(name: &str) -> String {
    format!("/resource_classes/{name}")
}

/// `GET /resource_classes`
pub(crate) async fn list(request: Request) -> Result<Response, Fault> {
    request.since(2)?.require_accepts_json()?.permits("placement:resource_classes:list")?;
    let custom = request.cloud.view().read(|reader| CatalogKind::Class.custom(reader, "")).await??;
    let standard = CatalogKind::Class.standard().iter().map(|name| shown(name));
    let all: Vec<Value> = standard.chain(custom.iter().map(|custom| shown(&custom.name))).collect();
    Ok(request.json_response(json!({ "resource_classes": all }), request.now()))
}

/// `GET /resource_classes/{name}`
pub(crate) async fn show(Path(name): Path<String>, request: Request) -> Result<Response, Fault> {
    request.since(2)?.require_accepts_json()?.permits("placement:resource_classes:show")?;
    let custom = request.cloud.view().read(|reader| CatalogKind::Class.find(reader, &name)).await??;
    match custom {
        None if !CatalogKind::Class.is_standard(&name) => Err(missing("", Refusal::NoClass(name))),
        found => Ok(request.json_response(shown(&name), found.map_or_else(|| request.now(), |custom| custom.created))),
    }
}

/// `POST /resource_classes`
pub(crate) async fn create(mut request: Request) -> Result<Response, Fault> {
    request.since(2)?.require_json_body()?.permits("placement:resource_classes:create")?;
    let body = request.json(&forms::CLASS).await?;
    let (name, now) = (body["name"].as_str().unwrap_or_default(), request.now());
    let created = request
        .cloud
        .decide(request.cx.deadline, |reader, txn| catalog::create(reader, CatalogKind::Class, name, now, txn));
    created.await.map_err(|refusal| match refusal {
        Refusal::NameExists { .. } => Fault::conflict(format!("Conflicting resource class already exists: {name}")),
        other => fault(other),
    })?;
    Ok(request.with_location(&class_path(name), StatusCode::CREATED))
}

/// Replays `POST /resource_classes`.
pub(crate) async fn created(again: ReplayInfo, request: Request) -> Response {
    request.with_location(&class_path(again.ids().next().unwrap_or_default()), StatusCode::CREATED)
}

/// `PUT /resource_classes/{name}`: since 1.7 it creates the class unless it exists; before, it renamed one.
pub(crate) async fn put(Path(name): Path<String>, mut request: Request) -> Result<Response, Fault> {
    request.since(2)?;
    if request.minor < 7 {
        return rename(&name, &mut request).await;
    }
    request.permits("placement:resource_classes:update")?;
    request.check(&json!({ "name": name }), &forms::CLASS)?;
    let (status, _) = ensure(&request, CatalogKind::Class, &name).await?;
    Ok(request.with_location(&class_path(&name), status))
}

async fn rename(name: &str, request: &mut Request) -> Result<Response, Fault> {
    request.require_json_body()?.permits("placement:resource_classes:update")?;
    let body = request.json(&forms::CLASS).await?;
    let (to, now) = (body["name"].as_str().unwrap_or_default(), request.now());
    let renamed = request.cloud.decide(request.cx.deadline, |reader, txn| {
        catalog::rename(reader, CatalogKind::Class, name, to, now, txn).map(drop)
    });
    renamed.await.map_err(|refusal| match refusal {
        Refusal::NameExists { .. } => Fault::conflict(format!("Resource class already exists: {to}")),
        other => missing("", other),
    })?;
    Ok(request.json_response(shown(to), now))
}

/// `DELETE /resource_classes/{name}`
pub(crate) async fn delete(Path(name): Path<String>, request: Request) -> Result<StatusCode, Fault> {
    request.since(2)?.permits("placement:resource_classes:delete")?;
    let removed = request
        .cloud
        .decide(request.cx.deadline, |reader, txn| catalog::remove(reader, CatalogKind::Class, &name, txn));
    removed.await.map_err(|refusal| match refusal {
        Refusal::NoClass(_) => missing("", refusal),
        other => with_context("Error in delete resource class", other),
    })?;
    Ok(StatusCode::NO_CONTENT)
}
