//! Networking without root: QEMU's user-mode network, one for each NIC.
//!
//! A guest gets the address of its port from QEMU's own DHCP server and connects to the outside through the agent's host. It
//! cannot be reached, guests cannot reach each other, and security groups are not enforced. `mainstay dev` uses this when it
//! does not run as root, and prints a note.
//!
//! On a machine that is itself a server of a cloud, guests must not read that cloud's metadata. QEMU has no filter for this
//! network, but it refuses everything except DNS at the address of its name server. So the name server gets the address of the
//! metadata service.

use std::collections::BTreeMap;
use std::net::IpAddr;

use async_trait::async_trait;
use driver::{Network, NetworkId, NetworkState, Nic, PortId, trunk};
use ipnet::IpNet;
use qemu::{Result, failed, refused};

use crate::net::{Net, NetInventory, NicBackend};

/// Where clouds serve metadata.
const METADATA: &str = "169.254.169.254";
const NO_TRUNKS: &str = "the node has user-mode networking, which has no VLANs. Run its agent as root";

#[derive(Default)]
pub(crate) struct UserNet {
    networks: parking_lot::Mutex<BTreeMap<NetworkId, NetworkState>>,
}

#[async_trait]
impl Network for UserNet {
    async fn ensure_network(&self, network: &NetworkState) -> Result<()> {
        let mut networks = self.networks.lock();
        if networks.get(&network.spec.id).is_none_or(|known| known.version <= network.version) {
            networks.insert(network.spec.id, network.clone());
        }
        Ok(())
    }

    async fn ensure_no_network(&self, network: NetworkId) -> Result<()> {
        self.networks.lock().remove(&network);
        Ok(())
    }
}

#[async_trait]
impl Net for UserNet {
    fn describe(&self) -> &'static str {
        "user mode: guests can connect to the outside, but cannot be reached; security groups are not enforced"
    }

    fn facts(&self, facts: &mut BTreeMap<String, String>) {
        facts.insert(trunk::MISSING_FACT.to_owned(), NO_TRUNKS.to_owned());
        // Without this fact, the cell would assume that guests reach every configured bridge.
        facts.insert("bridges".to_owned(), String::new());
    }

    fn serves_metadata(&self) -> bool {
        false
    }

    async fn plug(&self, nic: &Nic, _queues: u8) -> Result<NicBackend> {
        let networks = self.networks.lock();
        let network = networks
            .get(&nic.network)
            .ok_or_else(|| failed!("the network {} is not set up on this node", nic.network))?;
        if network.ports.iter().any(|port| port.id == nic.port && !port.subports().is_empty()) {
            return Err(refused!("port {} is the parent of a trunk with subports, but {NO_TRUNKS}", nic.port));
        }
        Ok(NicBackend::User(options(network, nic.port)))
    }

    async fn unplug(&self, _network: NetworkId, _port: PortId) -> Result<()> {
        Ok(())
    }

    async fn inventory(&self) -> Result<NetInventory> {
        Ok(NetInventory { networks: self.networks.lock().keys().copied().collect(), taps: None })
    }
}

