//! Instance actions and their results: the durable skeleton of a request's trace.

use auth::Caller;
use bytes::Bytes;
use coordinator::{Outcome, StepCx, StepError, StepTime};
use node_spec::Failure;
use proto::compute::state::v1 as stored;
use store::{
    About, AuditClass, Key, KeyRange, OwnerField, Reader, Record, RecordLimit, Redaction, Txn, WrittenBy, audit,
};
use telemetry::{Cx, TraceId};
use world::Wall;

use crate::server::{Server, ServerId};
use store::fields::{bytes, uuid};

/// Finds actions by request id.
pub const BY_REQUEST: &str = "action by request";
/// Maximum steps stored per action; of a longer operation, the last ones.
const STEPS_MAX: usize = 64;

/// A step of an action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActionStep {
    /// Its name.
    pub name: String,
    /// When it began.
    pub start: Wall,
    /// How long it took, in microseconds.
    pub took_us: u64,
    /// The error, if it failed.
    pub error: Option<Failure>,
    /// Whether it was being undone.
    pub undo: bool,
}

/// An action requested on a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Action {
    /// The server.
    pub server: ServerId,
    /// The request.
    pub request_id: String,
    /// The action, under Nova's name.
    pub action: String,
    /// The requesting user.
    pub user: String,
    /// The project.
    pub project: String,
    /// When it was accepted.
    pub start: Wall,
    /// When it ended.
    pub finish: Option<Wall>,
    /// The error, if it failed.
    pub message: Option<Failure>,
    /// The steps.
    pub steps: Vec<ActionStep>,
    /// The trace.
    pub trace: TraceId,
}

impl Action {
    /// The action that the request in `cx` starts on `server`, with no user set.
    pub fn begun(cx: &Cx, server: &Server, action: &str) -> Action {
        Action {
            server: server.id,
            request_id: cx.request().map(|request| request.to_string()).unwrap_or_default(),
            action: action.to_owned(),
            user: String::new(),
            project: server.project.to_string(),
            start: cx.world().wall(),
            finish: None,
            message: None,
            steps: Vec::new(),
            trace: cx.trace(),
        }
    }

    /// All actions of `server`.
    pub fn of(server: ServerId) -> KeyRange {
        KeyRange::prefix(format!("{}{server}/", Action::TABLE).as_bytes())
    }

    /// The key of the action of `request` on `server`.
    pub fn key_for(server: ServerId, request: &str) -> Key {
        Action::key_of_text(&format_args!("{server}/{request}"))
    }

    /// Records the end of the action.
    pub fn finished(&mut self, now: Wall, failure: Option<&Failure>, times: &[StepTime]) {
        self.finish = Some(now);
        self.message = failure.cloned();
        let step = |time: &StepTime| ActionStep {
            name: time.name.to_owned(),
            start: time.start,
            took_us: u64::try_from(time.took.as_micros()).unwrap_or(u64::MAX),
            error: time.error.clone(),
            undo: time.undo,
        };
        self.steps = times.iter().skip(times.len().saturating_sub(STEPS_MAX)).map(step).collect();
    }
}

/// The record of an action that the caller has requested.
pub(crate) fn requested_action(cx: &Cx, caller: &Caller, server: &Server, action: &str) -> Action {
    let project = caller.project.as_ref().map(|project| project.id.to_string()).unwrap_or_default();
    Action { user: caller.user_id.to_string(), project, ..Action::begun(cx, server, action) }
}

/// A context with a new request id.
pub(crate) fn derive_request(cx: &Cx) -> Cx {
    let request_id = format!("req-{}", world::ids::random_uuid(cx.world()));
    cx.new_trace(Some(request_id.as_str().into()))
}

/// Adds to `txn` an action of the cell itself, under a new request id. Returns the context for its operation.
pub fn note_own_action(cx: &Cx, server: &Server, action: &str, txn: &mut Txn) -> Cx {
    let own = derive_request(cx);
    let action = Action::begun(&own, server, action);
    txn.put(action.key(), action.encode());
    own
}

