//! NIC hot-plug and hot-unplug on a real guest.

use std::sync::Arc;
use std::time::Duration;

use driver::{DriverError, GuestSpec, Hypervisor, NetworkId, NetworkState, Nic, PortId, PortState, Run};
use driver_qemu::{Networking, QemuDriver};
use world::World;

use super::{Cleanup, File, describe, open, spec, tiny, wait_for_console};

const GRACE: Option<Duration> = Some(Duration::from_secs(60));

/// At each change, prints the guest's NICs on the console, by the last octet of their MAC addresses.
const WATCHER: &[u8] = br#"#!/bin/sh
watch() {
    before=none
    while sleep 1; do
        now=
        for card in /sys/class/net/eth*; do
            [ -e "$card" ] && now="$now $(cut -d : -f 6 "$card/address")"
        done
        [ "$now" = "$before" ] && continue
        before=$now
        echo "cards$now." > /dev/ttyS0
    done
}
watch < /dev/null > /dev/null 2>&1 &
"#;

/// An additional NIC, on its own network.
fn extra_nic(world: &World, spec: &GuestSpec, like: &NetworkState) -> (Nic, NetworkState) {
    let nic = Nic {
        port: PortId::random(world),
        network: NetworkId::random(world),
        mac: "fa:16:3e:00:00:02".into(),
        mtu: 1500,
    };
    let port = PortState {
        id: nic.port,
        network: nic.network,
        guest: spec.id,
        mac: nic.mac.clone(),
        ..(*like.ports[0]).clone()
    };
    let itself = driver::NetworkSpec { id: nic.network, ..(*like.spec).clone() };
    let network = NetworkState { spec: Arc::new(itself), ports: [Arc::new(port)].into(), ..like.clone() };
    (nic, network)
}

async fn hotplug_nics(machine: &str) {
    let dir = tempfile::tempdir().unwrap();
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
    let source = File(tiny());
    let (mut spec, network) = spec(&world, describe(&source.0));
    let guest = spec.id;
    let _cleanup = Cleanup(guest);
    spec.user_data = WATCHER.to_vec();
    spec.hardware = [("hw_machine_type".to_owned(), machine.to_owned())].into();
    let (second, other) = extra_nic(&world, &spec, &network);
    let agent = open(&world, dir.path(), Networking::User).await;
    agent.driver().network.ensure_network(&network).await.unwrap();
    agent.ensure_prepared(&spec, &source).await.unwrap();
    agent.ensure_running(&spec, Run(1)).await.unwrap();
    let says = async |agent: &QemuDriver, line: &str| wait_for_console(&world, agent, guest, line).await;
    says(&agent, "cards 01.").await;

    let first = spec.nics[0].clone();
    spec.nics.push(second.clone());
    agent.driver().network.ensure_network(&other).await.unwrap();
    for _ in 0..2 {
        agent.ensure_nic(&spec, &second).await.unwrap();
    }
    says(&agent, "cards 01 02.").await;

    // The next agent finds the NIC that the previous one plugged in, and unplugs it.
    drop(agent);
    let agent = open(&world, dir.path(), Networking::User).await;
    for network in [&network, &other] {
        agent.driver().network.ensure_network(network).await.unwrap();
    }
    agent.ensure_running(&spec, Run(1)).await.unwrap();
    for _ in 0..2 {
        agent.ensure_no_nic(guest, &second, GRACE).await.unwrap();
    }
    agent.ensure_nic(&spec, &second).await.unwrap();

    // A NIC that the guest booted with can be unplugged too, if its machine type supports that.
    let unplugged = agent.ensure_no_nic(guest, &first, GRACE).await;
    if machine == "q35" {
        assert!(matches!(unplugged, Err(DriverError::Refused(_))), "{unplugged:?}");
    } else {
        unplugged.unwrap();
        says(&agent, "cards 02.").await;
        spec.nics.remove(0);
    }

    // At its next start the guest has its latest set of NICs.
    agent.ensure_stopped(guest, None).await.unwrap();
    agent.ensure_prepared(&spec, &source).await.unwrap();
    agent.ensure_running(&spec, Run(2)).await.unwrap();
    agent.ensure_no_nic(guest, &second, None).await.unwrap();
    agent.ensure_absent(guest).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nics_are_hotplugged_on_pc() {
    hotplug_nics("pc").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nics_are_hotplugged_on_q35() {
    hotplug_nics("q35").await;
}
