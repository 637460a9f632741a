//! Metadata definitions: namespaces. [`parts`]: their contents. [`forms`]: request bodies. [`schemas`]: JSON schemas.

mod forms;
mod parts;
pub(crate) mod schemas;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::location::encode_segment;
use api::paging::{next_url, no_marker};
use api::time::rfc3339;
use api::{Body, Caller, Dialect, Fault, Json, Param, Parameters, Path, QueryParams, Repeat, RequestCx, Routes};
use http::{HeaderName, StatusCode, header};
use images::{Images, MetadefError, Namespace, PartKind, Project};
use serde_json::{Map, Value, json};
use world::Wall;

use self::forms::{NamespaceUpdate, NewNamespace};
use self::parts::{Object, PartView, Property, ResourceType, Tag};
use crate::filter::{number, word};
use crate::{Call, viewer};

const PAGE_ENTRIES_DEFAULT: usize = 100;
const PAGE_ENTRIES_MAX: usize = 1000;
/// Resource types that are always listed; namespaces may add others.
const RESOURCE_TYPES: [&str; 5] =
    ["OS::Glance::Image", "OS::Cinder::Volume", "OS::Nova::Flavor", "OS::Nova::Aggregate", "OS::Nova::Server"];

/// The routes of metadata definitions.
pub(crate) fn routes() -> Routes<Arc<Images>> {
    Routes::new(Dialect::Glance)
        .get("/v2/metadefs/resource_types", resource_types)
        .get("/v2/metadefs/namespaces", list)
        .post("/v2/metadefs/namespaces", create, Repeat::custom())
        .replay("/v2/metadefs/namespaces", replay_create)
        .get("/v2/metadefs/namespaces/{namespace}", show)
        .put("/v2/metadefs/namespaces/{namespace}", update)
        .delete("/v2/metadefs/namespaces/{namespace}", delete)
        .merge(parts::routes())
}

pub(super) fn fault(error: MetadefError) -> Fault {
    let message = error.to_string();
    match error {
        MetadefError::Forbidden | MetadefError::Protected { .. } | MetadefError::BuiltIn { .. } => {
            Fault::forbidden(message)
        }
        MetadefError::Missing { .. } => Fault::not_found(message),
        MetadefError::Exists { .. } => Fault::conflict(message),
        MetadefError::TooLarge { .. } => Fault::too_large(message),
        MetadefError::Store(error) => crate::fault::store(error),
    }
}

/// Updates a namespace, subject to the caller's permissions.
async fn change(
    images: &Images,
    caller: &Caller,
    name: &str,
    change: impl Fn(&mut Namespace, Wall) -> Result<(), MetadefError> + Send + Sync,
) -> Result<Namespace, Fault> {
    images.change_namespace(&viewer(caller)?, name, &change).await.map_err(fault)
}

/// The summary of a namespace, as shown in lists.
fn summary(namespace: &Namespace) -> Map<String, Value> {
    let mut body = Map::from_iter([
        ("namespace".to_owned(), json!(namespace.name)),
        ("visibility".to_owned(), json!(if namespace.public { "public" } else { "private" })),
        ("protected".to_owned(), json!(namespace.protected)),
        ("owner".to_owned(), json!(namespace.owner.as_str())),
        ("created_at".to_owned(), json!(rfc3339(namespace.created))),
        ("updated_at".to_owned(), json!(rfc3339(namespace.updated))),
        ("self".to_owned(), json!(path(&namespace.name))),
        ("schema".to_owned(), json!("/v2/schemas/metadefs/namespace")),
    ]);
    let texts = [("display_name", &namespace.display_name), ("description", &namespace.description)];
    body.extend(texts.into_iter().filter_map(|(name, text)| Some((name.to_owned(), json!(text.as_ref()?)))));
    with_parts::<ResourceType>(&mut body, namespace);
    body
}

/// Adds the parts of one kind, if there are any.
fn with_parts<K: PartView>(body: &mut Map<String, Value>, namespace: &Namespace) {
    if namespace.of(K::KIND).next().is_some() {
        body.insert(K::IN_NAMESPACE.to_owned(), K::all(namespace));
    }
}

fn details(namespace: &Namespace) -> Map<String, Value> {
    let mut body = summary(namespace);
    with_parts::<Property>(&mut body, namespace);
    with_parts::<Object>(&mut body, namespace);
    with_parts::<Tag>(&mut body, namespace);
    body
}

