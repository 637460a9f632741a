//! Server tags: a set of short strings.

use api::body::List;
use api::{Body, Caller, Fault, Json, Path, RequestCx};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::LOCATION;
use serde_json::{Value, json};
use servers::{AcceptError, Server};

use super::records::with_server;
use crate::body_types::{TAG_CHARS_MAX, Tag};
use crate::common::{Call, since};
use crate::{Compute, fault};

const TAGS_MAX: usize = 50;

api::body! {
    /// The server's new set of tags.
    pub(crate) struct Tags {
        "tags" => tags: List<Tag>,
    }
}

/// Removes duplicates, preserving order. Stops at the first tag over the limit, so the cost is linear in the request.
pub(super) fn distinct(requested: impl IntoIterator<Item = String>) -> Result<Vec<String>, Fault> {
    let mut tags = Vec::new();
    for tag in requested {
        if !tags.contains(&tag) {
            tags.push(tag);
        }
        if tags.len() > TAGS_MAX {
            return Err(Fault::bad_request(format!("The number of tags exceeded the per-server limit {TAGS_MAX}")));
        }
    }
    Ok(tags)
}

async fn change(
    cloud: &Compute,
    cx: &RequestCx,
    caller: &Caller,
    id: &str,
    name: &'static str,
    change: impl Fn(&mut Vec<String>) -> Result<(), AcceptError>,
) -> Result<Server, Fault> {
    let (call, mut span) = cloud.open(cx, name, Some(id));
    let changed = cloud.servers.update(&call, caller, id, |server| change(&mut server.tags)).await;
    span.note(changed).map_err(fault::accept)
}

/// `GET /servers/{id}/tags`
pub(crate) async fn list(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    since(cx.microversion, 26)?;
    let tags = with_server(&cloud, &caller, &id, |_, server| Ok(server.tags)).await?;
    Ok(Json(json!({ "tags": tags })))
}

/// `PUT /servers/{id}/tags`
pub(crate) async fn replace(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
    Body(Tags { tags }): Body<Tags>,
) -> Result<Json<Value>, Fault> {
    since(cx.microversion, 26)?;
    let tags = distinct(tags)?;
    let set = |all: &mut Vec<String>| {
        all.clone_from(&tags);
        Ok(())
    };
    let server = change(&cloud, &cx, &caller, &id, "PUT /servers/{id}/tags", set).await?;
    Ok(Json(json!({ "tags": server.tags })))
}

/// `DELETE /servers/{id}/tags`
pub(crate) async fn clear(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    since(cx.microversion, 26)?;
    let clear = |all: &mut Vec<String>| {
        all.clear();
        Ok(())
    };
    change(&cloud, &cx, &caller, &id, "DELETE /servers/{id}/tags", clear).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `GET /servers/{id}/tags/{tag}`
pub(crate) async fn check(
    Call { cloud, cx, caller }: Call,
    Path((id, tag)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    since(cx.microversion, 26)?;
    let tags = with_server(&cloud, &caller, &id, |_, server| Ok(server.tags)).await?;
    if tags.contains(&tag) { Ok(StatusCode::NO_CONTENT) } else { Err(missing(&id, &tag)) }
}

fn missing(id: &str, tag: &str) -> Fault {
    Fault::not_found(format!("Server {id} has no tag '{tag}'"))
}

/// `PUT /servers/{id}/tags/{tag}`: 201 if it is new.
pub(crate) async fn add(
    Call { cloud, cx, caller }: Call,
    Path((id, tag)): Path<(String, String)>,
) -> Result<Response, Fault> {
    since(cx.microversion, 26)?;
    if !Tag::fits(&tag) {
        return Err(Fault::bad_request(format!(
            "Invalid tag '{tag}': a tag has 1 to {TAG_CHARS_MAX} characters and neither a slash nor a comma"
        )));
    }
    let exists = with_server(&cloud, &caller, &id, |_, server| Ok(server.tags.contains(&tag))).await?;
    if exists {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let add = |all: &mut Vec<String>| {
        if !all.contains(&tag) {
            all.push(tag.clone());
        }
        if all.len() > TAGS_MAX {
            let text = format!("The number of tags exceeded the per-server limit {TAGS_MAX}");
            return Err(AcceptError::Invalid(text));
        }
        Ok(())
    };
    change(&cloud, &cx, &caller, &id, "PUT /servers/{id}/tags/{tag}", add).await?;
    let mut response = StatusCode::CREATED.into_response();
    let segment = api::location::encode_segment(&tag);
    let location = format!("{}/compute/v2.1/servers/{id}/tags/{segment}", cx.platform.public_url);
    response.headers_mut().insert(LOCATION, api::location::encode(&location));
    Ok(response)
}

/// `DELETE /servers/{id}/tags/{tag}`
pub(crate) async fn remove(
    Call { cloud, cx, caller }: Call,
    Path((id, tag)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    since(cx.microversion, 26)?;
    if !with_server(&cloud, &caller, &id, |_, server| Ok(server.tags.contains(&tag))).await? {
        return Err(missing(&id, &tag));
    }
    let remove_tag = |all: &mut Vec<String>| {
        all.retain(|existing| *existing != tag);
        Ok(())
    };
    change(&cloud, &cx, &caller, &id, "DELETE /servers/{id}/tags/{tag}", remove_tag).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_tags_are_rejected_early() {
        let mut tags = (0..90_000).map(|number| format!("t{number}"));
        assert!(distinct(tags.by_ref()).is_err());
        assert_eq!(tags.next(), Some(format!("t{}", TAGS_MAX + 1)));
        assert_eq!(distinct(["a", "b", "a"].map(String::from)).unwrap(), ["a", "b"]);
    }
}
