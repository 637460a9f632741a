//! The actions and resources that a signed operation covers. Pure.
//!
//! An operation covers its subject and the resources that it names as related. Only an operation on a server may change a
//! guest's existence, power state or location.

use proto::agent::v1::PerformRequest;
use proto::agent::v1::perform_request::Action;
use signing::operation::OperationClaims;
use world::ids::uuid::Uuid;

/// The workflows that remove a guest from its node with `Destroy`.
const DESTROYING: [&str; 6] =
    ["server.boot", "server.delete", "server.erase", "server.restore", "server.shelve", "server.undelete"];
/// The workflows that erase volumes other than their subject.
const ERASING: [&str; 3] = ["server.change", "server.erase", "server.restore"];
/// The workflows that copy the volumes which they replace.
const REPLACING: [&str; 2] = ["server.change", "server.restore"];
/// The workflows that place a load balancer on a node.
const PLACING: [&str; 2] = ["balancer.apply", "balancer.failover"];

/// Whether `request` is a step that `operation` may send.
pub(crate) fn covers_step(operation: &OperationClaims, request: &PerformRequest) -> bool {
    let (target, covers) = (&request.guest[..], |id: &[u8]| is_covered(operation, id));
    let is_covered = |action: &Action| match action {
        Action::Destroy(_) => DESTROYING.contains(&operation.kind.as_str()) && covers(target),
        Action::Build(_)
        | Action::Start(_)
        | Action::Stop(_)
        | Action::Reboot(_)
        | Action::Pause(_)
        | Action::Unpause(_)
        | Action::Snapshot(_)
        | Action::Reconfigure(_)
        | Action::Suspend(_)
        | Action::EjectImage(_)
        | Action::Migration(_) => covers_guest(operation, target),
        Action::Attach(attach) => covers(target) && attach.volume.as_ref().is_some_and(|volume| covers(&volume.id)),
        Action::Detach(detach) => covers(target) && covers(&detach.volume),
        Action::Plug(plug) => covers(target) && plug.nic.as_ref().is_some_and(|nic| covers(&nic.port)),
        Action::Unplug(unplug) => covers(target) && covers(&unplug.port),
        // The target of these is the volume, or the guest that has it attached when the step runs.
        Action::Grow(grow) => is_subject(operation, &grow.volume),
        Action::Upload(upload) => covers(&upload.volume),
        Action::Copy(copy) => {
            let replaces = REPLACING.contains(&operation.kind.as_str());
            let may_write = |id: &[u8]| is_subject(operation, id) || (replaces && covers(id));
            covers(&copy.from) && copy.volume.as_ref().is_some_and(|to| may_write(&to.id))
        }
        Action::CaptureVolume(capture) => covers(&capture.volume),
        Action::BackUpVolume(job) => is_subject(operation, target) && covers(&job.volume),
        Action::RetainCapture(retain) => is_subject(operation, target) && covers(&retain.volume),
        Action::RelocateVolume(relocate) => covers(target) && is_subject(operation, &relocate.volume),
        Action::EraseVolumeCopy(erase) => covers(target) && is_subject(operation, &erase.volume),
        Action::AdoptVolume(_) => operation.kind == "volume.import" && is_subject(operation, target),
        Action::ApplyBalancer(_) => PLACING.contains(&operation.kind.as_str()) && covers(target),
        Action::RemoveBalancer(_) => operation.kind.starts_with("balancer.") && covers(target),
        Action::Erase(_) => {
            is_subject(operation, target) || (ERASING.contains(&operation.kind.as_str()) && covers(target))
        }
        // A server's volumes are not all known when its operation is accepted.
        Action::Export(_) => covers(target) || is_on_server(operation),
    };
    request.operation.as_ref().is_some_and(|named| named.operation == operation.id)
        && request.action.as_ref().is_some_and(is_covered)
}

/// Whether `operation` is the fence of `node`.
pub(crate) fn covers_fence(operation: &OperationClaims, node: &str) -> bool {
    operation.kind == "node.fence" && operation.subject == format!("node.fence:{node}")
}

/// Whether `operation` may control the guest with this id.
pub(crate) fn covers_guest(operation: &OperationClaims, guest: &[u8]) -> bool {
    is_on_server(operation) && is_covered(operation, guest)
}

/// Whether `operation` may quiesce a guest: as its server, or for `volume`. The service checks that the guest has that volume.
pub(crate) fn covers_quiesce(operation: &OperationClaims, guest: &[u8], volume: &[u8]) -> bool {
    if volume.is_empty() { covers_guest(operation, guest) } else { is_covered(operation, volume) }
}

fn is_on_server(operation: &OperationClaims) -> bool {
    operation.kind.starts_with("server.")
}

fn is_subject(operation: &OperationClaims, id: &[u8]) -> bool {
    Uuid::parse_str(&operation.subject).is_ok_and(|subject| subject.as_bytes() == id)
}

fn is_covered(operation: &OperationClaims, id: &[u8]) -> bool {
    is_subject(operation, id) || operation.related.iter().any(|related| related == id)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proto::agent::v1::{CaptureVolume, Destroy, Detach, Erase, OperationRef, Stop};

    use super::*;

    #[test]
    fn operation_covers_only_its_actions_and_resources() {
        let id = |number: u128| Bytes::copy_from_slice(Uuid::from_u128(number).as_bytes());
        let covers = |kind: &str, target, action| {
            let (kind, subject) = (kind.to_owned(), Uuid::from_u128(1).to_string());
            let operation = OperationClaims { kind, subject, related: vec![id(2)], ..<_>::default() };
            let (named, action) = (Some(OperationRef::default()), Some(action));
            covers_step(&operation, &PerformRequest { operation: named, guest: id(target), action, ..<_>::default() })
        };
        let (stop, destroy) = (|| Action::Stop(Stop::default()), || Action::Destroy(Destroy::default()));
        assert!(covers("server.power", 1, stop()) && covers("server.delete", 1, destroy()));
        assert!(!covers("server.power", 3, stop()) && !covers("server.power", 1, destroy()));
        assert!(!covers("volume.detach", 2, stop()));
        let detach = |volume| Action::Detach(Detach { volume: id(volume), ..Detach::default() });
        assert!(covers("volume.detach", 2, detach(1)));
        assert!(!covers("volume.detach", 3, detach(1)) && !covers("volume.detach", 2, detach(3)));
        let erase = || Action::Erase(Erase::default());
        assert!(covers("volume.copy", 1, erase()) && !covers("volume.copy", 2, erase()), "the source is only read");
        let capture = |volume| Action::CaptureVolume(CaptureVolume { volume: id(volume), ..<_>::default() });
        assert!(covers("server.backup", 1, capture(2)) && !covers("server.backup", 1, capture(3)));
        let (apply, remove) = (|| Action::ApplyBalancer(<_>::default()), || Action::RemoveBalancer(<_>::default()));
        assert!(covers("balancer.apply", 1, apply()) && covers("balancer.delete", 1, remove()));
        assert!(!covers("balancer.apply", 3, apply()) && !covers("balancer.delete", 1, apply()));
        assert!(!covers("server.delete", 1, remove()) && !covers("balancer.delete", 1, destroy()));
    }
}