/// Options that make QEMU's DHCP server assign exactly the port's first IPv4 address.
fn options(network: &NetworkState, port: PortId) -> String {
    let addresses = network.ports.iter().find(|known| known.id == port).map_or(&[][..], |known| &known.addresses[..]);
    let mut out = format!(",dns={METADATA}");
    for subnet in &network.spec.subnets {
        let own = addresses.iter().map(IpNet::addr).find(|address| subnet.cidr.contains(address));
        match (subnet.cidr, subnet.gateway.filter(|gateway| subnet.cidr.contains(gateway)), own) {
            (IpNet::V4(cidr), gateway, Some(IpAddr::V4(own))) if !out.contains(",net=") => {
                // QEMU's own address must be in the subnet and differ from the guest's.
                let host = match gateway {
                    Some(IpAddr::V4(gateway)) => Some(gateway),
                    Some(IpAddr::V6(_)) | None => cidr.hosts().find(|host| *host != own),
                };
                if let Some(host) = host {
                    out.push_str(&format!(",net={},host={host},dhcpstart={own}", cidr.trunc()));
                }
            }
            (IpNet::V6(cidr), gateway, Some(IpAddr::V6(_)))
                if cidr.prefix_len() == 64 && !out.contains(",ipv6-net=") =>
            {
                out.push_str(&format!(",ipv6-net={}", cidr.trunc()));
                if let Some(IpAddr::V6(gateway)) = gateway {
                    out.push_str(&format!(",ipv6-host={gateway}"));
                }
            }
            (IpNet::V4(_) | IpNet::V6(_), _, _) => {}
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{Ipv4Addr, TcpListener};
    use std::os::unix::net::UnixStream;
    use std::process::{Command, Stdio};
    use std::time::Duration;

    use command_fds::{CommandFdExt, FdMapping};

    use super::*;
    use crate::tests_support::{network, rerun_in_namespaces, spec};

    fn own_options() -> String {
        options(&network(&spec()), spec().nics[0].port)
    }

    #[test]
    fn a_guest_gets_the_address_of_its_port() {
        assert_eq!(
            own_options(),
            ",dns=169.254.169.254,net=10.9.0.0/24,host=10.9.0.1,dhcpstart=10.9.0.5,ipv6-net=fd00:9::/64,ipv6-host=fd00:9::1"
        );
    }

    const OWN: [u8; 4] = [10, 9, 0, 5];
    const MAC: [u8; 6] = [0xfa, 0x16, 0x3e, 0, 0, 1];
    const REMOTE: [u8; 4] = [192, 0, 2, 1];
    const SYN_ACK: u8 = 0x12;

    /// In its own network namespace this test acts as the host, and listens at both addresses.
    #[test]
    fn guest_without_node_network_cannot_ask_host_metadata() {
        let name = "net::user::tests::guest_without_node_network_cannot_ask_host_metadata";
        let addresses = "ip address add 169.254.169.254/32 dev lo && ip address add 192.0.2.1/32 dev lo";
        if rerun_in_namespaces(name, "--net", &format!("ip link set lo up && {addresses}")) {
            return;
        }
        let metadata = METADATA.parse::<Ipv4Addr>().unwrap().octets();
        let _hosts = [metadata, REMOTE].map(|address| TcpListener::bind((Ipv4Addr::from(address), 80)).unwrap());
        let (mut guest, far) = UnixStream::pair().unwrap();
        guest.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let mut qemu = Command::new("qemu-system-x86_64");
        qemu.args(["-M", "none", "-nodefaults", "-display", "none"]).stdin(Stdio::null());
        qemu.args(["-netdev", &format!("user,id=net{}", own_options()), "-netdev", "socket,id=nic,fd=3"]);
        qemu.args(["-netdev", "hubport,id=a,hubid=0,netdev=net", "-netdev", "hubport,id=b,hubid=0,netdev=nic"]);
        qemu.fd_mappings(vec![FdMapping { parent_fd: far.into(), child_fd: 3 }]).unwrap();
        let mut qemu = qemu.spawn().unwrap();
        // QEMU learns the guest's MAC address from its ARP request for the gateway.
        send(&mut guest, [0x08, 0x06], &[&[0, 1, 8, 0, 6, 4, 0, 1], &MAC[..], &OWN, &[0; 6], &[10, 9, 0, 1]].concat());
        let mut answers = Vec::new();
        for (port, to) in [(1001, REMOTE), (1002, metadata)] {
            send(&mut guest, [0x08, 0x00], &syn(port, to));
            answers.push(flags_from(&mut guest, to));
        }
        qemu.kill().unwrap();
        qemu.wait().unwrap();
        assert_eq!(answers[0], SYN_ACK, "a guest reaches out");
        assert_ne!(answers[1], SYN_ACK, "but not to the metadata of its host");
    }

    fn send(guest: &mut UnixStream, kind: [u8; 2], packet: &[u8]) {
        let frame = [&[0xff; 6][..], &MAC, &kind, packet].concat();
        guest.write_all(&u32::try_from(frame.len()).unwrap().to_be_bytes()).unwrap();
        guest.write_all(&frame).unwrap();
    }

    /// A TCP SYN to port 80.
    fn syn(port: u16, to: [u8; 4]) -> Vec<u8> {
        let mut ip = [&[0x45, 0, 0, 40, 0, 1, 0, 0, 64, 6, 0, 0], &OWN[..], &to].concat();
        let sum = checksum(&ip);
        ip[10..12].copy_from_slice(&sum);
        let mut tcp =
            [&port.to_be_bytes()[..], &[0, 80, 0, 0, 0, 1, 0, 0, 0, 0, 0x50, 0x02, 0x20, 0, 0, 0, 0, 0]].concat();
        let sum = checksum(&[&OWN[..], &to, &[0, 6, 0, 20], &tcp].concat());
        tcp[16..18].copy_from_slice(&sum);
        [ip, tcp].concat()
    }

    fn checksum(bytes: &[u8]) -> [u8; 2] {
        let mut sum: u32 = bytes.chunks(2).map(|pair| u32::from(pair[0]) << 8 | u32::from(pair[1])).sum();
        while sum > 0xffff {
            sum = (sum & 0xffff) + (sum >> 16);
        }
        (!u16::try_from(sum).unwrap()).to_be_bytes()
    }

    /// The flags of the next TCP segment from that address, or 0 for an ICMP error.
    fn flags_from(guest: &mut UnixStream, from: [u8; 4]) -> u8 {
        loop {
            let mut length = [0; 4];
            guest.read_exact(&mut length).unwrap();
            let mut frame = vec![0; u32::from_be_bytes(length) as usize];
            guest.read_exact(&mut frame).unwrap();
            match (&frame[12..14], frame.get(23)) {
                ([0x08, 0x00], Some(6)) if frame[26..30] == from => return frame[47],
                ([0x08, 0x00], Some(1)) if frame[34] == 3 => return 0,
                _ => {}
            }
        }
    }
}
