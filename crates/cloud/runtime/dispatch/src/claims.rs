//! The signed statement about a new operation: its content, and the origin of the running task.

use bytes::Bytes;
use coordinator::NewOperation;
use signing::operation::OperationClaims;
use world::Wall;
use world::origin::{ActorType, Origin};

/// The claims for `operation`, which may also act on the resources in `related`.
pub(crate) fn of(operation: &NewOperation, related: Vec<Bytes>, origin: Option<&Origin>, now: Wall) -> OperationClaims {
    let content = OperationClaims {
        id: Bytes::copy_from_slice(operation.id.as_uuid().as_bytes()),
        kind: operation.kind.to_owned(),
        version: operation.version,
        subject: operation.subject.clone(),
        input_digest: Bytes::copy_from_slice(&signing::sha256(&operation.input)),
        at_us: now.as_micros(),
        related,
        ..OperationClaims::default()
    };
    let Some(origin) = origin else {
        return OperationClaims { reason: "started outside of a request".to_owned(), ..content };
    };
    let actor = origin.actor.get();
    OperationClaims {
        actor: actor.map(|actor| actor.id.clone()).unwrap_or_default(),
        is_user: actor.is_some_and(|actor| actor.actor_type == ActorType::User),
        project: actor.map(|actor| actor.project_id.clone()).unwrap_or_default(),
        unix_user: actor.map(|actor| actor.unix_user.clone()).unwrap_or_default(),
        operator_user_id: actor.map(|actor| actor.user_id.clone()).unwrap_or_default(),
        action: origin.full_action(),
        request_digest: origin.digest.get().map(|digest| Bytes::copy_from_slice(digest)).unwrap_or_default(),
        reason: origin.reason.clone(),
        ..content
    }
}
