//! Changing a server's record: name, description, metadata, tags, lock.

use std::collections::BTreeMap;

use auth::Caller;
use placement::quota;
use store::port::LIMITS;
use store::{Reader, Record};
use telemetry::Cx;

use super::access::{check_lock, permit, refuse_handover, visible};
use super::error::AcceptError;
use super::limits::{check_metadata, check_policies};
use super::{Servers, note_done};
use crate::metadata_refresh::touch_ports;
use crate::server::Server;

/// Maximum size of a server's record as set by its owner. It leaves space for later additions (ports, node, fault).
const RECORD_BYTES_MAX: usize = LIMITS.value_bytes - 32 * 1024;

impl Servers {
    /// Changes a server's record: name, description, tags, lock. As in Nova, this works on a locked server. `change`
    /// may run several times.
    pub async fn update(
        &self,
        cx: &Cx,
        caller: &Caller,
        id: &str,
        change: impl Fn(&mut Server) -> Result<(), AcceptError>,
    ) -> Result<Server, AcceptError> {
        self.rewrite(cx, caller, id, None, |_, server| change(server)).await
    }

    /// The same for a change that is listed among the server's actions, under the name `action`.
    pub async fn update_as_action(
        &self,
        cx: &Cx,
        caller: &Caller,
        id: &str,
        action: &str,
        change: impl Fn(&mut Server) -> Result<(), AcceptError>,
    ) -> Result<Server, AcceptError> {
        self.rewrite(cx, caller, id, Some(action), |_, server| change(server)).await
    }

    async fn rewrite(
        &self,
        cx: &Cx,
        caller: &Caller,
        id: &str,
        action: Option<&str>,
        change: impl Fn(&Reader<'_>, &mut Server) -> Result<(), AcceptError>,
    ) -> Result<Server, AcceptError> {
        self.decide(cx, |reader, txn| {
            let (mut server, revision) = visible(reader, caller, id)?;
            permit(caller, &server)?;
            refuse_handover(&server)?;
            let (before, host_name) = (server.encode().len(), server.host_name.clone());
            let name = server.name.clone();
            let metadata = server.metadata.clone();
            change(reader, &mut server)?;
            check_size(&server, before)?;
            server.updated = cx.world().wall();
            if server.host_name != host_name {
                let names = [host_name.as_str(), &server.host_name];
                txn.merge(networks::rename_ports(reader, server.id.guest(), names, server.updated)?);
            }
            // The metadata service shows these to the guest.
            if server.name != name || server.metadata != metadata || server.host_name != host_name {
                touch_ports(reader, server.id, txn);
            }
            txn.replace(server.key(), revision, server.encode());
            if let Some(action) = action {
                note_done(cx, caller, &server, action, txn);
            }
            Ok(server)
        })
        .await
    }

    /// Changes a server's metadata, unless it is locked. `change` may run several times.
    pub async fn update_metadata(
        &self,
        cx: &Cx,
        caller: &Caller,
        id: &str,
        change: impl Fn(&mut BTreeMap<String, String>),
    ) -> Result<Server, AcceptError> {
        self.rewrite(cx, caller, id, None, |reader, server| {
            check_lock(caller, server)?;
            let before = server.metadata.clone();
            change(&mut server.metadata);
            check_policies(reader, &before, &server.metadata)?;
            // Items can still be removed when over a lowered limit.
            if server.metadata.len() < before.len() {
                return Ok(());
            }
            check_metadata(&quota::effective_limits(reader, server.project.as_str())?, server.metadata.len())
        })
        .await
    }
}

/// Rejects a change that grows a server's record past the limit.
pub(crate) fn check_size(server: &Server, before: usize) -> Result<(), AcceptError> {
    check_bytes(server.encode().len(), before)
}

/// The same, given the size of the record.
pub(crate) fn check_bytes(bytes: usize, before: usize) -> Result<(), AcceptError> {
    if bytes <= RECORD_BYTES_MAX.max(before) {
        return Ok(());
    }
    let fields = "The metadata, tags, key and description of a server";
    Err(AcceptError::Invalid(format!("{fields} take {bytes} bytes; at most {RECORD_BYTES_MAX} are possible.")))
}
