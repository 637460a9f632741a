//! Deleting a server.

use std::sync::atomic::{AtomicBool, Ordering};

use identity::Caller;
use proto::compute::state::v1::ServerWork;
use store::{Reader, Record, Txn};
use telemetry::Cx;
use volumes::{Attachment, attachment};

use super::charge::{refund, refund_ports};
use super::copies::snapshots_of;
use super::{AcceptError, Servers, changeable, note_action};
use crate::deleted::remember;
use crate::operation::{BOOT, DELETE, FOR_EVER};
use crate::server::{Server, Task, VmState};

impl Servers {
    /// Accepts that a server shall be deleted. Whatever else is under way for it is told to stop.
    pub async fn delete(&self, cx: &Cx, caller: &Caller, id: &str) -> Result<(), AcceptError> {
        let seen = AtomicBool::new(false);
        self.decide(cx, |reader, txn| {
            let (mut server, revision) = match changeable(reader, caller, id) {
                // It was there when this began, and an earlier sending may have ended with its work: it is gone, as asked.
                Err(AcceptError::NotFound { .. }) if seen.load(Ordering::Relaxed) => return Ok(()),
                found => found?,
            };
            seen.store(true, Ordering::Relaxed);
            let subject = server.id.to_string();
            let running = coordinator::record::running(reader, &subject);
            let input = ServerWork { action: "delete".into(), hard: true, ..ServerWork::default() };
            let work = self.work(cx, reader, &server, DELETE, FOR_EVER, &input)?;
            if running.as_ref().is_none_or(|(running, _)| running.kind != DELETE) {
                retain_volumes_with_snapshots(reader, &server, txn)?;
            }
            match running {
                Some((running, _)) if running.kind == DELETE => return Ok(()),
                Some(_) if coordinator::record::waits(reader, &subject) => return Ok(()),
                Some(running) => {
                    let failed_boot = running.0.kind == BOOT && server.state == VmState::Error;
                    work.supersede(cx, &running, "the server is being deleted", txn);
                    if failed_boot {
                        // Its boot waits for a node to confirm; the tenant need not.
                        txn.remove(server.key(), revision);
                        remember(reader, &server, cx.world().wall(), txn);
                        refund(&server, txn);
                        refund_ports(&server, txn);
                        return Ok(());
                    }
                }
                None => work.begin(cx, txn),
            }
            (server.task, server.updated) = (Some(Task::Deleting), cx.world().wall());
            txn.replace(server.key(), revision, server.encode());
            note_action(cx, caller, &server, "delete", txn);
            Ok(())
        })
        .await
    }
}

/// A volume that has snapshots is not deleted with its server.
fn retain_volumes_with_snapshots(reader: &Reader<'_>, server: &Server, txn: &mut Txn) -> Result<(), AcceptError> {
    for found in reader.by::<Attachment>(attachment::BY_SERVER, &server.id.to_string()) {
        let (attachment, revision) = found?;
        if attachment.goes_with_server && !snapshots_of(reader, attachment.volume)?.is_empty() {
            txn.replace(attachment.key(), revision, Attachment { goes_with_server: false, ..attachment }.encode());
        }
    }
    Ok(())
}
