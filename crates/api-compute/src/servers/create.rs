//! `POST /servers`: makes servers, or finishes what an earlier try has made in part.

use api::{Again, Body, Caller, Fault, Json, RequestCx};
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::header::{LOCATION, RETRY_AFTER};
use http::{HeaderValue, StatusCode};
use networks::Who;
use serde_json::json;
use servers::Server;

use super::request::{Asked, Request};
use crate::common::{self, Cloud};
use crate::{Compute, fault};

const PASSWORD_CHARS: usize = 12;

/// `POST /servers`
pub(crate) async fn create(
    State(cloud): Cloud,
    cx: RequestCx,
    caller: Caller,
    Body(request): Body<Request>,
) -> Result<Response, Fault> {
    common::member(&caller)?;
    let mut asked = Asked::read(&cx, &caller, request)?;
    if asked.new.admin_password.is_empty() {
        asked.new.admin_password = password(&cloud);
    }
    let (call, mut span) = cloud.open(&cx, "POST /servers", None);
    if asked.auto {
        span.note(some_network(&cloud, &caller).await.map_err(|fault| fault.message.clone()).map(drop))
            .map_err(Fault::bad_request)?;
    }
    let made = span.note(cloud.servers.create(&call, &caller, &asked.new).await).map_err(fault::create)?;
    for server in &made {
        // So that the trace is found by the id of any of them.
        drop(call.about(&server.id).span("server accepted"));
    }
    let Some(first) = made.first() else { return Err(Fault::internal("a request for servers made none")) };
    if asked.reservation {
        return Ok((StatusCode::ACCEPTED, Json(json!({ "reservation_id": first.reservation }))).into_response());
    }
    Ok(answer(&cx, &asked, first))
}

/// `POST /servers` that has happened; what was made in part is finished.
pub(crate) async fn again(
    State(cloud): Cloud,
    cx: RequestCx,
    caller: Caller,
    made: Again,
    Body(request): Body<Request>,
) -> Result<Response, Fault> {
    let asked = Asked::read(&cx, &caller, request)?;
    let first = made.ids().next().unwrap_or_default();
    let (first, _) = cloud.servers.visible(&caller, first).await.map_err(fault::accept)?;
    let there = u32::try_from(made.made.len()).unwrap_or(u32::MAX);
    let (call, mut span) = cloud.open(&cx, "POST /servers", None);
    span.note(cloud.servers.finish(&call, &caller, &asked.new, (&first, there)).await).map_err(|error| {
        let text = format!(
            "This request was interrupted, and not all of its {} servers can be made now: {error} Ask again, with the same key, or \
             delete those that are there.",
            asked.new.min_count
        );
        Fault::conflict(text).header(RETRY_AFTER, HeaderValue::from_static("5"))
    })?;
    if asked.reservation {
        return Ok((StatusCode::ACCEPTED, Json(json!({ "reservation_id": first.reservation }))).into_response());
    }
    Ok(answer(&cx, &asked, &first))
}

fn answer(cx: &RequestCx, asked: &Asked, server: &Server) -> Response {
    let path = format!("servers/{}", server.id);
    let groups = if server.security_groups.is_empty() {
        json!([{ "name": "default" }])
    } else {
        server.security_groups.iter().map(|(_, name)| json!({ "name": name })).collect()
    };
    let mut body = json!({ "server": {
        "id": server.id.to_string(),
        "links": common::links(&cx.platform.public_url, &path),
        "OS-DCF:diskConfig": if server.auto_disk_config { "AUTO" } else { "MANUAL" },
        "security_groups": groups,
    } });
    // One that was drawn for a request whose answer was lost is known to the guest alone: none is better than a wrong one.
    if !asked.new.admin_password.is_empty() {
        body["server"]["adminPass"] = json!(asked.new.admin_password);
    }
    let mut response = (StatusCode::ACCEPTED, Json(body)).into_response();
    if let Ok(place) = HeaderValue::from_str(&format!("{}/compute/v2.1/{path}", cx.platform.public_url)) {
        response.headers_mut().insert(LOCATION, place);
    }
    response
}

/// A password with a letter of each kind and a digit: Windows refuses others.
pub(super) fn password(cloud: &Compute) -> String {
    let kinds = [&b"abcdefghijkmnpqrstuvwxyz"[..], b"ABCDEFGHJKLMNPQRSTUVWXYZ", b"23456789"];
    let letter = |kind: &[u8]| char::from(kind[cloud.world.random_below(kind.len() as u64) as usize]);
    let any = kinds.concat();
    kinds.into_iter().chain(std::iter::repeat(&any[..])).take(PASSWORD_CHARS).map(letter).collect()
}

async fn some_network(cloud: &Compute, caller: &Caller) -> Result<(), Fault> {
    let who = Who { project: caller.project()?.clone(), admin: caller.is_admin() };
    let found = cloud.view.read(|reader| networks::default_network(reader, &who)).await?.map_err(fault::network)?;
    found.map(drop).ok_or_else(|| {
        Fault::bad_request("Unable to automatically allocate a network for project: there is none that it may use.")
    })
}
