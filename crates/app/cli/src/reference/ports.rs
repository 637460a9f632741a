//! The ports reference page, generated from the package's systemd units and the command line defaults.

use std::fmt::Write as _;

use clap::CommandFactory;
use daemon::home::DEFAULT_LISTEN;

use super::{NOTE, escaped, help};
use crate::args::Args;
use crate::service_certs::{NATS, NATS_PEERS};

/// The commands that listen, each with its unit.
const COMMANDS: [(&str, &str); 2] = [
    ("serve", include_str!("../../../../../packaging/systemd/mainstay-control.service")),
    ("agent", include_str!("../../../../../packaging/systemd/mainstay-agent.service")),
];
const ETCD: &str = include_str!("../../../../../packaging/systemd/mainstay-etcd.service");

/// The traffic that no option of its own describes.
const BETWEEN_HOSTS: &str = "## Between hosts

| port | protocol | purpose |
| --- | --- | --- |
| 5010 | UDP | VXLAN of tenant networks, on the port number of the agent's `--rpc-listen` |
| 5011 | UDP | WireGuard, on the next port, unless `network.encryption` is off |
| 10809 to 14808 | TCP | NBD exports of volumes, and migrations, on all addresses of a node |
| none | ICMP, ICMPv6 | probes of the paths between nodes |
| none | IP protocol 112 | VRRP between control hosts, for a virtual IP |

## Host firewalls

`mainstay status` does not detect a firewall that breaks these rules.

- Accept input on the WireGuard device, `msw*`. VXLAN arrives there from IPv6 addresses outside the hosts' subnet.
- If `br_netfilter` is loaded, as by Docker, accept forwarding on the bridges of physical networks.
- Restart the agent after `nft flush ruleset`, which `nftables.service` runs. It removes the table that restricts VXLAN's senders.

";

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
    let (clients, peers) = (etcd("--listen-client-urls"), etcd("--listen-peer-urls"));
    let _infallible = write!(
        page,
        "\n## Other servers\n\nA cluster also runs etcd, and NATS if you use it. Both listen on TCP, and no option changes their ports.\n\n\
         | server | port | clients |\n| --- | --- | --- |\n\
         | etcd | {clients} | control processes |\n| etcd | {peers} | other members of etcd |\n\
         | NATS | {NATS} | control processes and subscribers |\n| NATS | {NATS_PEERS} | other servers of NATS |\n\n\
         {BETWEEN_HOSTS}## For guests\n\nAgents answer the guests of their nodes: DHCP on UDP ports 67 and 547, DNS on port 53 over UDP and TCP, and metadata on TCP port \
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
