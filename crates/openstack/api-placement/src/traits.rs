//! The names of traits.

use std::collections::BTreeSet;

use api::{Fault, Path};
use axum::response::{IntoResponse, Response};
use candidates::forest;
use http::StatusCode;
use placement::Refusal;
use placement::catalog::{self, CatalogKind};
use placement::provider::is_custom;
use serde_json::json;
use store::{DecodeError, Reader};
use world::Wall;

use crate::fault::{fault, missing};
use crate::forms;
use crate::request::Request;

/// The name filter of a trait list.
enum NameFilter {
    All,
    In(BTreeSet<String>),
    StartsWith(String),
}

impl NameFilter {
    fn read(text: Option<&str>) -> Result<NameFilter, Fault> {
        match text.map(|text| text.split_once(':')) {
            None => Ok(NameFilter::All),
            Some(Some(("in", names))) => Ok(NameFilter::In(names.split(',').map(str::to_owned).collect())),
            Some(Some(("startswith", prefix))) => Ok(NameFilter::StartsWith(prefix.to_owned())),
            Some(Some(_)) => Ok(NameFilter::All),
            Some(None) => Err(Fault::bad_request(format!(
                "Badly formatted name parameter. Expected name query string parameter in form: \
                 ?name=[in|startswith]:[name1,name2|prefix]. Got: \"{}\"",
                text.unwrap_or_default()
            ))),
        }
    }

    fn matches(&self, name: &str) -> bool {
        match self {
            NameFilter::All => true,
            NameFilter::In(names) => names.contains(name),
            NameFilter::StartsWith(prefix) => name.starts_with(prefix),
        }
    }

    /// The matching traits: standard ones, then custom ones, each sorted.
    fn find(&self, reader: &Reader<'_>) -> Result<Vec<String>, DecodeError> {
        let custom = match self {
            NameFilter::All => CatalogKind::Trait.custom(reader, "")?,
            NameFilter::In(names) => {
                let found = names.iter().filter_map(|name| CatalogKind::Trait.find(reader, name).transpose());
                found.collect::<Result<Vec<_>, _>>()?
            }
            NameFilter::StartsWith(prefix) => CatalogKind::Trait.custom(reader, prefix)?,
        };
        let standard =
            CatalogKind::Trait.standard().iter().filter(|name| self.matches(name)).map(|name| (*name).to_owned());
        Ok(standard.chain(custom.into_iter().map(|custom| custom.name)).collect())
    }
}

/// `GET /traits`
pub(crate) async fn list(request: Request) -> Result<Response, Fault> {
    request.since(6)?.require_accepts_json()?.permits("placement:traits:list")?;
    let params = request.query(&forms::queries::TRAITS)?;
    let filter = NameFilter::read(params.last("name"))?;
    let associated = match params.last("associated").map(str::to_ascii_lowercase).as_deref() {
        None => None,
        Some("true") => Some(true),
        Some("false") => Some(false),
        Some(_) => {
            let text = "The query parameter \"associated\" only accepts \"true\" or \"false\"";
            return Err(Fault::bad_request(text));
        }
    };
    let found = request.cloud.view().read(|reader| {
        let mut names = filter.find(reader)?;
        if let Some(associated) = associated {
            let forest = forest(reader);
            names.retain(|name| forest.has_trait(name) == associated);
        }
        Ok::<_, DecodeError>(names)
    });
    let names = found.await??;
    Ok(request.json_response(json!({ "traits": names }), request.now()))
}

/// `GET /traits/{name}`
pub(crate) async fn show(Path(name): Path<String>, request: Request) -> Result<Response, Fault> {
    request.since(6)?.permits("placement:traits:show")?;
    let custom = request.cloud.view().read(|reader| CatalogKind::Trait.find(reader, &name)).await??;
    match custom {
        None if !CatalogKind::Trait.is_standard(&name) => Err(missing("", Refusal::NoTraits(vec![name]))),
        found => {
            let created = found.map_or_else(|| request.now(), |custom| custom.created);
            Ok(request.with_cache_headers(StatusCode::NO_CONTENT.into_response(), created))
        }
    }
}

/// `PUT /traits/{name}`
pub(crate) async fn put(Path(name): Path<String>, request: Request) -> Result<Response, Fault> {
    request.since(6)?.permits("placement:traits:update")?;
    if !is_custom(&name) {
        return Err(Fault::bad_request(
            "The trait is invalid. A valid trait must be no longer than 255 characters, start with the prefix \"CUSTOM_\" and \
             use following characters: \"A\"-\"Z\", \"0\"-\"9\" and \"_\"",
        ));
    }
    let (status, created) = ensure(&request, CatalogKind::Trait, &name).await?;
    Ok(request.with_location(&format!("/traits/{name}"), request.with_cache_headers(status.into_response(), created)))
}

/// Creates a custom name unless it exists: 201 or 204.
pub(crate) async fn ensure(request: &Request, kind: CatalogKind, name: &str) -> Result<(StatusCode, Wall), Fault> {
    let now = request.now();
    let created = request.cloud.decide(request.cx.deadline, |reader, txn| match kind.find(reader, name)? {
        Some(existing) => Ok((StatusCode::NO_CONTENT, existing.created)),
        None => Ok((StatusCode::CREATED, catalog::create(reader, kind, name, now, txn)?.created)),
    });
    created.await.map_err(fault)
}

/// `DELETE /traits/{name}`
pub(crate) async fn delete(Path(name): Path<String>, request: Request) -> Result<StatusCode, Fault> {
    request.since(6)?.permits("placement:traits:delete")?;
    let removed = request
        .cloud
        .decide(request.cx.deadline, |reader, txn| catalog::remove(reader, CatalogKind::Trait, &name, txn));
    removed.await.map_err(|refusal| missing("", refusal))?;
    Ok(StatusCode::NO_CONTENT)
}
