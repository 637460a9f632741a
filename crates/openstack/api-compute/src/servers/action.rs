//! `POST /servers/{id}/action`: one action per body.
//!
//! An unsupported action returns 501 (after the server was found and is visible); one that Nova does not know either
//! returns 400.

mod address;
mod changes;
mod console;
mod groups;
mod migration;
mod snapshot;

use std::sync::Arc;

use api::body::{Any, BodyType, OrNull, Text};
use api::schema::Schema;
use api::{Caller, Fault, IdempotentId, Json, Path, RequestCx};
use axum::response::{IntoResponse, Response};
use http::header::LOCATION;
use http::{HeaderMap, HeaderValue, StatusCode};
use images::ImageId;
use serde_json::{Value, json};
use servers::{AcceptError, Server, ServerAction, ServerChange, VmState};

use super::consoles;
use super::records::with_server;
use crate::body_types::{Anything, Choice, OneOf};
use crate::common::{self, Call};
use crate::{Compute, fault};
use address::{AddFixedIp, AddFloatingIp, RemoveAddress};
use changes::{NewPassword, RebuildBody};
use console::Console;
use groups::Group;
use migration::{EvacuateRequest, LiveMigrateRequest, ResizeRequest};
use snapshot::{Backup, Snapshot};

api::body! {
    /// An action on a server: exactly one member, whose name is the action.
    struct Action {
        "os-start" => start: Option<Anything>,
        "os-stop" => stop: Option<Anything>,
        "pause" => pause: Option<Anything>,
        "unpause" => unpause: Option<Anything>,
        "reboot" => reboot: Option<Reboot>,
        "forceDelete" => force_delete: Option<Anything>,
        "createImage" => create_image: Option<Snapshot>,
        "os-getConsoleOutput" => console: Option<Console>,
        /// Null, or since 2.73 an object with a `locked_reason`.
        "lock" => lock: Option<Any>,
        "unlock" => unlock: Option<Anything>,
        /// For administrators.
        "os-resetState" => reset_state: Option<NewState>,
        "addSecurityGroup" => add_group: Option<Group>,
        "removeSecurityGroup" => remove_group: Option<Group>,
        "rebuild" => rebuild: Option<RebuildBody>,
        "resize" => resize: Option<ResizeRequest>,
        "confirmResize" => confirm_resize: Option<Anything>,
        "revertResize" => revert_resize: Option<Anything>,
        /// For administrators. Null, or since 2.56 an object with a `host`.
        "migrate" => migrate: Option<Any>,
        /// For administrators.
        "os-migrateLive" => migrate_live: Option<LiveMigrateRequest>,
        /// For administrators. It waits until the host is fenced.
        "evacuate" => evacuate: Option<EvacuateRequest>,
        "suspend" => suspend: Option<Anything>,
        "resume" => resume: Option<Anything>,
        /// Null, or an object with `rescue_image_ref` and `adminPass`.
        "rescue" => rescue: Option<Any>,
        "unrescue" => unrescue: Option<Anything>,
        /// The server is offloaded from its host immediately.
        "shelve" => shelve: Option<Anything>,
        /// Always a conflict: `shelve` does that already.
        "shelveOffload" => shelve_offload: Option<Anything>,
        /// Null, or an object with `availability_zone` (since 2.77) and `host` (since 2.91).
        "unshelve" => unshelve: Option<Any>,
        "createBackup" => create_backup: Option<Backup>,
        /// Mainstay's own: a snapshot of all disks, to which a rebuild with `mainstay:restore` reverts the server.
        "createSnapshot" => create_snapshot: Option<Snapshot>,
        /// Mainstay's own: ejects the ISO image from which the server was created.
        "ejectImage" => eject_image: Option<Anything>,
        /// It needs QEMU's guest agent in the server.
        "changePassword" => change_password: Option<NewPassword>,
        /// Undoes the deletion of a server in the recycle bin.
        "restore" => restore: Option<Anything>,
        /// Not supported yet.
        "trigger_crash_dump" => _crash_dump: Anything,
        /// For administrators. Does nothing: the metadata service is always current.
        "injectNetworkInfo" => inject_network_info: Option<Anything>,
        /// Not supported yet.
        "resetNetwork" => _reset_network: Anything,
        "os-getVNCConsole" => vnc_console: Option<ConsoleRequest> = until(2, 6),
        /// Not supported yet.
        "os-getSPICEConsole" => _spice_console: Anything = until(2, 6),
        /// Not supported yet.
        "os-getRDPConsole" => _rdp_console: Anything = until(2, 6),
        "os-getSerialConsole" => serial_console: Option<ConsoleRequest> = until(2, 6),
        "addFixedIp" => add_fixed_ip: Option<AddFixedIp> = until(2, 44),
        "removeFixedIp" => remove_fixed_ip: Option<RemoveAddress> = until(2, 44),
        "addFloatingIp" => add_address: Option<AddFloatingIp> = until(2, 44),
        "removeFloatingIp" => remove_address: Option<RemoveAddress> = until(2, 44),
    }
}

