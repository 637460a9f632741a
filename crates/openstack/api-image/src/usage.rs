//! Image usage and limits of the caller's project.

use api::{Fault, Json};
use images::quota::{self, Resource};
use images::{Project, Usage};
use serde_json::{Map, Value, json};

use crate::{Call, fault};

/// `GET /v2/info/usage`. A limit of -1 means unlimited.
pub(crate) async fn show(Call { cloud: images, caller, .. }: Call) -> Result<Json<Value>, Fault> {
    let project = Project::new(caller.project()?.as_str());
    let shown = images.read(|reader| {
        let usage = Usage::of(reader, &project);
        let one = |resource: Resource| {
            let limit = quota::limit(reader, &project, resource)?.map_or(json!(-1), |limit| json!(limit));
            Ok((resource.name().to_owned(), json!({ "limit": limit, "usage": resource.used(&usage) })))
        };
        Resource::ALL.into_iter().map(one).collect::<Result<Map<_, _>, images::ImageError>>()
    });
    Ok(Json(json!({ "usage": shown.await?.map_err(fault::store)? })))
}
