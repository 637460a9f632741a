//! Serves `mainstay storage` on a node. A caller chooses only among empty disks, and cannot wipe one.

use std::sync::Arc;

use pki::Role;
use proto::operator::v1 as wire;
use proto::operator::v1::ceph_service_server::{CephService, CephServiceServer};
use tonic::{Request, Response, Status};

use crate::ceph::{self, CephError, Footprint, cluster, conf, disks, monitor, osd, programs};

struct Ceph {
    node: String,
    /// As this agent has found it. `None`: it is not the package's service.
    footprint: Option<Footprint>,
    /// A call continues after its caller was killed, and the repeated command must wait for it.
    lock: Arc<parking_lot::Mutex<()>>,
}

pub(super) fn service(node: &str, footprint: Option<Footprint>) -> CephServiceServer<impl CephService + use<>> {
    CephServiceServer::new(Ceph { node: node.to_owned(), footprint, lock: Arc::default() })
}

impl Ceph {
    /// Runs `action`, which waits for programs, on a thread of its own.
    async fn run<T: Send + 'static>(
        &self,
        action: impl FnOnce(&str, Footprint) -> Result<T, CephError> + Send + 'static,
    ) -> Result<Response<T>, Status> {
        let refusal =
            || rpc::Error::no("this agent is not the package's service: set its host up with `mainstay host`");
        let footprint = self.footprint.ok_or_else(refusal)?;
        let node = self.node.clone();
        let lock = Arc::clone(&self.lock);
        let (sender, result) = tokio::sync::oneshot::channel();
        let work = move || {
            let _lock = lock.lock();
            sender.send(action(&node, footprint))
        };
        std::thread::Builder::new().name("ceph".into()).spawn(work).map_err(rpc::Error::not_now)?;
        Ok(Response::new(result.await.map_err(rpc::Error::not_now)?.map_err(rpc::Error::no)?))
    }
}

fn inspect(_node: &str, footprint: Footprint) -> Result<wire::InspectCephResponse, CephError> {
    let addresses = programs::run("hostname", &["--all-ip-addresses"])?;
    Ok(wire::InspectCephResponse {
        fsid: conf::read()?.map(|own| own.fsid).unwrap_or_default(),
        disks: disks::list()?,
        osds: osd::list().into_iter().map(|osd| osd.uuid).collect(),
        missing_packages: ceph::list_missing_packages(),
        memory_mib: qemu::host::guest_memory_mib(None),
        addresses: addresses.split_whitespace().map(str::to_owned).collect(),
        is_agent_outdated: Footprint::read() != footprint,
        has_monitor: monitor::exists(),
    })
}

#[async_trait::async_trait]
impl CephService for Ceph {
    async fn inspect_ceph(
        &self,
        _: Request<wire::InspectCephRequest>,
    ) -> Result<Response<wire::InspectCephResponse>, Status> {
        self.run(inspect).await
    }

    async fn configure_ceph(
        &self,
        request: Request<wire::ConfigureCephRequest>,
    ) -> Result<Response<wire::ConfigureCephResponse>, Status> {
        let wire::ConfigureCephRequest { access, restarts_agent } = request.into_inner();
        self.run(move |node, footprint| {
            ceph::configure(node, &access.unwrap_or_default())?;
            osd::start_all(false)?;
            if restarts_agent && Footprint::read() != footprint {
                // After the response.
                let restart = ["systemctl", "try-restart", "mainstay-agent.service"];
                programs::run(
                    "systemd-run",
                    &[&["--collect", "--on-active=0.3", "--timer-property=AccuracySec=0.1"], &restart[..]].concat(),
                )?;
            }
            Ok(wire::ConfigureCephResponse {})
        })
        .await
    }

    async fn create_osd(
        &self,
        request: Request<wire::CreateOsdRequest>,
    ) -> Result<Response<wire::CreateOsdResponse>, Status> {
        self.run(move |_, _| osd::create(request.get_ref()).map(|()| wire::CreateOsdResponse {})).await
    }

    async fn stop_osd(
        &self,
        request: Request<wire::StopOsdRequest>,
    ) -> Result<Response<wire::StopOsdResponse>, Status> {
        self.run(move |_, _| osd::remove(&request.get_ref().uuid).map(|()| wire::StopOsdResponse {})).await
    }

    async fn get_ceph_access(
        &self,
        request: Request<wire::GetCephAccessRequest>,
    ) -> Result<Response<wire::GetCephAccessResponse>, Status> {
        let peer = rpc::peer_of(&request)?;
        // Only a control host has the operator's certificate.
        let is_control = peer.role == Role::Operator;
        let node = if is_control { request.into_inner().node } else { peer.name };
        self.run(
            move |_, _| {
                if monitor::exists() { cluster::grant_access(&node, is_control) } else { Err(CephError::NotManaged) }
            },
        )
        .await
    }
}
