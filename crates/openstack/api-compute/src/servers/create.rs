//! `POST /servers`: creates servers, or completes a partial earlier attempt.

use api::{Body, Caller, Fault, Json, ReplayInfo, RequestCx};
use axum::response::{IntoResponse, Response};
use http::header::{LOCATION, RETRY_AFTER};
use http::{HeaderValue, StatusCode};
use networks::Requester;
use serde::Serialize;
use serde_json::json;
use servers::Server;
use servers::backup_manifest::BackupManifest;

use super::request::{ParsedRequest, Request};
use crate::common::{self, Call};
use crate::{Compute, fault};

const PASSWORD_CHARS: usize = 12;

/// `POST /servers`
pub(crate) async fn create(Call { cloud, cx, caller }: Call, Body(request): Body<Request>) -> Result<Response, Fault> {
    common::member(&caller)?;
    let mut parsed = ParsedRequest::read(&cx, &caller, request)?;
    if parsed.new.admin_password.is_empty() {
        parsed.new.admin_password = password(&cloud);
    }
    let (call, mut span) = cloud.open(&cx, "POST /servers", None);
    if parsed.auto {
        span.note(
            require_default_network(&cloud, &caller, &parsed.new.image)
                .await
                .map_err(|fault| fault.message.clone())
                .map(drop),
        )
        .map_err(Fault::bad_request)?;
    }
    let created = span.note(cloud.servers.create(&call, &caller, &parsed.new).await).map_err(fault::create)?;
    for server in &created {
        // Lets the trace be found by the id of any of the servers.
        drop(call.about(&server.id).span("server accepted"));
    }
    let Some(first) = created.first() else { return Err(Fault::internal("the create request produced no servers")) };
    if parsed.reservation {
        return Ok((StatusCode::ACCEPTED, Json(json!({ "reservation_id": first.reservation }))).into_response());
    }
    Ok(created_response(&cx, &parsed, first))
}

/// Replays `POST /servers` and completes a partial creation.
pub(crate) async fn replay(
    Call { cloud, cx, caller }: Call,
    replay: ReplayInfo,
    Body(request): Body<Request>,
) -> Result<Response, Fault> {
    let parsed = ParsedRequest::read(&cx, &caller, request)?;
    let first = replay.ids().next().unwrap_or_default();
    let (first, _) = cloud.servers.visible(&caller, first).await.map_err(fault::accept)?;
    let existing = u32::try_from(replay.created.len()).unwrap_or(u32::MAX);
    let (call, mut span) = cloud.open(&cx, "POST /servers", None);
    span.note(cloud.servers.finish(&call, &caller, &parsed.new, (&first, existing)).await).map_err(|error| {
        let text = format!(
            "This request was interrupted, and not all of its {} servers can be created now: {error} Retry \
             with the same key, or delete the servers already created.",
            parsed.new.min_count
        );
        Fault::conflict(text).header(RETRY_AFTER, HeaderValue::from_static("5"))
    })?;
    if parsed.reservation {
        return Ok((StatusCode::ACCEPTED, Json(json!({ "reservation_id": first.reservation }))).into_response());
    }
    Ok(created_response(&cx, &parsed, &first))
}

#[derive(Serialize)]
struct CreatedBody<'a> {
    server: CreatedServer<'a>,
}

#[derive(Serialize)]
struct CreatedServer<'a> {
    #[serde(rename = "OS-DCF:diskConfig")]
    disk_config: &'a str,
    /// A password generated for a request whose response was lost is known only to the guest, and is omitted.
    #[serde(rename = "adminPass", skip_serializing_if = "str::is_empty")]
    admin_password: &'a str,
    id: &'a str,
    links: [Link<'a>; 2],
    security_groups: Vec<GroupName<'a>>,
}

#[derive(Serialize)]
struct Link<'a> {
    href: &'a str,
    rel: &'a str,
}

#[derive(Serialize)]
struct GroupName<'a> {
    name: &'a str,
}

fn created_response(cx: &RequestCx, parsed: &ParsedRequest, server: &Server) -> Response {
    let id = server.id.to_string();
    let url = |path: &str| [&cx.platform.public_url[..], path, id.as_str()].concat();
    let (location, bookmark) = (url("/compute/v2.1/servers/"), url("/compute/servers/"));
    let names = server.security_groups.iter().map(|(_, name)| name.as_str());
    let names = names.chain(server.security_groups.is_empty().then_some("default"));
    let server = CreatedServer {
        disk_config: if server.auto_disk_config { "AUTO" } else { "MANUAL" },
        admin_password: &parsed.new.admin_password,
        id: &id,
        links: [Link { href: &location, rel: "self" }, Link { href: &bookmark, rel: "bookmark" }],
        security_groups: names.map(|name| GroupName { name }).collect(),
    };
    let mut response = (StatusCode::ACCEPTED, Json(CreatedBody { server })).into_response();
    if let Ok(location) = HeaderValue::try_from(location) {
        response.headers_mut().insert(LOCATION, location);
    }
    response
}

/// A password with an upper-case letter, a lower-case letter and a digit, as Windows requires.
pub(super) fn password(cloud: &Compute) -> String {
    let kinds = [&b"abcdefghijkmnpqrstuvwxyz"[..], b"ABCDEFGHJKLMNPQRSTUVWXYZ", b"23456789"];
    // One long request: short ones are served from a reserve in memory, which is not meant for secrets.
    let random = cloud.world.random::<{ 8 * PASSWORD_CHARS }>();
    let numbers = random.as_chunks::<8>().0.iter().map(|bytes| u64::from_le_bytes(*bytes));
    let letter = |(kind, number): (&[u8], u64)| char::from(kind[(number % kind.len() as u64) as usize]);
    let any = kinds.concat();
    kinds.into_iter().chain(std::iter::repeat(&any[..])).zip(numbers).map(letter).collect()
}

async fn require_default_network(cloud: &Compute, caller: &Caller, image: &str) -> Result<(), Fault> {
    let requester = Requester { project: caller.project()?.clone(), admin: caller.is_admin() };
    let found = cloud.view.read(|reader| match BackupManifest::of(reader, image) {
        // A server backup has networks of its own.
        Ok(Some(manifest)) if requester.admin || manifest.project == requester.project => Ok(true),
        Ok(_) | Err(_) => networks::default_network(reader, &requester).map(|network| network.is_some()),
    });
    found.await?.map_err(fault::network)?.then_some(()).ok_or_else(|| {
        Fault::bad_request("Unable to automatically allocate a network for project: there is none that it may use.")
    })
}