/// The schema of an action's body. It is checked after the server was found.
pub(super) const BODY: &Schema = &<Action as BodyType>::SCHEMA;

api::body! {
    /// How a server is restarted.
    struct Reboot {
        "type" => way: OneOf<RebootType>,
    }
}

/// The type of a reboot.
#[derive(Clone, Copy, Debug)]
enum RebootType {
    /// Try a graceful shutdown first.
    Soft,
    /// Skip the graceful shutdown.
    Hard,
}

impl Choice for RebootType {
    const WORDS: &'static str = "^([Ss][Oo][Ff][Tt]|[Hh][Aa][Rr][Dd])$";
    fn of(word: &str) -> Option<RebootType> {
        match word.to_ascii_uppercase().as_str() {
            "SOFT" => Some(RebootType::Soft),
            "HARD" => Some(RebootType::Hard),
            _ => None,
        }
    }
}

api::body! {
    /// The requested type of console.
    struct ConsoleRequest {
        "type" => kind: OneOf<consoles::RemoteConsoleType>,
    }
}

api::body! {
    /// Why a server is locked.
    struct Lock {
        "locked_reason" => reason: Option<Text<1, 255>>,
    }
}

api::body! {
    /// The state to set.
    struct NewState {
        "state" => state: OneOf<VmState>,
    }
}

impl Choice for VmState {
    const WORDS: &'static str = "^(active|error)$";
    fn of(word: &str) -> Option<VmState> {
        match word {
            "active" => Some(VmState::Active),
            "error" => Some(VmState::Error),
            _ => None,
        }
    }
}

/// The name of a body's only member.
fn verb_of(body: &Value) -> Result<&str, Fault> {
    let members = body.as_object().filter(|members| members.len() == 1);
    let verb = members.and_then(|members| members.keys().next());
    let wrong = || Fault::bad_request("Malformed request body: exactly one action is expected");
    verb.map(String::as_str).ok_or_else(wrong)
}

/// Rejects callers that may not request this action, before the body is validated.
fn permit(caller: &Caller, verb: &str) -> Result<(), Fault> {
    match verb {
        "os-resetState" => common::admin(caller, "os_compute_api:os-admin-actions:reset_state"),
        "createImage" | "os-getConsoleOutput" | "addSecurityGroup" | "removeSecurityGroup" => common::member(caller),
        "addFloatingIp" | "removeFloatingIp" | "addFixedIp" | "removeFixedIp" | "restore" => common::member(caller),
        "rebuild" | "resize" | "confirmResize" | "revertResize" | "suspend" | "resume" | "rescue" | "unrescue"
        | "shelve" | "shelveOffload" | "unshelve" | "createBackup" | "createSnapshot" | "changePassword" => {
            common::member(caller)
        }
        "migrate" => common::require_role(caller, "manager", "os_compute_api:os-migrate-server:migrate"),
        "os-migrateLive" => common::require_role(caller, "manager", "os_compute_api:os-migrate-server:migrate_live"),
        "evacuate" => common::admin(caller, "os_compute_api:os-evacuate"),
        "injectNetworkInfo" => common::admin(caller, "os_compute_api:os-admin-actions:inject_network_info"),
        _ => Ok(()),
    }
}

