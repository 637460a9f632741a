//! The parts of a namespace: properties, objects, tags and resource types. They share their handlers; [`PartView`]
//! defines the differences.

use std::sync::Arc;

use api::body::BodyType;
use api::time::rfc3339;
use api::{Body, Dialect, Fault, Json, Param, Parameters, Path, QueryParams, Repeat, Routes};
use http::{HeaderMap, StatusCode};
use images::metadefs::Part;
use images::{Images, Namespace, PartKind};
use serde_json::{Map, Value, json};

use super::forms::{NamedDefinition, NewObject, NewResourceType, NewTag, NewTags, object};
use super::{ShowParameters, change, fault, path};
use crate::{Call, viewer};

/// The API representation of one kind of part.
pub(crate) trait PartView: 'static {
    const KIND: PartKind;
    /// The collection name in paths and lists.
    const COLLECTION: &'static str;
    /// The member name within a namespace.
    const IN_NAMESPACE: &'static str;
    /// The request body.
    type Form: BodyType<Out: Send> + 'static;

    /// Splits a request body into name and definition.
    fn read(form: <Self::Form as BodyType>::Out) -> (String, Value);

    /// The members shown in addition to name and definition.
    fn extra_members(namespace: &Namespace, name: &str, part: &Part) -> Value;

    /// Renders one part.
    fn one(namespace: &Namespace, name: &str, part: &Part) -> Value {
        let mut body: Map<String, Value> = serde_json::from_str(&part.definition).unwrap_or_default();
        body.insert("name".to_owned(), Value::from(name));
        body.extend(Self::extra_members(namespace, name, part).as_object().cloned().unwrap_or_default());
        Value::Object(body)
    }

    /// Renders all parts of this kind in a namespace.
    fn all(namespace: &Namespace) -> Value {
        namespace.of(Self::KIND).map(|(name, part)| Self::one(namespace, name, part)).collect()
    }
}

/// The definition of a single property.
pub(crate) struct Property;
/// The definition of a group of properties.
pub(crate) struct Object;
/// A tag.
pub(crate) struct Tag;
/// A resource type associated with the namespace.
pub(crate) struct ResourceType;

impl PartView for Property {
    const KIND: PartKind = PartKind::Property;
    const COLLECTION: &'static str = "properties";
    const IN_NAMESPACE: &'static str = "properties";
    type Form = NamedDefinition;

    fn read(mut form: Value) -> (String, Value) {
        let name = form.as_object_mut().and_then(|members| members.remove("name"));
        (name.as_ref().and_then(Value::as_str).unwrap_or_default().to_owned(), form)
    }
    fn extra_members(_: &Namespace, _: &str, _: &Part) -> Value {
        Value::Null
    }
    /// Renders a map by name instead of a list.
    fn all(namespace: &Namespace) -> Value {
        let definition = |part: &Part| serde_json::from_str(&part.definition).unwrap_or_default();
        let all = namespace.of(Property::KIND).map(|(name, part)| (name.to_owned(), definition(part)));
        Value::Object(all.collect())
    }
}

impl PartView for Object {
    const KIND: PartKind = PartKind::Object;
    const COLLECTION: &'static str = "objects";
    const IN_NAMESPACE: &'static str = "objects";
    type Form = NewObject;

    fn read(form: NewObject) -> (String, Value) {
        let properties = Value::Object(form.properties.unwrap_or_default().into_iter().collect());
        let members = [
            ("description", form.description.map(Value::from)),
            ("properties", Some(properties)),
            ("required", Some(Value::from(form.required.unwrap_or_default()))),
        ];
        (form.name, object(members))
    }
    fn extra_members(namespace: &Namespace, name: &str, part: &Part) -> Value {
        json!({
            "created_at": rfc3339(part.created),
            "updated_at": rfc3339(part.updated),
            "self": format!("{}/objects/{name}", path(&namespace.name)),
            "schema": "/v2/schemas/metadefs/object",
        })
    }
}

fn timestamps(part: &Part) -> Value {
    json!({ "created_at": rfc3339(part.created), "updated_at": rfc3339(part.updated) })
}

impl PartView for Tag {
    const KIND: PartKind = PartKind::Tag;
    const COLLECTION: &'static str = "tags";
    const IN_NAMESPACE: &'static str = "tags";
    type Form = NewTag;

    fn read(form: NewTag) -> (String, Value) {
        (form.name, json!({}))
    }
    fn extra_members(_: &Namespace, _: &str, part: &Part) -> Value {
        timestamps(part)
    }
}

impl PartView for ResourceType {
    const KIND: PartKind = PartKind::ResourceType;
    const COLLECTION: &'static str = "resource_types";
    const IN_NAMESPACE: &'static str = "resource_type_associations";
    type Form = NewResourceType;

