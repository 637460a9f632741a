//! `POST /servers/{id}/action`: one verb a body.
//!
//! What the cell cannot do yet answers 501 (after the server was found and may be seen), what Nova does not know either
//! answers 400.

mod address;
mod changes;
mod console;
mod groups;
mod moves;
mod snapshot;

use std::sync::Arc;

use api::body::{Any, Kind, OrNull, Text};
use api::schema::Schema;
use api::{Caller, Fault, Json, Keyed, Path, RequestCx};
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::header::LOCATION;
use http::{HeaderValue, StatusCode};
use images::ImageId;
use serde_json::{Value, json};
use servers::accept::{ServerAction, ServerChange};
use servers::{AcceptError, Server, VmState};

use super::consoles;
use super::records::with;
use crate::common::{self, Cloud};
use crate::kinds::{Anything, Choice, OneOf};
use crate::{Compute, fault};
use address::{Lead, OnNetwork, Part};
use changes::{NewPassword, Rebuilt};
use console::Console;
use groups::Group;
use moves::{Evacuated, Live, Resized};
use snapshot::{Backup, Snapshot};

api::body! {
    /// What is to be done to a server: exactly one member, whose name is the action.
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
        "rebuild" => rebuild: Option<Rebuilt>,
        "resize" => resize: Option<Resized>,
        "confirmResize" => confirm_resize: Option<Anything>,
        "revertResize" => revert_resize: Option<Anything>,
        /// For administrators. Null, or since 2.56 an object with a `host`.
        "migrate" => migrate: Option<Any>,
        /// For administrators.
        "os-migrateLive" => migrate_live: Option<Live>,
        /// For administrators. It waits until the host is fenced.
        "evacuate" => evacuate: Option<Evacuated>,
        "suspend" => suspend: Option<Anything>,
        "resume" => resume: Option<Anything>,
        /// Null, or an object with `rescue_image_ref` and `adminPass`.
        "rescue" => rescue: Option<Any>,
        "unrescue" => unrescue: Option<Anything>,
        /// The server leaves its host at once.
        "shelve" => shelve: Option<Anything>,
        /// Always a conflict: `shelve` does that already.
        "shelveOffload" => shelve_offload: Option<Anything>,
        /// Null, or an object with `availability_zone` (since 2.77) and `host` (since 2.91).
        "unshelve" => unshelve: Option<Any>,
        "createBackup" => create_backup: Option<Backup>,
        /// It needs QEMU's guest agent in the server.
        "changePassword" => change_password: Option<NewPassword>,
        /// Not possible yet.
        "restore" => _restore: Anything,
        /// Not possible yet.
        "trigger_crash_dump" => _crash_dump: Anything,
        /// For administrators. Does nothing: the metadata service is always current.
        "injectNetworkInfo" => inject_network_info: Option<Anything>,
        /// Not possible yet.
        "resetNetwork" => _reset_network: Anything,
        "os-getVNCConsole" => vnc_console: Option<OfKind> = until(2, 6),
        /// Not possible yet.
        "os-getSPICEConsole" => _spice_console: Anything = until(2, 6),
        /// Not possible yet.
        "os-getRDPConsole" => _rdp_console: Anything = until(2, 6),
        "os-getSerialConsole" => serial_console: Option<OfKind> = until(2, 6),
        "addFixedIp" => add_fixed_ip: Option<OnNetwork> = until(2, 44),
        "removeFixedIp" => remove_fixed_ip: Option<Part> = until(2, 44),
        "addFloatingIp" => add_address: Option<Lead> = until(2, 44),
        "removeFloatingIp" => remove_address: Option<Part> = until(2, 44),
    }
}

/// What the body of an action must be. It is checked after the server was found.
pub(super) const BODY: &Schema = &<Action as Kind>::SCHEMA;

api::body! {
    /// How a server is restarted.
    struct Reboot {
        "type" => way: OneOf<Way>,
    }
}

/// A way to restart a server.
#[derive(Clone, Copy, Debug)]
enum Way {
    /// Its system is asked first.
    Soft,
    /// Without asking.
    Hard,
}

impl Choice for Way {
    const WORDS: &'static str = "^([Ss][Oo][Ff][Tt]|[Hh][Aa][Rr][Dd])$";
    fn of(word: &str) -> Option<Way> {
        match word.to_ascii_uppercase().as_str() {
            "SOFT" => Some(Way::Soft),
            "HARD" => Some(Way::Hard),
            _ => None,
        }
    }
}

api::body! {
    /// Which console is wanted.
    struct OfKind {
        "type" => kind: OneOf<consoles::Kind>,
    }
}

api::body! {
    /// Why a server is locked.
    struct Lock {
        "locked_reason" => reason: Option<Text<1, 255>>,
    }
}

