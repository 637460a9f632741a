//! The cell's part of the checks before a host joins: it compares the host with the known ones, and connects to its ports.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::future::join_all;
use members::host::{Host, HostState};
use proto::join::v1::CheckHostRequest;
use store::CompleteView;
use tokio::net::TcpStream;
use tonic::Status;
use world::World;

/// The RPC port of the package's control service.
pub const CONTROL_PORT: u16 = 5000;
/// Its port for joining hosts.
pub const JOIN_PORT: u16 = 5001;
/// The RPC port of the package's agent.
pub const AGENT_PORT: u16 = 5010;
/// The ports of an etcd member, for clients and for peers.
pub const ETCD_PORTS: [u16; 2] = [2379, 2380];

/// Covers two retransmissions of the first packet.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// Returns the requested ports that accept no connection. The caller has shown a valid token.
pub(super) async fn check(world: &World, view: &CompleteView, request: &CheckHostRequest) -> Result<Vec<u32>, Status> {
    let address: IpAddr =
        request.address.parse().map_err(|_| Status::invalid_argument("the host's address is invalid"))?;
    let conflict = view.peek(|reader| {
        reader.all::<Host>().flatten().find_map(|(other, _)| describe_conflict(request, address, &other))
    });
    if let Some(conflict) = conflict {
        return Err(Status::failed_precondition(conflict));
    }
    // Only these ports, so that a token does not turn the cell into a port scanner.
    let ports = [CONTROL_PORT, AGENT_PORT].into_iter().chain(ETCD_PORTS);
    let probes = ports.filter(|port| request.ports.contains(&u32::from(*port))).map(|port| async move {
        let connected = world.timeout(CONNECT_TIMEOUT, TcpStream::connect(SocketAddr::new(address, port))).await;
        (!matches!(connected, Ok(Ok(_)))).then_some(u32::from(port))
    });
    let probes: Vec<_> = probes.collect();
    Ok(join_all(probes).await.into_iter().flatten().collect())
}

fn describe_conflict(request: &CheckHostRequest, address: IpAddr, other: &Host) -> Option<String> {
    let name = &other.name;
    if *name == request.host || other.state == HostState::Removed {
        return None;
    }
    if other.address == Some(address) {
        return Some(format!(
            "{address} is the address of host {name}. If this machine replaces it, run `mainstay host remove {name} --powered-off` \
             on a control host first"
        ));
    }
    let is_swapped = other.state == HostState::Invited && *name == request.hostname;
    is_swapped
        .then(|| format!("this machine is {name}, and the token is for {}: use the line for {name}", request.host))
}