/// The actions that fail without the server's host.
const NEED_HOST: [&str; 13] = [
    "os-start",
    "os-stop",
    "pause",
    "unpause",
    "reboot",
    "rebuild",
    "rescue",
    "unrescue",
    "suspend",
    "resume",
    "shelve",
    "resize",
    "ejectImage",
];

/// `POST /servers/{id}/action`
pub(crate) async fn run_action(
    Call { cloud, cx, caller }: Call,
    IdempotentId(key): IdempotentId,
    Path(id): Path<String>,
    headers: HeaderMap,
    Json(body): Json<Value>,
) -> Result<Response, Fault> {
    let verb = verb_of(&body)?.to_owned();
    if verb == "restore"
        && let Some(status) = Box::pin(super::restore::begin(&cloud, &caller, &id)).await?
    {
        return Ok(status.into_response());
    }
    // A caller that may not see the server learns nothing else about the request.
    let boots_from_volume = with_server(&cloud, &caller, &id, |_, server| Ok(server.boots_from_volume())).await?;
    permit(&caller, &verb)?;
    let at = ActionContext { cloud: &cloud, cx: &cx, caller: &caller, id: &id };
    let action = api::body::read::<Action>(body, &cx)?;
    // The image of a server that boots from a volume is made by the volume's host.
    let is_upload = ["createImage", "createBackup", "createSnapshot"].contains(&verb.as_str()) && !boots_from_volume;
    if is_upload || NEED_HOST.contains(&verb.as_str()) {
        super::failure::require_host(&cloud, &cx, &caller, &id, &verb).await?;
    }
    match action {
        Action { restore: Some(()), .. } => {
            Err(Fault::conflict(format!("Cannot 'restore' instance {id} while it is not deleted.")))
        }
        Action { start: Some(()), .. } => at.power_action("start", ServerAction::Start).await,
        Action { stop: Some(()), .. } => at.power_action("stop", ServerAction::Stop).await,
        Action { pause: Some(()), .. } => at.power_action("pause", ServerAction::Pause).await,
        Action { unpause: Some(()), .. } => at.power_action("unpause", ServerAction::Unpause).await,
        Action { reboot: Some(Reboot { way: RebootType::Soft }), .. } => {
            at.power_action("reboot", ServerAction::Reboot { hard: false }).await
        }
        Action { reboot: Some(Reboot { way: RebootType::Hard }), .. } => {
            at.power_action("reboot --hard", ServerAction::Reboot { hard: true }).await
        }
        Action { eject_image: Some(()), .. } => at.power_action("ejectImage", ServerAction::EjectImage).await,
        Action { force_delete: Some(()), .. } => at.force_delete(&headers).await,
        Action { create_image: Some(request), .. } => at.create_image(request, key.map(ImageId::from_uuid)).await,
        Action { console: Some(request), .. } => at.console(request).await,
        Action { vnc_console: Some(of), .. } | Action { serial_console: Some(of), .. } => {
            at.open_console(&headers, of.kind).await
        }
        Action { lock: Some(value), .. } => at.lock(value).await,
        Action { unlock: Some(()), .. } => at.unlock().await,
        Action { reset_state: Some(NewState { state }), .. } => at.reset_state(state).await,
        Action { add_group: Some(group), .. } => at.change_groups(group, true).await,
        Action { remove_group: Some(group), .. } => at.change_groups(group, false).await,
        Action { add_address: Some(floating_ip), .. } => at.add_address(floating_ip).await,
        Action { remove_address: Some(address), .. } => at.remove_address(address).await,
        Action { add_fixed_ip: Some(on), .. } => at.add_fixed_ip(on).await,
        Action { remove_fixed_ip: Some(address), .. } => at.remove_fixed_ip(address).await,
        Action { rebuild: Some(request), .. } => at.rebuild(request).await,
        Action { rescue: Some(request), .. } => at.rescue(request).await,
        Action { unrescue: Some(()), .. } => at.change(ServerChange::Unrescue).await,
        Action { suspend: Some(()), .. } => at.change(ServerChange::Suspend).await,
        Action { resume: Some(()), .. } => at.change(ServerChange::Resume).await,
        Action { shelve: Some(()), .. } => at.change(ServerChange::Shelve).await,
        Action { shelve_offload: Some(()), .. } => Err(Fault::conflict(format!(
            "Cannot 'shelveOffload' instance {id}: a server leaves its host when it is shelved."
        ))),
        Action { change_password: Some(request), .. } => at.change_password(request).await,
        Action { create_backup: Some(request), .. } => at.create_backup(request, key.map(ImageId::from_uuid)).await,
        Action { create_snapshot: Some(request), .. } => at.create_snapshot(request, key.map(ImageId::from_uuid)).await,
        Action { inject_network_info: Some(()), .. } => {
            at.update("injectNetworkInfo", |server| at.unlocked(server)).await
        }
        Action { resize: Some(request), .. } => at.resize(request).await,
        Action { confirm_resize: Some(()), .. } => at.confirm_resize().await,
        Action { revert_resize: Some(()), .. } => at.revert_resize().await,
        Action { migrate: Some(request), .. } => at.migrate(request).await,
        Action { migrate_live: Some(request), .. } => at.migrate_live(request).await,
        Action { evacuate: Some(request), .. } => at.evacuate(request).await,
        Action { unshelve: Some(request), .. } => at.unshelve(request).await,
        // Version 2.0 has dropped an unknown action instead of refusing it.
        _ if cx.legacy.is_v2_0 => Err(Fault::bad_request(format!("There is no such action: {verb:.64}"))),
        _ => Err(fault::not_yet(&format!("{verb} a server"))),
    }
}

