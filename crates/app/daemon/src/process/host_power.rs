//! Powers this host off for `mainstay shutdown`, by creating the file that the package's path unit watches.
//!
//! The process needs no privilege for that, and a cell outside the package never powers its machine off.

use proto::operator::v1::host_power_service_server::{HostPowerService, HostPowerServiceServer};
use proto::operator::v1::{PowerOffRequest, PowerOffResponse};
use tonic::{Request, Response, Status};

/// The variable in which the units name that file. It is below `/run`, so no request survives a boot.
const REQUEST_VARIABLE: &str = "MAINSTAY_POWER_OFF_FILE";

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
}