fn path(name: &str) -> String {
    format!("/v2/metadefs/namespaces/{name}")
}

/// `GET /v2/metadefs/resource_types`.
async fn resource_types(Call { cloud: images, caller, .. }: Call) -> Result<Json<Value>, Fault> {
    let namespaces = images.namespaces(&viewer(&caller)?).await.map_err(fault)?;
    let named = namespaces.iter().flat_map(|namespace| namespace.of(PartKind::ResourceType).map(|(name, _)| name));
    let others: BTreeSet<&str> = named.filter(|name| !RESOURCE_TYPES.contains(name)).collect();
    let all: Vec<_> = RESOURCE_TYPES.into_iter().chain(others).map(|name| json!({ "name": name })).collect();
    Ok(Json(json!({ "resource_types": all })))
}

/// Query parameters of a namespace list.
pub(crate) struct NamespaceParameters;

impl Parameters for NamespaceParameters {
    const ALL: &'static [Param] = &[
        Param::new("limit", "Page size. Defaults to 100; at most 1000."),
        Param::new("marker", "The name of the last namespace of the previous page."),
        Param::new("sort_key", "`created_at` (default), `updated_at`, `namespace` or `display_name`."),
        Param::new("sort_dir", "`desc` (default) or `asc`."),
        Param::new("visibility", "`public` or `private`."),
        Param::new("resource_types", "Namespaces for one of these comma-separated resource types."),
        Param::new("properties_target", "Namespaces for this set of properties, if the resource type has several."),
    ];
}

/// The namespace's value for a sort key.
fn sort_value(key: &str, namespace: &Namespace) -> String {
    match key {
        "namespace" => namespace.name.clone(),
        "display_name" => namespace.display_name.clone().unwrap_or_default(),
        "updated_at" => format!("{:016x}", namespace.updated.as_micros()),
        _ => format!("{:016x}", namespace.created.as_micros()),
    }
}

/// `GET /v2/metadefs/namespaces`.
async fn list(
    Call { cloud: images, caller, .. }: Call,
    params: QueryParams<NamespaceParameters>,
) -> Result<Json<Value>, Fault> {
    let mut found = images.namespaces(&viewer(&caller)?).await.map_err(fault)?;
    let (mut limit, mut marker, mut key, mut descending) = (PAGE_ENTRIES_DEFAULT, None, "created_at", true);
    let (mut types, mut target) = (None, None);
    let known = |of: &'static [&'static str]| move |input: &str| of.iter().copied().find(|word| *word == input);
    for (name, value) in &params.pairs {
        match name.as_str() {
            "limit" => limit = number(name, value)?.min(PAGE_ENTRIES_MAX),
            "marker" => marker = Some(value),
            "sort_key" => key = word(name, value, known(&["created_at", "updated_at", "namespace", "display_name"]))?,
            "sort_dir" => descending = word(name, value, known(&["asc", "desc"]))? == "desc",
            "visibility" => {
                let public = word(name, value, known(&["public", "private"]))? == "public";
                found.retain(|namespace| namespace.public == public);
            }
            "resource_types" => types = Some(value.split(',').map(str::trim).collect::<Vec<_>>()),
            "properties_target" => target = Some(value).filter(|target| !target.is_empty()),
            _ => return Err(Fault::bad_request(format!("Namespaces cannot be filtered by {name}."))),
        }
    }
    if types.is_some() || target.is_some() {
        found.retain(|namespace| {
            namespace.of(PartKind::ResourceType).any(|(name, part)| {
                types.as_ref().is_none_or(|types| types.contains(&name))
                    && target.is_none_or(|target| parts::target(part).as_ref() == Some(target))
            })
        });
    }
    found.sort_by_cached_key(|namespace| (sort_value(key, namespace), namespace.name.clone()));
    if descending {
        found.reverse();
    }
    if let Some(marker) = marker {
        let index = found.iter().position(|namespace| namespace.name == *marker);
        let index = index.ok_or_else(|| no_marker(marker))?;
        found.drain(..=index);
    }
    let more = found.len() > limit;
    found.truncate(limit);
    let mut body = json!({
        "namespaces": found.iter().map(summary).collect::<Vec<_>>(),
        "first": "/v2/metadefs/namespaces",
        "schema": "/v2/schemas/metadefs/namespaces",
    });
    if let Some(last) = found.last().filter(|_| more) {
        body["next"] = Value::from(next_url("/v2/metadefs/namespaces", &params.pairs, &last.name));
    }
    Ok(Json(body))
}