/// A transaction that marks this operation's action on the server `id` as finished, for the end of the operation.
pub async fn finish_action_on(
    cx: &StepCx,
    id: ServerId,
    outcome: &Outcome,
    times: &[StepTime],
) -> Result<Txn, StepError> {
    // A rollback after the point of no return is a success for the coordinator.
    if let Outcome::Failed(reason) = outcome {
        world::origin::announce_operation_failure(reason);
    }
    let mut txn = Txn::new();
    let key = Action::key_for(id, cx.cx.request().map_or("", |request| &request[..]));
    let found = cx.view.read_again(|reader| reader.entry(&key).map(Action::decode_entry).transpose()).await??;
    if let Some((mut action, revision)) = found {
        let failure = match outcome {
            Outcome::Succeeded => None,
            Outcome::Failed(reason) => Some(reason),
        };
        action.finished(cx.cx.world().wall(), failure, times);
        txn.replace(key, revision, action.encode());
    }
    Ok(txn)
}

/// The oldest actions of the server of the `new` action, beyond the `max` that are retained.
fn surplus(reader: &Reader<'_>, new: &Key, _value: &[u8], max: usize) -> Vec<Key> {
    let end = new.as_bytes().iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
    // A new server has no actions, and a lookup by key is cheaper than a search for the range.
    let server = new.as_bytes().get(Action::TABLE.len()..end.saturating_sub(1)).and_then(|id| str::from_utf8(id).ok());
    if server.is_some_and(|id| reader.entry(&Server::key_of_text(id)).is_none()) {
        return Vec::new();
    }
    let stored = || reader.range(KeyRange::prefix(&new.as_bytes()[..end]));
    let excess = (stored().count() + 1).saturating_sub(max);
    if excess == 0 {
        return Vec::new();
    }
    let order = |key, start| store_format::mark::creation_order(reader, key, start);
    let mut by_age: Vec<_> = stored()
        .filter_map(|(key, entry)| Some((order(key, Action::decode_entry(entry).ok()?.0.start), key)))
        .collect();
    by_age.sort_unstable();
    by_age.into_iter().take(excess).map(|(_, key)| key.clone()).collect()
}

impl Record for Action {
    const TABLE: &'static str = "srv/action/";
    const ABOUT: About<Action> = About::new(
        "action",
        WrittenBy::Both,
        RecordLimit::History { setting: "limits.server_actions", owner: OwnerField::project(&[5]), surplus },
    )
    .with_redaction(Redaction::Included)
    .with_audit_class(AuditClass::PartOf(audit::SERVERS));
    type Stored = stored::Action;
    type Id = str;

    fn id(&self) -> String {
        format!("{}/{}", self.server, self.request_id)
    }

    fn key(&self) -> Key {
        Action::key_for(self.server, &self.request_id)
    }

    fn to_stored(&self) -> stored::Action {
        let step = |step: &ActionStep| stored::ActionStep {
            name: step.name.clone(),
            start_us: step.start.as_micros(),
            took_us: step.took_us,
            error: step.error.as_deref().unwrap_or_default().to_owned(),
            cause: step.error.as_ref().and_then(Failure::cause),
            undo: step.undo,
        };
        stored::Action {
            server: bytes(self.server.as_uuid()),
            request_id: self.request_id.clone(),
            action: self.action.clone(),
            user: self.user.clone(),
            project: self.project.clone(),
            start_us: self.start.as_micros(),
            finish_us: self.finish.map_or(0, Wall::as_micros),
            message: self.message.as_deref().unwrap_or_default().to_owned(),
            cause: self.message.as_ref().and_then(Failure::cause),
            steps: self.steps.iter().map(step).collect(),
            trace: Bytes::copy_from_slice(&self.trace.0.to_be_bytes()),
        }
    }

    fn from_stored(stored: stored::Action) -> Result<Action, String> {
        let step = |step: stored::ActionStep| ActionStep {
            name: step.name,
            start: Wall::from_micros(step.start_us),
            took_us: step.took_us,
            error: Failure::from_optional_fields(step.error, step.cause),
            undo: step.undo,
        };
        let trace = <[u8; 16]>::try_from(&stored.trace[..]).map_err(|error| error.to_string())?;
        Ok(Action {
            server: ServerId::from_uuid(uuid(&stored.server)?),
            request_id: stored.request_id,
            action: stored.action,
            user: stored.user,
            project: stored.project,
            start: Wall::from_micros(stored.start_us),
            finish: (stored.finish_us > 0).then(|| Wall::from_micros(stored.finish_us)),
            message: Failure::from_optional_fields(stored.message, stored.cause),
            steps: stored.steps.into_iter().map(step).collect(),
            trace: TraceId(u128::from_be_bytes(trace)),
        })
    }
}