    fn read(form: NewResourceType) -> (String, Value) {
        let members =
            [("prefix", form.prefix.map(Value::from)), ("properties_target", form.properties_target.map(Value::from))];
        (form.name, object(members))
    }
    fn extra_members(_: &Namespace, _: &str, part: &Part) -> Value {
        timestamps(part)
    }
}

/// Converts a request body to the kind, name and definition of a part.
pub(super) fn read<K: PartView>(form: <K::Form as BodyType>::Out) -> (PartKind, String, Value) {
    let (name, definition) = K::read(form);
    (K::KIND, name, definition)
}

const APPEND: &str = "X-Openstack-Append";

/// Parameters of bulk tag creation.
struct TagsParameters;

impl Parameters for TagsParameters {
    const ALL: &'static [Param] =
        &[Param { is_header: true, ..Param::new(APPEND, "If true, the tags are appended to the existing ones.") }];
}

pub(super) fn routes() -> Routes<Arc<Images>> {
    let within = |part: &str| format!("/v2/metadefs/namespaces/{{namespace}}/{part}");
    let routes = Routes::new(Dialect::Glance)
        .get(&within("tags"), list::<Tag>)
        .post(&within("tags"), create_tags, Repeat::custom())
        .replay(&within("tags"), replay_create_tags)
        .delete(&within("tags"), clear::<Tag>)
        .get(&within("tags/{tag}"), show::<Tag>)
        .post(&within("tags/{tag}"), create_tag, Repeat::custom())
        .replay(&within("tags/{tag}"), replay_create_tag)
        .put(&within("tags/{tag}"), update::<Tag>)
        .delete(&within("tags/{tag}"), remove::<Tag>)
        .get(&within("resource_types"), list::<ResourceType>)
        .post(&within("resource_types"), create::<ResourceType>, Repeat::custom())
        .replay(&within("resource_types"), replay_create::<ResourceType>)
        .delete(&within("resource_types/{name}"), remove::<ResourceType>);
    definition_routes::<Object>(definition_routes::<Property>(routes))
}

/// The routes that properties and objects have.
fn definition_routes<K: PartView>(routes: Routes<Arc<Images>>) -> Routes<Arc<Images>> {
    let all = format!("/v2/metadefs/namespaces/{{namespace}}/{}", K::COLLECTION);
    let one = format!("{all}/{{name}}");
    routes
        .get(&all, list::<K>)
        .post(&all, create::<K>, Repeat::custom())
        .replay(&all, replay_create::<K>)
        .delete(&all, clear::<K>)
        .get(&one, show::<K>)
        .put(&one, update::<K>)
        .delete(&one, remove::<K>)
}

fn one<K: PartView>(namespace: &Namespace, name: &str) -> Result<Json<Value>, Fault> {
    Ok(Json(K::one(namespace, name, namespace.part(K::KIND, name).map_err(fault)?)))
}

async fn list<K: PartView>(
    Call { cloud: images, caller, .. }: Call,
    Path(namespace): Path<String>,
) -> Result<Json<Value>, Fault> {
    let namespace = images.namespace(&viewer(&caller)?, &namespace).await.map_err(fault)?;
    Ok(Json(json!({ K::IN_NAMESPACE: K::all(&namespace) })))
}

async fn show<K: PartView>(
    Call { cloud: images, caller, .. }: Call,
    Path((namespace, name)): Path<(String, String)>,
    params: QueryParams<ShowParameters>,
) -> Result<Json<Value>, Fault> {
    let namespace = images.namespace(&viewer(&caller)?, &namespace).await.map_err(fault)?;
    let resource = params.pairs.iter().find(|(name, _)| name == "resource_type");
    let prefix = resource.and_then(|(_, resource)| prefix(&namespace, resource)).unwrap_or_default();
    one::<K>(&namespace, name.strip_prefix(&prefix).unwrap_or(&name))
}

async fn create<K: PartView>(
    Call { cloud: images, caller, .. }: Call,
    Path(namespace): Path<String>,
    Body(form): Body<K::Form>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let (name, definition) = K::read(form);
    let definition = definition.to_string();
    let changed =
        change(&images, &caller, &namespace, |namespace, now| namespace.add(K::KIND, &name, &definition, now));
    Ok((StatusCode::CREATED, one::<K>(&changed.await?, &name)?))
}

/// Replays a completed creation: returns the current part.
async fn replay_create<K: PartView>(
    Call { cloud: images, caller, .. }: Call,
    Path(namespace): Path<String>,
    Body(form): Body<K::Form>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let namespace = images.namespace(&viewer(&caller)?, &namespace).await.map_err(fault)?;
    Ok((StatusCode::CREATED, one::<K>(&namespace, &K::read(form).0)?))
}

