//! Connects the RPC server to the audit log, for the calls whose entry no commit carries.

use audit_log::{AuditLog, Outcome};
use rpc::{AuditedCall, Server};

/// Reports the audited calls of `server` to `log` from now on.
pub(super) fn report(server: &Server, log: &AuditLog) {
    let log = log.clone();
    server.audit_with(move |origin, call| match call {
        AuditedCall::Denied => log.report(origin, Outcome::Denied, "permission denied"),
        AuditedCall::Succeeded => log.report(origin, Outcome::Success, ""),
    });
}
