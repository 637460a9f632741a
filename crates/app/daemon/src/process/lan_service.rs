//! Serves `mainstay lan connect` on a node. A caller chooses only the interface: the host plans its files itself.

use std::net::IpAddr;

use proto::operator::v1 as wire;
use proto::operator::v1::lan_service_server::{LanService, LanServiceServer};
use tonic::{Request, Response, Status};

use crate::home::Home;
use crate::lan::change::{self, Progress};
use crate::lan::nic::{self, Nic};
use crate::lan::{self, LanError};

struct Lan {
    home: Home,
    own: IpAddr,
}

pub(super) fn service(home: &Home, own: IpAddr) -> LanServiceServer<impl LanService + use<>> {
    LanServiceServer::new(Lan { home: home.clone(), own })
}

/// Runs `action`, which waits for programs, on a thread of its own.
async fn run<T: Send + 'static>(
    action: impl FnOnce() -> Result<T, LanError> + Send + 'static,
) -> Result<Response<T>, Status> {
    let (sender, result) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().name("lan".into()).spawn(move || sender.send(action())).map_err(rpc::Error::not_now)?;
    Ok(Response::new(result.await.map_err(rpc::Error::not_now)?.map_err(rpc::Error::no)?))
}

fn inspect(interface: &str, own: IpAddr) -> Result<wire::InspectLanResponse, LanError> {
    let nic = Nic::find(interface, own)?;
    let plan = if nic.is_bridge() { None } else { Some(lan::plan(&nic)?) };
    let to_wire = |file: &lan::FileChange| wire::LanFile {
        path: file.path.display().to_string(),
        before: file.before.clone().unwrap_or_default(),
        after: file.after.clone(),
    };
    Ok(wire::InspectLanResponse {
        bridge: if nic.is_bridge() { nic.name.clone() } else { lan::BRIDGE.to_owned() },
        manager: plan.as_ref().map(|plan| plan.manager.name().to_owned()).unwrap_or_default(),
        files: plan.iter().flat_map(|plan| &plan.files).map(to_wire).collect(),
        gateways: nic.list_gateways().iter().map(ToString::to_string).collect(),
        nameservers: nic::list_nameservers().iter().map(ToString::to_string).collect(),
        mtu: nic.mtu,
        is_vlan: nic.is_tagged,
        host_vlans: nic.vlans,
        addresses: nic.addresses,
        interface: nic.name,
    })
}

#[async_trait::async_trait]
impl LanService for Lan {
    async fn inspect_lan(
        &self,
        request: Request<wire::InspectLanRequest>,
    ) -> Result<Response<wire::InspectLanResponse>, Status> {
        let own = self.own;
        run(move || inspect(&request.get_ref().interface, own)).await
    }

    async fn connect_lan(
        &self,
        request: Request<wire::ConnectLanRequest>,
    ) -> Result<Response<wire::ConnectLanResponse>, Status> {
        let own = self.own;
        let known = super::membership::bootstrap(&self.home, &[]).map_err(rpc::Error::not_now)?;
        let peers: Vec<_> = known.iter().filter_map(|target| target.endpoint.parse().ok()).collect();
        run(move || change::begin(&request.get_ref().interface, own, &peers).map(|()| wire::ConnectLanResponse {}))
            .await
    }

    async fn confirm_lan(
        &self,
        _: Request<wire::ConfirmLanRequest>,
    ) -> Result<Response<wire::ConfirmLanResponse>, Status> {
        let to_wire = |progress| match progress {
            Progress::Pending => wire::ConfirmLanResponse { is_pending: true, failure: String::new() },
            Progress::Reverted(failure) => wire::ConfirmLanResponse { is_pending: false, failure },
            Progress::Done => wire::ConfirmLanResponse::default(),
        };
        run(move || change::confirm().map(to_wire)).await
    }
}
