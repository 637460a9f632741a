//! The ports reference page and the profiles for ufw, generated from the package's systemd units and the command line defaults.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use clap::CommandFactory;
use daemon::ceph::{DAEMON_PORTS, MONITOR_PORT};
use daemon::home::DEFAULT_LISTEN;
use driver::lease::PORT as LEASE_PORT;
use node_storage::EXPORT_PORTS;

use super::{NOTE, escaped, help};
use crate::args::Args;
use crate::service_certs::{NATS, NATS_PEERS};

/// The commands that listen, each with its unit.
const COMMANDS: [(&str, &str); 2] = [
    ("serve", include_str!("../../../../../packaging/systemd/mainstay-control.service")),
    ("agent", include_str!("../../../../../packaging/systemd/mainstay-agent.service")),
];
const ETCD: &str = include_str!("../../../../../packaging/systemd/mainstay-etcd.service");

/// The rules that the profiles cannot express.
const FIREWALLS: &str = r#"## Host firewalls

The package installs [profiles](mainstay.ufw) for ufw. On each host, with the subnet of the cell's hosts:

```sh
ufw allow "Mainstay API"
ufw allow from 10.0.0.0/24 to any app "Mainstay Cell"
ufw allow proto vrrp from 10.0.0.0/24           # for a virtual IP
ufw route allow in on br-lan out on br-lan      # for each bridge of a physical network, if br_netfilter filters it
```

Subscribers to events, and a Prometheus outside that subnet, need rules of their own. `mainstay status` and `mainstay explain` name a host whose
firewall drops WireGuard or VXLAN, and a bridge behind a forward chain whose policy drops its packets.

The encrypted overlay and the rules that restrict its senders are in a namespace, which the host's ruleset does not affect. In two cases they are on
the host, with a table `mainstay_*`: without encryption, and on a host that has not booted since `mainstay upgrade finish`, which also needs
`ufw allow in on msw+`. The agent restores that table after `nft flush ruleset`; if it is stopped at that moment, the table is missing until it starts.
"#;

/// The application profiles for ufw.
pub(super) fn ufw_profiles() -> String {
    let api = port_in(COMMANDS[0].1, "--listen").unwrap_or_default();
    let mut tcp: BTreeSet<String> = [NATS, NATS_PEERS].iter().map(ToString::to_string).collect();
    for unit in COMMANDS.map(|(_, unit)| unit).into_iter().chain([ETCD]) {
        // The plain metrics are on loopback.
        let options = unit.split_whitespace().filter(|word| word.starts_with("--") && word.contains("listen"));
        let options = options.filter(|option| !["--listen", "--metrics-listen"].contains(option));
        tcp.extend(options.filter_map(|option| port_in(unit, option)).map(str::to_owned));
    }
    tcp.insert(MONITOR_PORT.to_string());
    tcp.insert(LEASE_PORT.to_string());
    tcp.insert(format!("{}:{}", DAEMON_PORTS.start(), DAEMON_PORTS.end()));
    let tcp = Vec::from_iter(tcp).join(",");
    let first = EXPORT_PORTS.start;
    let last = EXPORT_PORTS.end - 1;
    let vxlan = find_vxlan_port();
    format!(
        "# Made by `cargo xtask docs`.\n\n\
         [Mainstay API]\ntitle=Mainstay API\ndescription=The OpenStack APIs and the console.\nports={api}/tcp\n\n\
         [Mainstay Cell]\ntitle=Mainstay cell\ndescription=Traffic between the hosts of a cell.\n\
         ports={tcp},{first}:{last}/tcp|{vxlan},{}/udp\n",
        vxlan + 1
    )
}

/// VXLAN has the port number of the agent's RPC, and WireGuard the next.
fn find_vxlan_port() -> u16 {
    port_in(COMMANDS[1].1, "--rpc-listen").and_then(|port| port.parse().ok()).unwrap_or_default()
}