api::body! {
    /// What a server is said to be.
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

/// Refuses callers who may not ask for this. They learn it before the body is checked.
fn permit(caller: &Caller, verb: &str) -> Result<(), Fault> {
    match verb {
        "os-resetState" => common::admin(caller, "os_compute_api:os-admin-actions:reset_state"),
        "createImage" | "os-getConsoleOutput" | "addSecurityGroup" | "removeSecurityGroup" => common::member(caller),
        "addFloatingIp" | "removeFloatingIp" | "addFixedIp" | "removeFixedIp" => common::member(caller),
        "rebuild" | "resize" | "confirmResize" | "revertResize" | "suspend" | "resume" | "rescue" | "unrescue"
        | "shelve" | "shelveOffload" | "unshelve" | "createBackup" | "changePassword" => common::member(caller),
        "migrate" => common::admin(caller, "os_compute_api:os-migrate-server:migrate"),
        "os-migrateLive" => common::admin(caller, "os_compute_api:os-migrate-server:migrate_live"),
        "evacuate" => common::admin(caller, "os_compute_api:os-evacuate"),
        "injectNetworkInfo" => common::admin(caller, "os_compute_api:os-admin-actions:inject_network_info"),
        _ => Ok(()),
    }
}

/// `POST /servers/{id}/action`
pub(crate) async fn act(
    State(cloud): Cloud,
    cx: RequestCx,
    caller: Caller,
    Keyed(key): Keyed,
    Path(id): Path<String>,
    Json(body): Json<Value>,
) -> Result<Response, Fault> {
    let verb = verb_of(&body)?.to_owned();
    // A caller who may not see the server learns nothing else about the request.
    with(&cloud, &caller, &id, |_, _| Ok(())).await?;
    permit(&caller, &verb)?;
    let at = At { cloud: &cloud, cx: &cx, caller: &caller, id: &id };
    match api::body::read::<Action>(body, &cx)? {
        Action { start: Some(()), .. } => at.ask("start", ServerAction::Start).await,
        Action { stop: Some(()), .. } => at.ask("stop", ServerAction::Stop).await,
        Action { pause: Some(()), .. } => at.ask("pause", ServerAction::Pause).await,
        Action { unpause: Some(()), .. } => at.ask("unpause", ServerAction::Unpause).await,
        Action { reboot: Some(Reboot { way: Way::Soft }), .. } => {
            at.ask("reboot", ServerAction::Reboot { hard: false }).await
        }
        Action { reboot: Some(Reboot { way: Way::Hard }), .. } => {
            at.ask("reboot --hard", ServerAction::Reboot { hard: true }).await
        }
        Action { force_delete: Some(()), .. } => at.force_delete().await,
        Action { create_image: Some(asked), .. } => at.create_image(asked, key.map(ImageId::from_uuid)).await,
        Action { console: Some(asked), .. } => at.console(asked).await,
        Action { vnc_console: Some(of), .. } | Action { serial_console: Some(of), .. } => {
            at.open_console(of.kind).await
        }
        Action { lock: Some(value), .. } => at.lock(value).await,
        Action { unlock: Some(()), .. } => at.unlock().await,
        Action { reset_state: Some(NewState { state }), .. } => at.reset_state(state).await,
        Action { add_group: Some(group), .. } => at.change_groups(group, true).await,
        Action { remove_group: Some(group), .. } => at.change_groups(group, false).await,
        Action { add_address: Some(lead), .. } => at.add_address(lead).await,
        Action { remove_address: Some(part), .. } => at.remove_address(part).await,
        Action { add_fixed_ip: Some(on), .. } => at.add_fixed_ip(on).await,
        Action { remove_fixed_ip: Some(part), .. } => at.remove_fixed_ip(part).await,
        Action { rebuild: Some(asked), .. } => at.rebuild(asked).await,
        Action { rescue: Some(asked), .. } => at.rescue(asked).await,
        Action { unrescue: Some(()), .. } => at.change(ServerChange::Unrescue).await,
        Action { suspend: Some(()), .. } => at.change(ServerChange::Suspend).await,
        Action { resume: Some(()), .. } => at.change(ServerChange::Resume).await,
        Action { shelve: Some(()), .. } => at.change(ServerChange::Shelve).await,
        Action { shelve_offload: Some(()), .. } => Err(Fault::conflict(format!(
            "Cannot 'shelveOffload' instance {id}: a server leaves its host when it is shelved."
        ))),
        Action { change_password: Some(asked), .. } => at.change_password(asked).await,
        Action { create_backup: Some(asked), .. } => at.create_backup(asked, key.map(ImageId::from_uuid)).await,
        Action { inject_network_info: Some(()), .. } => {
            at.update("injectNetworkInfo", |server| at.unlocked(server)).await
        }
        Action { resize: Some(asked), .. } => at.resize(asked).await,
        Action { confirm_resize: Some(()), .. } => at.confirm_resize().await,
        Action { revert_resize: Some(()), .. } => at.revert_resize().await,
        Action { migrate: Some(asked), .. } => at.migrate(asked).await,
        Action { migrate_live: Some(asked), .. } => at.migrate_live(asked).await,
        Action { evacuate: Some(asked), .. } => at.evacuate(asked).await,
        Action { unshelve: Some(asked), .. } => at.unshelve(asked).await,
        _ => Err(fault::not_yet(&format!("{verb} a server"))),
    }
}

/// `POST /servers/{id}/action` that has happened. What a verb does may have ended since, the server with it.
pub(crate) async fn again(
    State(cloud): Cloud,
    cx: RequestCx,
    caller: Caller,
    Keyed(key): Keyed,
    Path(id): Path<String>,
    Json(body): Json<Value>,
) -> Result<Response, Fault> {
    let at = At { cloud: &cloud, cx: &cx, caller: &caller, id: &id };
    // A password that was drawn for a request whose answer was lost is known to the guest alone.
    let password = |verb: &str| body[verb]["adminPass"].as_str();
    match (verb_of(&body), key) {
        (Ok("rebuild"), _) => at.rebuilt(None, password("rebuild")).await,
        (Ok("confirmResize"), _) => Ok(StatusCode::NO_CONTENT.into_response()),
        (Ok("rescue"), _) => Ok(with_password(password("rescue"))),
        (Ok("evacuate"), _) => Ok(at.evacuated(password("evacuate"))),
        (Ok("createBackup"), Some(key)) => Ok(imaged(&cx, ImageId::from_uuid(key))),
        (Ok("createImage"), Some(key)) => Ok(imaged(&cx, ImageId::from_uuid(key))),
        (Ok(_) | Err(_), _) => Ok(StatusCode::ACCEPTED.into_response()),
    }
}

/// The answer to an action that gives a guest a password.
fn with_password(password: Option<&str>) -> Response {
    Json(password.map_or_else(|| json!({}), |password| json!({ "adminPass": password }))).into_response()
}

/// The answer to `createImage`.
fn imaged(cx: &RequestCx, image: ImageId) -> Response {
    let id = image.to_string();
    if cx.microversion.at_least(2, 45) {
        return (StatusCode::ACCEPTED, Json(json!({ "image_id": id }))).into_response();
    }
    let mut response = StatusCode::ACCEPTED.into_response();
    let place = format!("{}/image/v2/images/{id}", cx.platform.public_url);
    if let Ok(place) = HeaderValue::from_str(&place) {
        response.headers_mut().insert(LOCATION, place);
    }
    response
}

/// One server, and who asks.
struct At<'a> {
    cloud: &'a Arc<Compute>,
    cx: &'a RequestCx,
    caller: &'a Caller,
    id: &'a str,
}

