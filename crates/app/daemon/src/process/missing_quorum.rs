//! Names the members that etcd lacks for a quorum.
//!
//! After a cold start, a member accepts connections but answers nothing until it has a quorum. So this only connects.

use std::time::Duration;

use futures_util::future::join_all;
use rpc::tls::TcpProber;
use rpc::{Probe, Prober};
use world::World;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Describes the members with these URLs; `None` if most of them run.
pub async fn describe(world: &World, members: &[String]) -> Option<String> {
    let prober = TcpProber::new(world);
    let addresses: Vec<&str> = members.iter().map(|url| url.split('/').nth(2).unwrap_or(url)).collect();
    let probes = join_all(addresses.iter().map(|address| prober.probe(address, PROBE_TIMEOUT))).await;
    let mut missing = Vec::new();
    for (address, probe) in addresses.iter().zip(probes) {
        match probe {
            Probe::Connected => {}
            Probe::Refused => missing.push(format!("{address} (its host is up, and etcd does not run)")),
            Probe::Silent | Probe::Untried => missing.push(format!("{address} (its host does not answer)")),
        }
    }
    let running = members.len() - missing.len();
    let needed = members.len() / 2 + 1;
    (running < needed).then(|| {
        format!(
            "etcd has no quorum: {running} of {} members run, and it needs {needed}. Missing: {}. Start those hosts, or \
             check `systemctl status mainstay-etcd` there; the cell then starts by itself. If they are lost, \
             see docs/operator/recovery.md",
            members.len(),
            missing.join(", ")
        )
    })
}
