//! Powers this host off or reboots it, by creating a file that one of the package's path units watches.
//!
//! The process needs no privilege for that, and a cell outside the package never powers its machine off.

use std::path::Path;

use proto::operator::v1::host_power_service_server::{HostPowerService, HostPowerServiceServer};
use proto::operator::v1::{PowerOffRequest, PowerOffResponse, RebootHostRequest, RebootHostResponse};
use tonic::{Request, Response, Status};

/// The variable in which the units name that file. It is below `/run`, so no request survives a boot.
const REQUEST_VARIABLE: &str = "MAINSTAY_POWER_OFF_FILE";
/// The program that the unit `mainstay-reboot` runs first, if it exists.
pub const UPDATE_HOOK: &str = "/etc/mainstay/update-hook";
/// That unit moves the request here, and writes the failure of its hook next to it.
const ATTEMPT_FILE: &str = "/run/mainstay-reboot/attempt";
const FAILURE_FILE: &str = "/run/mainstay-reboot/failure";

struct HostPower;

pub(super) fn service() -> HostPowerServiceServer<impl HostPowerService> {
    HostPowerServiceServer::new(HostPower)
}

#[async_trait::async_trait]
impl HostPowerService for HostPower {
    async fn power_off(&self, _: Request<PowerOffRequest>) -> Result<Response<PowerOffResponse>, Status> {
        let file = std::env::var(REQUEST_VARIABLE).unwrap_or_default();
        if !file.is_empty() {
            std::fs::write(&file, "").map_err(|error| rpc::Error::no(format!("cannot create {file}: {error}")))?;
            tracing::warn!("the operator has requested the power-off of this host");
        }
        Ok(Response::new(PowerOffResponse { requested: !file.is_empty() }))
    }

    async fn reboot_host(&self, request: Request<RebootHostRequest>) -> Result<Response<RebootHostResponse>, Status> {
        let file = std::env::var(REQUEST_VARIABLE);
        let file =
            file.map_err(|_| rpc::Error::no("it does not run as the package's service, so it cannot reboot its host"))?;
        let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default().trim().to_owned();
        let mut response = RebootHostResponse {
            boot_id: read("/proc/sys/kernel/random/boot_id"),
            has_hook: Path::new(UPDATE_HOOK).exists(),
            failure: String::new(),
        };
        let attempt = request.get_ref().attempt.to_string();
        if request.get_ref().boot_id != response.boot_id {
            return Ok(Response::new(response));
        }
        let file = Path::new(&file).with_file_name("reboot");
        // In this order, since the unit renames the one to the other.
        if !file.exists() && read(ATTEMPT_FILE) != attempt {
            let written = qemu::files::write_atomic(&file, attempt.as_bytes());
            written.map_err(|error| rpc::Error::no(format!("cannot create {}: {error}", file.display())))?;
            tracing::warn!("the operator has requested the reboot of this host");
        } else if !file.exists() {
            response.failure = read(FAILURE_FILE);
        }
        Ok(Response::new(response))
    }
}
