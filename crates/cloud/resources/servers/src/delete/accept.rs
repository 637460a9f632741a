//! Deleting a server.

use std::sync::atomic::{AtomicBool, Ordering};

use auth::Caller;
use node_spec::failure;
use proto::compute::state::v1::ServerOperation;
use store::Record;
use telemetry::Cx;

use super::retain;
use crate::accept::access::{changeable, explain, require_allowed};
use crate::accept::charge::{refund, refund_ports};
use crate::accept::error::AcceptError;
use crate::accept::{Servers, note_action};
use crate::action::requested_action;
use crate::deleted::record_requested_deletion;
use crate::operation::{BOOT, DELETE};
use crate::recycle::{retention, saved};
use crate::server::{Task, VmState};
use crate::transition::{ActionKind, Refusal};

/// The sender of a request to delete a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeletionSource {
    /// Any other client.
    Client,
    /// Terraform or OpenTofu, which logs in once per run. So a stop after that login is a part of the deletion.
    Terraform,
    /// A create request that has failed. Its tenant has never received the server, which does not enter the recycle bin.
    FailedCreate,
}

impl Servers {
    /// Accepts a request to delete a server, and aborts any other operation on it.
    pub async fn delete(&self, cx: &Cx, caller: &Caller, id: &str) -> Result<(), AcceptError> {
        self.delete_as(cx, caller, id, DeletionSource::Client).await
    }

    /// The same for a known `source`.
    pub async fn delete_as(
        &self,
        cx: &Cx,
        caller: &Caller,
        id: &str,
        source: DeletionSource,
    ) -> Result<(), AcceptError> {
        let existed = AtomicBool::new(false);
        self.decide(cx, |reader, txn| {
            let (mut server, revision) = match changeable(reader, caller, id) {
                // The server existed on an earlier attempt, which may have committed and completed the deletion.
                Err(AcceptError::NotFound { .. }) if existed.load(Ordering::Relaxed) => return Ok(()),
                found => found?,
            };
            require_allowed(&server, ActionKind::Delete)?;
            existed.store(true, Ordering::Relaxed);
            let subject = server.id.to_string();
            if let Some(volume) = volumes::workflow::relocate::migrating_volume(reader, &subject) {
                let text = format!("The volume {volume} of the server is migrating; try again when it has finished");
                return Err(AcceptError::Conflict(text));
            }
            let running = coordinator::record::running(reader, &subject);
            let may_retain = source != DeletionSource::FailedCreate;
            let retention_seconds = if may_retain { retention::decide(cx.world(), reader, &server)? } else { 0 };
            let runs = source == DeletionSource::Terraform
                && saved::find_recent_stop(reader, &server, cx.world().wall())
                    .is_some_and(|stop| !stop.is_before(caller.issued));
            let input = ServerOperation {
                action: "delete".into(),
                hard: true,
                runs,
                retention_seconds,
                ..ServerOperation::default()
            };
            let operation = self.new_operation(cx, reader, &server, DELETE, &input)?;
            if running.as_ref().is_none_or(|(running, _)| running.kind != DELETE) {
                retain::volumes_with_snapshots(reader, server.id, txn)?;
            }
            match running {
                Some((running, _)) if running.kind == DELETE => return Ok(()),
                Some(_) if coordinator::record::waits(reader, &subject) => {
                    // Only one operation can wait, and a hard reboot does so for a moment. Any other is a deletion.
                    let reboot = server.task.filter(|task| *task == Task::RebootingHard);
                    return reboot.map_or(Ok(()), |task| Err(explain(&server, "delete", Refusal::Task(task))));
                }
                Some(running) => {
                    let failed_boot = running.0.kind == BOOT && server.state.kind() == VmState::Error;
                    operation.supersede(cx, &running, failure!(ServerDeleting, "the server is being deleted"), txn);
                    if failed_boot {
                        // The boot operation waits for a node's confirmation; the tenant need not.
                        txn.remove(server.key(), revision);
                        let request = requested_action(cx, caller, &server, "delete");
                        record_requested_deletion(reader, &server, Some(request), cx.world().time().estimate(), txn);
                        refund(&server, txn);
                        refund_ports(&server, txn);
                        return Ok(());
                    }
                }
                None => operation.begin(cx, txn),
            }
            (server.task, server.updated) = (Some(Task::Deleting), cx.world().wall());
            txn.replace(server.key(), revision, server.encode());
            note_action(cx, caller, &server, "delete", txn);
            Ok(())
        })
        .await
    }
}
