//! The command lines that start each daemon and join each host to the cell.

use std::path::PathBuf;

use super::host::{API, Daemon, ETCD_CLIENTS, ETCD_PEERS, Host, HostRole, JOIN, NATS, NATS_PEERS, RPC, at};
use super::{Rig, binary};

/// The program and arguments of a daemon.
pub(super) fn of(rig: &Rig, host: &Host, daemon: Daemon) -> (PathBuf, Vec<String>) {
    match daemon {
        Daemon::Etcd => ("etcd".into(), etcd(rig, host)),
        Daemon::Nats => {
            let configuration = rig.host_dir(host).join("bus/nats.conf").display().to_string();
            let others = rig.control().into_iter().filter(|other| other != host);
            let route = |other: Host| format!("nats-route://{}", at(rig.net.address(other.octet()), NATS_PEERS));
            let routes: Vec<String> = others.map(route).collect();
            ("nats-server".into(), strings(&["--config", &configuration, "--routes", &routes.join(",")]))
        }
        Daemon::Control => (binary::path().into(), control(rig, host)),
        Daemon::Agent => (binary::path().into(), agent(rig, host)),
    }
}

fn etcd(rig: &Rig, host: &Host) -> Vec<String> {
    let dir = rig.host_dir(host);
    let pki = |name: &str| dir.join("quorum").join(name).display().to_string();
    let url = |host: &Host, port| format!("https://{}", at(rig.net.address(host.octet()), port));
    let members = rig.control();
    let cluster: Vec<String> =
        members.iter().map(|member| format!("{}={}", member.name(), url(member, ETCD_PEERS))).collect();
    let args = [
        ("--name", host.name()),
        ("--data-dir", dir.join("etcd/data").display().to_string()),
        ("--listen-client-urls", url(host, ETCD_CLIENTS)),
        ("--advertise-client-urls", url(host, ETCD_CLIENTS)),
        ("--listen-peer-urls", url(host, ETCD_PEERS)),
        ("--initial-advertise-peer-urls", url(host, ETCD_PEERS)),
        ("--initial-cluster", cluster.join(",")),
        ("--initial-cluster-state", "new".into()),
        ("--snapshot-count", "5000".into()),
        ("--trusted-ca-file", pki("authority.crt")),
        ("--cert-file", pki("member.crt")),
        ("--key-file", pki("member.key")),
        ("--peer-trusted-ca-file", pki("authority.crt")),
        ("--peer-cert-file", pki("member.crt")),
        ("--peer-key-file", pki("member.key")),
        ("--peer-cert-allowed-cn", "member".into()),
    ];
    let args = args.into_iter().flat_map(|(name, value)| [name.to_owned(), value]);
    let args = args.chain(crate::etcd::unit_flags());
    args.chain(strings(&["--client-cert-auth", "--peer-client-cert-auth", "--logger", "zap"])).collect()
}

/// The store URL that lists all etcd members.
pub fn store(rig: &Rig) -> String {
    let members = rig.control();
    let urls = members.iter().map(|host| format!("https://{}", at(rig.net.address(host.octet()), ETCD_CLIENTS)));
    format!("etcd:{}", urls.collect::<Vec<_>>().join(","))
}

/// The comma-separated addresses of all control hosts with this port.
fn all_at(rig: &Rig, port: u16) -> String {
    let control = rig.control();
    let all = control.iter().map(|host| at(rig.net.address(host.octet()), port));
    all.collect::<Vec<_>>().join(",")
}

fn control(rig: &Rig, host: &Host) -> Vec<String> {
    let address = rig.net.address(host.octet());
    let (rpc, join, api, name) = (at(address, RPC), at(address, JOIN), at(address, API), host.name());
    let (home, bootstrap, nats) = (rig.home(host).display().to_string(), all_at(rig, RPC), all_at(rig, NATS));
    let args = ["serve", "--home", &home, "--name", &name, "--rpc-listen", &rpc, "--listen", &api];
    strings(&[&args[..], &["--join-listen", &join, "--bootstrap", &bootstrap, "--nats", &nats, "--bus", "on"]].concat())
}

/// The arguments of a process that runs a single role.
pub fn single_role(rig: &Rig, host: &Host, role: &str, port: u16) -> Vec<String> {
    let address = rig.net.address(host.octet());
    let (home, bootstrap) = (rig.home(host).display().to_string(), all_at(rig, RPC));
    let args = ["serve", "--home", &home, "--roles", role, "--name", "only", "--rpc-listen", &at(address, port)];
    strings(&[&args[..], &["--listen", &at(address, API), "--bootstrap", &bootstrap]].concat())
}

fn agent(rig: &Rig, host: &Host) -> Vec<String> {
    let (name, home) = (host.name(), rig.home(host).display().to_string());
    let driver = if rig.shape.real { "qemu" } else { "fake" };
    let rpc = at(rig.net.address(host.octet()), RPC);
    strings(&["agent", "--home", &home, "--node", &name, "--driver", driver, "--rpc-listen", &rpc])
}

/// Creates the cell on its first host.
pub(super) fn init(rig: &Rig, host: &Host) -> Vec<String> {
    let listen = at(rig.net.address(host.octet()), API);
    let driver = if rig.shape.real { "qemu" } else { "fake" };
    strings(&["init", "--listen", &listen, "--driver", driver, "--store", &store(rig)])
}

/// Creates the key and certificate of an etcd member.
pub fn quorum_member(rig: &Rig, host: &Host) -> Vec<String> {
    let address = rig.net.address(host.octet()).to_string();
    let to = rig.host_dir(host).join("quorum").display().to_string();
    strings(&["quorum", "member", "--host", &address, "--to", &to])
}

/// Creates the key and certificate of a NATS server.
pub fn bus_server(rig: &Rig, host: &Host) -> Vec<String> {
    let address = rig.net.address(host.octet()).to_string();
    let to = rig.host_dir(host).join("bus").display().to_string();
    strings(&["bus", "server", "--host", &address, "--to", &to])
}

/// Creates a join token for a host.
pub(super) fn token(host: &Host) -> Vec<String> {
    let role = match host.kind {
        HostRole::Control => "control",
        HostRole::Node => "agent",
    };
    strings(&["token", "create", "--role", role, "--name", &host.name()])
}

/// Joins a host to the cell through another host.
pub(super) fn join(rig: &Rig, host: &Host, through: &Host, token: &str) -> Vec<String> {
    let join = at(rig.net.address(through.octet()), JOIN);
    strings(&["join", "--token", token, "--at", &join, "--name", &host.name()])
}

fn strings(args: &[&str]) -> Vec<String> {
    args.iter().map(|word| (*word).to_owned()).collect()
}