/// Replays `POST /servers/{id}/action` for a repeated request. The action may have finished since, and the server may
/// be deleted.
pub(crate) async fn replay(
    Call { cloud, cx, caller }: Call,
    IdempotentId(key): IdempotentId,
    Path(id): Path<String>,
    Json(body): Json<Value>,
) -> Result<Response, Fault> {
    let at = ActionContext { cloud: &cloud, cx: &cx, caller: &caller, id: &id };
    // If the response with a generated password was lost, only the guest knows that password.
    let password = |verb: &str| body[verb]["adminPass"].as_str();
    match (verb_of(&body), key) {
        (Ok("rebuild"), _) => at.rebuild_response(None, password("rebuild")).await,
        (Ok("confirmResize"), _) => Ok(StatusCode::NO_CONTENT.into_response()),
        (Ok("rescue"), _) => Ok(with_password(password("rescue"))),
        (Ok("evacuate"), _) => Ok(at.evacuate_response(password("evacuate"))),
        (Ok("createBackup"), Some(key)) => Ok(image_response(&cx, ImageId::from_uuid(key))),
        (Ok("createImage" | "createSnapshot"), Some(key)) => Ok(image_response(&cx, ImageId::from_uuid(key))),
        (Ok(_) | Err(_), _) => Ok(StatusCode::ACCEPTED.into_response()),
    }
}

/// The response to an action that sets a guest's password.
fn with_password(password: Option<&str>) -> Response {
    Json(password.map_or_else(|| json!({}), |password| json!({ "adminPass": password }))).into_response()
}

/// The response to `createImage`.
fn image_response(cx: &RequestCx, image: ImageId) -> Response {
    let id = image.to_string();
    if cx.microversion.at_least(2, 45) {
        return (StatusCode::ACCEPTED, Json(json!({ "image_id": id }))).into_response();
    }
    let mut response = StatusCode::ACCEPTED.into_response();
    let location = format!("{}/image/v2/images/{id}", cx.platform.public_url);
    if let Ok(location) = HeaderValue::from_str(&location) {
        response.headers_mut().insert(LOCATION, location);
    }
    response
}

/// The server and the caller of an action.
struct ActionContext<'a> {
    cloud: &'a Arc<Compute>,
    cx: &'a RequestCx,
    caller: &'a Caller,
    id: &'a str,
}

