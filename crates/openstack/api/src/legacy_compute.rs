//! The compute API's older addresses: version 2.0 at `/compute/v2`, and a project's id after the version.
//!
//! As in Nova, version 2.0 is microversion 2.1 with lenient validation. The path is rewritten before routing, so access
//! rules, admission and the audit log see one name for each resource.

use axum::extract::Request;
use http::uri::{PathAndQuery, Uri};
use serde_json::Value;
use world::ids::uuid::Uuid;

use crate::fault::Fault;
use crate::microversion::Microversion;
use crate::schema::Schema;

const V2_1: &str = "/compute/v2.1";

/// The members whose surrounding spaces version 2.0 removes.
const TRIMMED_MEMBERS: [&str; 2] = ["name", "availability_zone"];

/// What was removed from a request's path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LegacyPath {
    /// Whether the request is for version 2.0.
    pub is_v2_0: bool,
    project: Option<Uuid>,
}

impl LegacyPath {
    pub(crate) fn of(request: &Request) -> LegacyPath {
        request.extensions().get().copied().unwrap_or_default()
    }

    /// Refuses a path that names another project than the token does.
    pub(crate) fn check_project(self, caller: &auth::Caller) -> Result<(), Fault> {
        let Some(named) = self.project else { return Ok(()) };
        let own = caller.project().map_or("None", |project| project.as_str());
        if Uuid::try_parse(own) == Ok(named) {
            return Ok(());
        }
        Err(Fault::bad_request(format!(
            "Malformed request URL: URL's project_id '{}' doesn't match Context's project_id '{own}'",
            named.simple()
        )))
    }
}

/// Moves a request for an older address to the current one.
pub(crate) fn rewrite_path(request: &mut Request) {
    if let Some((uri, legacy)) = translate(request.uri()) {
        *request.uri_mut() = uri;
        request.extensions_mut().insert(legacy);
    }
}

/// The first segment of a path, after any number of slashes, and the remainder.
fn split_segment(path: &str) -> (&str, &str) {
    let path = path.trim_start_matches('/');
    path.split_at(path.find('/').unwrap_or(path.len()))
}

fn translate(uri: &Uri) -> Option<(Uri, LegacyPath)> {
    let (service, after_service) = split_segment(uri.path());
    let (version, rest) = split_segment(after_service);
    if service != "compute" || !matches!(version, "v2" | "v2.1") {
        return None;
    }
    let is_v2_0 = version == "v2";
    let (first, after_first) = split_segment(rest);
    let legacy = LegacyPath { is_v2_0, project: Uuid::try_parse(first).ok() };
    if legacy == LegacyPath::default() {
        return None;
    }
    let rest = if legacy.project.is_some() { after_first } else { rest };
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(PathAndQuery::try_from(format!("{V2_1}{rest}{query}")).ok()?);
    Some((Uri::from_parts(parts).ok()?, legacy))
}

/// Converts a body of version 2.0: removes the members that `version` lacks, and trims names.
pub(crate) fn convert_body(value: &mut Value, schema: &Schema, version: Microversion) {
    match (schema, value) {
        (Schema::List(item, ..) | Schema::OneOrList(item), Value::Array(items)) => {
            items.iter_mut().for_each(|value| convert_body(value, item, version));
        }
        (Schema::Nullable(inner) | Schema::OrBlank(inner) | Schema::OneOrList(inner), value) => {
            convert_body(value, inner, version);
        }
        (Schema::Object(object), Value::Object(members)) => members.retain(|name, value| {
            let Some(known) = object.known.iter().find(|known| known.name == name && known.is_in(version)) else {
                // The keys of a map, such as metadata, are the user's data, so an invalid one remains an error.
                return object.named.is_some() || object.open;
            };
            if let Value::String(text) = value
                && TRIMMED_MEMBERS.contains(&known.name)
            {
                *text = text.trim().to_owned();
            }
            convert_body(value, &known.schema, version);
            true
        }),
        _ => {}
    }
}
