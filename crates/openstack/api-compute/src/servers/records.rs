//! One server: show, update, delete.

use api::body::{Name, Nullable, OrNull, Text};
use api::{Body, Caller, Fault, Json, Microversion, One, Path};
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, StatusCode};
use serde::{Serialize, Serializer};
use servers::{AcceptError, Access, Server};
use store::Reader;

use super::render::{Depth, Renderer, ServerDetails, ServerJson};
use crate::body_types::{AccessV4, AccessV6, Choice, OneOf};
use crate::common::{self, Call};
use crate::{Compute, fault};

/// `{"server": …}`
struct ServerBody<'a>(ServerJson<'a>);

impl Serialize for ServerBody<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::SerializeMap;
        let mut map = serializer.serialize_map(Some(1))?;
        map.serialize_entry("server", &self.0)?;
        map.end()
    }
}

/// Reads one server that the caller may see, with its related resources.
pub(super) async fn gather(
    cloud: &Compute,
    caller: &Caller,
    renderer: &mut Renderer<'_>,
    id: &str,
) -> Result<ServerDetails, Fault> {
    let read = |reader: &Reader<'_>| {
        let (server, _) = servers::visible(reader, caller, id).map_err(fault::accept)?;
        let mut updated = renderer.clone();
        Ok::<_, Fault>((updated.gather(reader, server)?, updated))
    };
    let (shown, updated) = cloud.view.read(read).await??;
    *renderer = updated;
    Ok(shown)
}

/// Runs `read` on a server that the caller may see.
pub(super) async fn with_server<T>(
    cloud: &Compute,
    caller: &Caller,
    id: &str,
    read: impl Fn(&Reader<'_>, Server) -> Result<T, Fault>,
) -> Result<T, Fault> {
    cloud
        .view
        .read(|reader| {
            let (server, _) = servers::visible(reader, caller, id).map_err(fault::accept)?;
            read(reader, server)
        })
        .await?
}

/// `GET /servers/{id}`
pub(crate) async fn show(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<Response, Fault> {
    let mut renderer = Renderer::new(&cx, &caller, Depth::Full).with_liveness(&cloud.directory);
    let shown = gather(&cloud, &caller, &mut renderer, &id).await?;
    Ok(Json(ServerBody(ServerJson(&renderer, &shown))).into_response())
}

/// How the disk's partition is treated when a server starts.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DiskConfig {
    /// It is grown to the disk.
    Auto,
    /// It stays as the image has it.
    Manual,
}

impl DiskConfig {
    pub(super) fn is_auto(self) -> bool {
        match self {
            DiskConfig::Auto => true,
            DiskConfig::Manual => false,
        }
    }
}

impl Choice for DiskConfig {
    const WORDS: &'static str = "^(AUTO|MANUAL)$";
    fn of(word: &str) -> Option<DiskConfig> {
        match word {
            "AUTO" => Some(DiskConfig::Auto),
            "MANUAL" => Some(DiskConfig::Manual),
            _ => None,
        }
    }
}

api::body! {
    /// Changes to a server's user-editable attributes.
    pub(crate) struct ServerUpdate in "server" {
        "name" => name: Option<Name>,
        /// null: none.
        "description" => description: Nullable<Text<0, 255>> = since(2, 19),
        "hostname" => host_name: Option<Text<1, 255>> = since(2, 90),
        /// Empty: none.
        "accessIPv4" => access_v4: OrNull<AccessV4>,
        /// Empty: none.
        "accessIPv6" => access_v6: OrNull<AccessV6>,
        "OS-DCF:diskConfig" => disk_config: Option<OneOf<DiskConfig>>,
    }
}

impl ServerUpdate {
    fn apply(&self, server: &mut Server) {
        if let Some(name) = &self.name {
            server.name.clone_from(name);
        }
        if let Some(description) = &self.description {
            server.description.clone_from(description);
        }
        if let Some(name) = &self.host_name {
            server.host_name.clone_from(name);
        }
        server.access = Access {
            v4: self.access_v4.map_or(server.access.v4, |access| access.0),
            v6: self.access_v6.map_or(server.access.v6, |access| access.0),
        };
        server.auto_disk_config = self.disk_config.map_or(server.auto_disk_config, DiskConfig::is_auto);
    }
}

/// Validates a host name: one DNS label or, since 2.94, several separated by dots.
pub(super) fn checked_host_name(name: Option<String>, version: Microversion) -> Result<Option<String>, Fault> {
    let Some(name) = name else { return Ok(None) };
    let label = |label: &str| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let is_valid = if version.at_least(2, 94) { name.split('.').all(label) } else { name.len() > 1 && label(&name) };
    if is_valid { Ok(Some(name)) } else { Err(fault::invalid("hostname", name, "It is not a valid host name")) }
}

/// `PUT /servers/{id}`
pub(crate) async fn update(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
    Body(mut request): Body<One<ServerUpdate>>,
) -> Result<Response, Fault> {
    request.host_name = checked_host_name(request.host_name.take(), cx.microversion)?;
    let (call, mut span) = cloud.open(&cx, "PUT /servers/{id}", Some(&id));
    let apply = |server: &mut Server| {
        request.apply(server);
        Ok::<_, AcceptError>(())
    };
    span.note(cloud.servers.update(&call, &caller, &id, apply).await).map_err(fault::accept)?;
    let depth = if cx.microversion.at_least(2, 75) { Depth::Full } else { Depth::Update };
    let mut renderer = Renderer::new(&cx, &caller, depth).with_liveness(&cloud.directory);
    let shown = gather(&cloud, &caller, &mut renderer, &id).await?;
    Ok(Json(ServerBody(ServerJson(&renderer, &shown))).into_response())
}

/// The sender of a deletion. The provider names Terraform under OpenTofu too.
pub(super) fn identify_source(headers: &HeaderMap) -> servers::DeletionSource {
    let agent = headers.get("user-agent").and_then(|value| value.to_str().ok()).unwrap_or_default();
    if agent.contains("Terraform") { servers::DeletionSource::Terraform } else { servers::DeletionSource::Client }
}

/// `DELETE /servers/{id}`
pub(crate) async fn delete(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<StatusCode, Fault> {
    common::member(&caller)?;
    let (call, mut span) = cloud.open(&cx, "DELETE /servers/{id}", Some(&id));
    span.note(cloud.servers.delete_as(&call, &caller, &id, identify_source(&headers)).await).map_err(fault::accept)?;
    Ok(StatusCode::NO_CONTENT)
}