impl At<'_> {
    async fn ask(&self, name: &'static str, ask: ServerAction) -> Result<Response, Fault> {
        common::member(self.caller)?;
        let (call, mut span) = self.cloud.open(self.cx, name, Some(self.id));
        span.note(self.cloud.servers.ask(&call, self.caller, self.id, &ask).await).map_err(fault::accept)?;
        Ok(StatusCode::ACCEPTED.into_response())
    }

    async fn open_console(&self, kind: consoles::Kind) -> Result<Response, Fault> {
        let url = consoles::address(self.cloud, self.cx, self.caller, self.id, kind).await?;
        Ok(Json(json!({ "console": { "type": kind.word(), "url": url } })).into_response())
    }

    async fn force_delete(&self) -> Result<Response, Fault> {
        common::member(self.caller)?;
        let (call, mut span) = self.cloud.open(self.cx, "forceDelete", Some(self.id));
        span.note(self.cloud.servers.delete(&call, self.caller, self.id).await).map_err(fault::accept)?;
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

    fn unlocked(&self, server: &Server) -> Result<(), AcceptError> {
        if server.locked.is_some() && !self.caller.is_admin() { Err(AcceptError::Locked(server.id)) } else { Ok(()) }
    }

    async fn lock(&self, value: Value) -> Result<Response, Fault> {
        // Before 2.73 the value was never looked at.
        let value = if self.cx.microversion.at_least(2, 73) { value } else { Value::Null };
        let lock = api::body::read::<OrNull<Lock>>(value, self.cx)?;
        let reason = lock.and_then(|lock| lock.reason).unwrap_or_default();
        let lock = |server: &mut Server| {
            // An administrator's lock stays one, also if the owner locks the server again.
            let is_kept = server.locked.is_some() && server.locked_by_admin;
            server.locked_by_admin = is_kept || !self.caller.is_in(&server.project);
            server.locked = Some(reason.clone());
            Ok(())
        };
        self.update("lock", lock).await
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
        self.update("unlock", unlock).await
    }

    /// Says that the server is well, or is not. What is being done to it goes on.
    async fn reset_state(&self, state: VmState) -> Result<Response, Fault> {
        let reset = |server: &mut Server| {
            if state == VmState::Active && server.node.is_none() {
                return Err(AcceptError::Conflict(format!(
                    "Instance {} is on no host: it cannot be active",
                    server.id
                )));
            }
            if !server.state.is_plain() {
                // Its disk, its memory or its old size would be kept for ever.
                let status = server.status();
                return Err(AcceptError::Conflict(format!("Instance {} is {status}: end that first", server.id)));
            }
            server.state = state;
            if state == VmState::Active {
                server.fault = None;
            }
            Ok(())
        };
        self.update("os-resetState", reset).await
    }
}
