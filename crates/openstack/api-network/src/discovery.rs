//! API discovery: version, resources and extensions.

use api::{Fault, Json, Path, RequestCx};
use networks::{
    AddressGroup, AddressScope, FloatingIp, Network, Policy, Port, Router, SecurityGroup, Subnet, SubnetPool,
};
use serde_json::{Value, json};

use crate::Networking;
use crate::agent::Agent;
use crate::availability::Availability;
use crate::body::AttributeCatalog;
use crate::resource::{ApiObject, Extension};
use crate::rule::Rule;
use crate::service::ServiceProvider;
use crate::zone::Zone;

/// The extensions that are not specific to one resource.
const EXTENSIONS: &[Extension] = &[
    ("filter-validation", "Filter parameters validation", "Filters on unknown fields are rejected"),
    ("pagination", "Pagination support", "Lists are paginated"),
    ("project-id", "project_id field enabled", "project_id in addition to tenant_id"),
    ("quota-check-limit", "Quota engine limit check", "Optionally rejects a limit below the current usage"),
    ("quota_details", "Quota details management support", "Limits with their usage"),
    ("quotas", "Quota management support", "Limits of projects"),
    (
        "revision-if-match",
        "If-Match constraints based on revision_number",
        "Updates conditional on the revision number",
    ),
    ("sorting", "Sorting support", "Lists in any order"),
    ("standard-attr-description", "standard-attr-description", "Descriptions of all resources"),
    ("standard-attr-revisions", "Resource revision numbers", "A number that is incremented with each change"),
    ("standard-attr-timestamp", "Resource timestamps", "Creation and update times of resources"),
    ("tag-creation", "Tag creation extension", "Sets several tags at once"),
];
/// The tag extension, which has its own name and filter syntax.
const TAGS: Extension = ("standard-attr-tag", "Tag support for resources with standard attribute", "Labels");

/// Discovery data of a resource.
struct About {
    /// Its singular name, its plural name in a body, and its plural name in a path.
    names: [&'static str; 3],
    extensions: &'static [Extension],
    /// Whether its responses have an attribute.
    shows: fn(&str) -> bool,
}

fn shows<T: ApiObject>(attribute: &str) -> bool {
    T::FIELDS.iter().copied().flatten().any(|field| field.name == attribute && !field.is_hidden)
}

const fn about<T: ApiObject>() -> About {
    About { names: [T::ONE, T::MANY, T::PATH], extensions: T::EXTENSIONS, shows: shows::<T> }
}

const RESOURCES: &[About] = &[
    about::<Network>(),
    about::<Subnet>(),
    about::<SubnetPool>(),
    about::<AddressScope>(),
    about::<Port>(),
    about::<networks::Trunk>(),
    about::<Router>(),
    about::<FloatingIp>(),
    about::<networks::QosPolicy>(),
    about::<SecurityGroup>(),
    about::<Rule>(),
    about::<AddressGroup>(),
    about::<Agent>(),
    about::<Zone>(),
    about::<Availability>(),
    about::<Policy>(),
    about::<ServiceProvider>(),
];

impl AttributeCatalog for Networking {
    fn has_attribute(&self, resource: &str, attribute: &str) -> bool {
        RESOURCES.iter().any(|about| about.names.contains(&resource) && (about.shows)(attribute))
    }
}

fn all_extensions() -> impl Iterator<Item = &'static Extension> {
    EXTENSIONS.iter().chain([&TAGS]).chain(RESOURCES.iter().flat_map(|resource| resource.extensions))
}

fn base(cx: &RequestCx) -> String {
    format!("{}/network/v2.0/", cx.platform.public_url)
}

/// `GET /`
pub(crate) async fn versions(cx: RequestCx) -> Json<Value> {
    let links = json!([{ "rel": "self", "href": base(&cx) }]);
    Json(json!({ "versions": [{ "id": "v2.0", "status": "CURRENT", "links": links }] }))
}

/// `GET /v2.0`
pub(crate) async fn resources(cx: RequestCx) -> Json<Value> {
    let base = base(&cx);
    let resource = |About { names: [one, many, path], .. }: &About| {
        let links = json!([{ "rel": "self", "href": format!("{base}{path}") }]);
        json!({ "name": one, "collection": many, "links": links })
    };
    Json(json!({ "resources": RESOURCES.iter().map(resource).collect::<Vec<_>>() }))
}

fn shown((alias, name, description): &Extension) -> Value {
    json!({
        "alias": alias,
        "name": name,
        "description": description,
        "updated": "2026-01-01T00:00:00-00:00",
        "links": [],
    })
}

/// `GET /v2.0/extensions`
pub(crate) async fn extensions(_caller: api::Caller) -> Json<Value> {
    let all: Vec<Value> = all_extensions().map(shown).collect();
    Json(json!({ "extensions": all }))
}

/// `GET /v2.0/extensions/{alias}`
pub(crate) async fn extension(_caller: api::Caller, Path(alias): Path<String>) -> Result<Json<Value>, Fault> {
    let found = all_extensions().find(|(known, _, _)| *known == alias);
    let missing = || {
        let alias: String = alias.chars().take(64).collect();
        Fault::not_found(format!("Extension with alias {alias} does not exist")).kind("HTTPNotFound")
    };
    Ok(Json(json!({ "extension": shown(found.ok_or_else(missing)?) })))
}