/// The traffic that no option of its own describes.
fn describe_between_hosts() -> String {
    let first = EXPORT_PORTS.start;
    let last = EXPORT_PORTS.end - 1;
    let vxlan = find_vxlan_port();
    format!(
        "## Between hosts\n\n| port | protocol | purpose |\n| --- | --- | --- |\n\
         | {vxlan} | UDP | VXLAN of tenant networks, on the port number of the agent's `--rpc-listen` |\n\
         | {} | UDP | WireGuard, on the next port, unless `network.encryption` is off |\n\
         | {first} to {last} | TCP | NBD exports of volumes, and migrations, on all addresses of a node |\n\
         | {LEASE_PORT} | TCP | probes of a node with a lease, whose agent is silent |\n\
         | none | ICMP, ICMPv6 | probes of the paths between nodes |\n\
         | none | IP protocol 112 | VRRP between control hosts, for a virtual IP |\n\n",
        vxlan + 1
    )
}

pub(super) fn page() -> String {
    let mut page = format!(
        "# Ports\n\n{NOTE}The services of the Debian package listen on these ports. Options in `/etc/mainstay` [change them](../operator/configuration.md#services). \
         [install.md](../operator/install.md#ports) says which clients need which port.\n\nProcesses that are started by hand listen where the column \
         \"by hand\" says, and so does a cell that `mainstay up` or `mainstay dev` starts. Port 0 is any free port, which `mainstay status` \
         shows.\n\n| role | port | protocol | option | by hand | |\n| --- | --- | --- | --- | --- | --- |\n"
    );
    let args = Args::command();
    for (command, unit) in COMMANDS {
        let options = args.find_subcommand(command).into_iter().flat_map(|command| command.get_arguments());
        for option in options {
            let Some(long) = option.get_long().filter(|long| long.ends_with("listen")) else { continue };
            let (role, protocol) = listener(command, long);
            let port = port_in(unit, &format!("--{long}")).unwrap_or("none");
            let default = option.get_default_values().first().map(|value| value.to_string_lossy().into_owned());
            let default = default.or_else(|| (long == "listen").then(|| DEFAULT_LISTEN.to_owned()));
            let unset = if long == "metrics-tls-listen" { "any free port" } else { "none" };
            let by_hand = default.map_or_else(|| unset.to_owned(), |address| format!("`{address}`"));
            let text = escaped(&help(option));
            let _infallible = writeln!(page, "| {role} | {port} | {protocol} | `--{long}` | {by_hand} | {text} |");
        }
    }
    let etcd = |option: &str| port_in(ETCD, option).unwrap_or("none");
    let (first_daemon, last_daemon) = DAEMON_PORTS.into_inner();
    let between_hosts = describe_between_hosts();
    let (clients, peers) = (etcd("--listen-client-urls"), etcd("--listen-peer-urls"));
    let _infallible = write!(
        page,
        "\n## Other servers\n\nA cluster also runs etcd, and NATS and Ceph if you use them. All listen on TCP, and no option changes their ports.\n\n\
         | server | port | clients |\n| --- | --- | --- |\n\
         | etcd | {clients} | control processes |\n| etcd | {peers} | other members of etcd |\n\
         | NATS | {NATS} | control processes and subscribers |\n| NATS | {NATS_PEERS} | other servers of NATS |\n\
         | Ceph monitor | {MONITOR_PORT} | all hosts |\n| Ceph OSDs and manager | {first_daemon} to {last_daemon} | all hosts |\n\n\
         {between_hosts}{FIREWALLS}## For guests\n\nAgents answer the guests of their nodes: DHCP on UDP ports 67 and 547, DNS on port 53 over UDP and TCP, and metadata on TCP port \
         80. These ports are open only inside the guests' networks.\n"
    );
    page
}

/// The roles that listen on the address of a command's option, and their protocols.
fn listener(command: &str, option: &str) -> (&'static str, &'static str) {
    match (command, option) {
        ("agent", _) => ("agent", "TCP"),
        (_, "listen") => ("api", "TCP"),
        (_, "join-listen") => ("api, coordinator, scheduler or store", "TCP"),
        (_, "dns-listen") => ("names", "TCP, UDP"),
        (_, _) => ("every control role", "TCP"),
    }
}

/// The port that a unit sets for an option.
fn port_in<'unit>(unit: &'unit str, option: &str) -> Option<&'unit str> {
    let value = unit.split_whitespace().skip_while(|word| *word != option).nth(1)?;
    value.rsplit_once(':').map(|(_, port)| port)
}