/// Query parameters for showing definitions.
pub(crate) struct ShowParameters;

impl Parameters for ShowParameters {
    const ALL: &'static [Param] = &[Param::new("resource_type", "Adds this resource type's prefix to property names.")];
}

/// `GET /v2/metadefs/namespaces/{namespace}`.
async fn show(
    Call { cloud: images, caller, .. }: Call,
    Path(name): Path<String>,
    params: QueryParams<ShowParameters>,
) -> Result<Json<Value>, Fault> {
    let mut namespace = images.namespace(&viewer(&caller)?, &name).await.map_err(fault)?;
    if let Some((_, resource)) = params.pairs.iter().find(|(name, _)| name == "resource_type") {
        parts::add_prefix(&mut namespace, resource);
    }
    Ok(Json(Value::Object(details(&namespace))))
}

type CreateResponse = (StatusCode, [(HeaderName, String); 1], Json<Value>);

fn created(cx: &RequestCx, namespace: &Namespace) -> CreateResponse {
    let location = format!("{}/image{}", cx.platform.public_url, path(&encode_segment(&namespace.name)));
    (StatusCode::CREATED, [(header::LOCATION, location)], Json(Value::Object(details(namespace))))
}

/// `POST /v2/metadefs/namespaces`.
async fn create(
    Call { cloud: images, cx, caller }: Call,
    Body(new): Body<NewNamespace>,
) -> Result<CreateResponse, Fault> {
    let now = cx.platform.world.wall();
    let own = || caller.project().map(|project| Project::new(project.as_str()));
    let mut namespace = Namespace {
        name: new.name,
        display_name: new.display_name,
        description: new.description,
        owner: new.owner.map_or_else(own, |owner| Ok(Project::new(owner)))?,
        public: new.public.unwrap_or(false),
        protected: new.protected.unwrap_or(false),
        created: now,
        updated: now,
        parts: BTreeMap::new(),
    };
    let properties = new.properties.unwrap_or_default().into_iter();
    let properties = properties.map(|(name, definition)| (PartKind::Property, name, definition));
    let objects = new.objects.unwrap_or_default().into_iter().map(parts::read::<Object>);
    let tags = new.tags.unwrap_or_default().into_iter().map(parts::read::<Tag>);
    let types = new.resource_types.unwrap_or_default().into_iter().map(parts::read::<ResourceType>);
    for (kind, name, definition) in properties.chain(objects).chain(tags).chain(types) {
        namespace.add(kind, &name, &definition.to_string(), now).map_err(fault)?;
    }
    images.create_namespace(&viewer(&caller)?, &namespace).await.map_err(fault)?;
    Ok(created(&cx, &namespace))
}

/// Replays a completed `POST /v2/metadefs/namespaces`: returns the current namespace.
async fn replay_create(
    Call { cloud: images, cx, caller }: Call,
    Body(new): Body<NewNamespace>,
) -> Result<CreateResponse, Fault> {
    let namespace = images.namespace(&viewer(&caller)?, &new.name).await.map_err(fault)?;
    Ok(created(&cx, &namespace))
}

/// `PUT /v2/metadefs/namespaces/{namespace}`: omitted attributes are reset to their defaults. The parts are unchanged.
async fn update(
    Call { cloud: images, caller, .. }: Call,
    Path(name): Path<String>,
    Body(changed): Body<NamespaceUpdate>,
) -> Result<Json<Value>, Fault> {
    let changed = change(&images, &caller, &name, |namespace, _| {
        namespace.name.clone_from(&changed.name);
        namespace.display_name.clone_from(&changed.display_name);
        namespace.description.clone_from(&changed.description);
        namespace.public = changed.public.unwrap_or(false);
        namespace.protected = changed.protected.unwrap_or(false);
        if let Some(owner) = &changed.owner {
            namespace.owner = Project::new(owner);
        }
        Ok(())
    });
    Ok(Json(Value::Object(summary(&changed.await?))))
}

/// `DELETE /v2/metadefs/namespaces/{namespace}`.
async fn delete(Call { cloud: images, caller, .. }: Call, Path(name): Path<String>) -> Result<StatusCode, Fault> {
    images.delete_namespace(&viewer(&caller)?, &name).await.map_err(fault)?;
    Ok(StatusCode::NO_CONTENT)
}