async fn update<K: PartView>(
    Call { cloud: images, caller, .. }: Call,
    Path((namespace, name)): Path<(String, String)>,
    Body(form): Body<K::Form>,
) -> Result<Json<Value>, Fault> {
    let (next, definition) = K::read(form);
    let definition = definition.to_string();
    let changed = change(&images, &caller, &namespace, |namespace, now| {
        namespace.replace(K::KIND, (&name, &next), &definition, now)
    });
    one::<K>(&changed.await?, &next)
}

async fn remove<K: PartView>(
    Call { cloud: images, caller, .. }: Call,
    Path((namespace, name)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    let removed = change(&images, &caller, &namespace, |namespace, _| namespace.remove(K::KIND, &name));
    removed.await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn clear<K: PartView>(
    Call { cloud: images, caller, .. }: Call,
    Path(namespace): Path<String>,
) -> Result<StatusCode, Fault> {
    let cleared = change(&images, &caller, &namespace, |namespace, _| namespace.clear(K::KIND));
    cleared.await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /v2/metadefs/namespaces/{namespace}/tags/{tag}`, which has no body.
async fn create_tag(
    Call { cloud: images, caller, .. }: Call,
    Path((namespace, name)): Path<(String, String)>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let changed = change(&images, &caller, &namespace, |namespace, now| namespace.add(PartKind::Tag, &name, "{}", now));
    Ok((StatusCode::CREATED, one::<Tag>(&changed.await?, &name)?))
}

/// Replays a completed `create_tag`.
async fn replay_create_tag(
    Call { cloud: images, caller, .. }: Call,
    Path((namespace, name)): Path<(String, String)>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let namespace = images.namespace(&viewer(&caller)?, &namespace).await.map_err(fault)?;
    Ok((StatusCode::CREATED, one::<Tag>(&namespace, &name)?))
}

/// `POST /v2/metadefs/namespaces/{namespace}/tags`: replaces all tags, or appends if the header requests it.
async fn create_tags(
    Call { cloud: images, caller, .. }: Call,
    Path(namespace): Path<String>,
    _params: QueryParams<TagsParameters>,
    headers: HeaderMap,
    Body(NewTags { tags, .. }): Body<NewTags>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let appends = headers.get(APPEND).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true"));
    let changed = change(&images, &caller, &namespace, |namespace, now| {
        if !appends && namespace.of(PartKind::Tag).next().is_some() {
            namespace.clear(PartKind::Tag)?;
        }
        tags.iter().try_for_each(|tag| namespace.add(PartKind::Tag, &tag.name, "{}", now))
    });
    let changed = changed.await?;
    Ok((StatusCode::CREATED, Json(json!({ Tag::COLLECTION: Tag::all(&changed) }))))
}

/// Replays a completed `create_tags`.
async fn replay_create_tags(call: Call, namespace: Path<String>) -> Result<(StatusCode, Json<Value>), Fault> {
    Ok((StatusCode::CREATED, list::<Tag>(call, namespace).await?))
}

/// The targeted set of properties, if the resource type has several.
pub(super) fn target(resource_type: &Part) -> Option<String> {
    let definition: Value = serde_json::from_str(&resource_type.definition).ok()?;
    Some(definition.get("properties_target")?.as_str()?.to_owned())
}

/// The prefix of property names on resources of this type.
fn prefix(namespace: &Namespace, resource: &str) -> Option<String> {
    let part = namespace.part(PartKind::ResourceType, resource).ok()?;
    let definition: Value = serde_json::from_str(&part.definition).ok()?;
    Some(definition.get("prefix")?.as_str()?.to_owned())
}

/// Adds the resource type's prefix to all property names.
pub(super) fn add_prefix(namespace: &mut Namespace, resource: &str) {
    let Some(prefix) = prefix(namespace, resource) else { return };
    let parts = std::mem::take(&mut namespace.parts).into_iter().map(|((kind, name), part)| match kind {
        PartKind::Property => ((kind, format!("{prefix}{name}")), part),
        PartKind::Object => ((kind, name), Part { definition: prefixed(&part.definition, &prefix), ..part }),
        PartKind::Tag | PartKind::ResourceType => ((kind, name), part),
    });
    namespace.parts = parts.collect();
}

/// Adds a prefix to the property names in an object's definition.
fn prefixed(definition: &str, prefix: &str) -> String {
    let mut definition: Value = serde_json::from_str(definition).unwrap_or_default();
    if let Some(Value::Object(properties)) = definition.get_mut("properties") {
        *properties =
            std::mem::take(properties).into_iter().map(|(name, of)| (format!("{prefix}{name}"), of)).collect();
    }
    if let Some(Value::Array(required)) = definition.get_mut("required") {
        required
            .iter_mut()
            .for_each(|name| *name = Value::from(format!("{prefix}{}", name.as_str().unwrap_or_default())));
    }
    definition.to_string()
}