impl ActionContext<'_> {
    async fn power_action(&self, name: &'static str, action: ServerAction) -> Result<Response, Fault> {
        common::member(self.caller)?;
        let (call, mut span) = self.cloud.open(self.cx, name, Some(self.id));
        span.note(self.cloud.servers.request_action(&call, self.caller, self.id, &action).await)
            .map_err(fault::accept)?;
        Ok(StatusCode::ACCEPTED.into_response())
    }

    async fn open_console(&self, headers: &HeaderMap, kind: consoles::RemoteConsoleType) -> Result<Response, Fault> {
        let url = consoles::address(self.cloud, self.cx, self.caller, headers, self.id, kind).await?;
        Ok(Json(json!({ "console": { "type": kind.word(), "url": url } })).into_response())
    }

    async fn force_delete(&self, headers: &HeaderMap) -> Result<Response, Fault> {
        common::member(self.caller)?;
        let (call, mut span) = self.cloud.open(self.cx, "forceDelete", Some(self.id));
        let source = super::records::identify_source(headers);
        span.note(self.cloud.servers.delete_as(&call, self.caller, self.id, source).await).map_err(fault::accept)?;
        Ok(StatusCode::ACCEPTED.into_response())
    }

    async fn update(
        &self,
        name: &'static str,
        change: impl Fn(&mut Server) -> Result<(), AcceptError>,
    ) -> Result<Response, Fault> {
        let (call, mut span) = self.cloud.open(self.cx, name, Some(self.id));
        span.note(self.cloud.servers.update(&call, self.caller, self.id, change).await).map_err(fault::accept)?;
        Ok(StatusCode::ACCEPTED.into_response())
    }

    async fn update_lock(
        &self,
        name: &'static str,
        change: impl Fn(&mut Server) -> Result<(), AcceptError>,
    ) -> Result<Response, Fault> {
        let (call, mut span) = self.cloud.open(self.cx, name, Some(self.id));
        let updated = self.cloud.servers.update_as_action(&call, self.caller, self.id, name, change).await;
        span.note(updated).map_err(fault::accept)?;
        Ok(StatusCode::ACCEPTED.into_response())
    }

    fn unlocked(&self, server: &Server) -> Result<(), AcceptError> {
        if server.locked.is_some() && !self.caller.is_admin() { Err(AcceptError::Locked(server.id)) } else { Ok(()) }
    }

    async fn lock(&self, value: Value) -> Result<Response, Fault> {
        // Before 2.73 the value was ignored.
        let value = if self.cx.microversion.at_least(2, 73) { value } else { Value::Null };
        let lock = api::body::read::<OrNull<Lock>>(value, self.cx)?;
        let reason = lock.and_then(|lock| lock.reason).unwrap_or_default();
        let lock = |server: &mut Server| {
            // An administrator's lock stays one, also if the owner locks the server again.
            let is_admin_lock = server.locked.is_some() && server.locked_by_admin;
            server.locked_by_admin = is_admin_lock || !self.caller.is_in(&server.project);
            server.locked = Some(reason.clone());
            Ok(())
        };
        self.update_lock("lock", lock).await
    }

    async fn unlock(&self) -> Result<Response, Fault> {
        let unlock = |server: &mut Server| {
            if server.locked.is_some() && server.locked_by_admin && !self.caller.is_admin() {
                return Err(AcceptError::Forbidden(
                    "Policy doesn't allow os_compute_api:os-lock-server:unlock:unlock_override to be performed.".into(),
                ));
            }
            (server.locked, server.locked_by_admin) = (None, false);
            Ok(())
        };
        self.update_lock("unlock", unlock).await
    }

    /// Sets the server's state to active or error. A running operation continues.
    async fn reset_state(&self, state: VmState) -> Result<Response, Fault> {
        let reset = |server: &mut Server| {
            if state == VmState::Active && server.node.is_none() {
                return Err(AcceptError::Conflict(format!(
                    "Instance {} is on no host: it cannot be active",
                    server.id
                )));
            }
            let refusal =
                || AcceptError::Conflict(format!("Instance {} is {}: end that first", server.id, server.status()));
            server.state = server.state.reset(state == VmState::Active).ok_or_else(refusal)?;
            Ok(())
        };
        self.update("os-resetState", reset).await
    }
}
