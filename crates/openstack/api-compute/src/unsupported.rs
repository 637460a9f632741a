//! Routes of Nova that are refused as a whole, each with its alternative.

use std::sync::Arc;

use api::{Caller, Dialect, Fault, Path, Repeat, RequestCx, Routes, Support};

use crate::common::{Call, since, until};
use crate::{Compute, fault};

pub(crate) fn routes() -> Routes<Arc<Compute>> {
    Routes::new(Dialect::Nova)
        .get("/os-baremetal-nodes", bare_metal)
        .post("/os-baremetal-nodes", bare_metal, Repeat::harmless())
        .get("/os-console-auth-tokens/{token}", console_token)
        .post("/os-server-external-events", external_events, Repeat::harmless())
        .get("/os-volumes_boot", boot_alias)
        .post("/os-volumes_boot", boot_alias, Repeat::harmless())
        .get("/servers/{id}/topology", topology)
        .all_are(Support::Refused)
}

/// `/os-baremetal-nodes`, Nova's proxy for Ironic.
async fn bare_metal(cx: RequestCx, _caller: Caller) -> Result<(), Fault> {
    until(cx.microversion, 36)?;
    Err(Fault::not_implemented("Bare metal nodes are not supported: every server is a virtual machine."))
}

/// `GET /os-console-auth-tokens/{token}`, which only Nova's console proxies call.
async fn console_token(_caller: Caller) -> Result<(), Fault> {
    Err(Fault::not_implemented("A console has no address on its host. Connect to the console's URL."))
}

/// `POST /os-server-external-events`, which only OpenStack's other services call.
async fn external_events(_caller: Caller) -> Result<(), Fault> {
    Err(Fault::not_implemented(
        "External events are not supported. Changes to ports and volumes reach their server without them.",
    ))
}

/// `/os-volumes_boot`, an undocumented alias.
async fn boot_alias(_caller: Caller) -> Result<(), Fault> {
    Err(Fault::not_implemented("The path /os-volumes_boot is not supported. Use /servers."))
}

/// `GET /servers/{id}/topology`
async fn topology(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<(), Fault> {
    since(cx.microversion, 78)?;
    cloud.servers.visible(&caller, &id).await.map_err(fault::accept)?;
    Err(Fault::not_implemented(
        "The NUMA topology of a server is not reported. It follows from the extra specs of its flavor and the \
         properties of its image.",
    ))
}
