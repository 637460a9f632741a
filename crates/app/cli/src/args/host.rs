//! Arguments of `mainstay host`.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use daemon::flag_values::parse_ttl;

use super::output::OutputArgs;
use super::remote::RemoteArgs;

#[derive(Debug, clap::Args)]
pub struct HostArgs {
    #[command(flatten)]
    pub format: OutputArgs,
    #[command(subcommand)]
    pub command: HostCommand,
}

#[derive(Debug, clap::Subcommand)]
pub enum HostCommand {
    /// Run a cell on this host as services: a new cell, or the one of `mainstay up` with its servers.
    #[command(alias = "init")]
    Setup(SetupArgs),
    /// Print the line that joins each new host. Before the second control host, convert the store to etcd.
    Add(AddArgs),
    /// Join this host to a cell, with a line that `mainstay host add` has printed.
    Join(HostJoinArgs),
    /// List the hosts of the cell.
    List(RemoteArgs),
    /// Show a host, and the files that its replacement would receive.
    Show {
        /// The name of the host.
        #[arg(value_parser = parse_name)]
        name: String,
    },
    /// Remove another host: its node, its control process and its etcd member. Its settings remain for a replacement.
    Remove(RemoveArgs),
    /// Move this host's services and its etcd member to another of its addresses. Its guests keep running.
    SetAddress {
        /// The new address, which the host already has.
        #[arg(value_name = "IP", value_parser = parse_address)]
        address: IpAddr,
    },
    /// Drain, update and reboot hosts, one at a time. It stops at the first failure, and continues if this command ends.
    Reboot(RebootArgs),
    /// Store this host's settings files in the cell. A service does that after each change.
    Save,
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("hosts").required(true).args(["names", "all", "cancel"]))]
pub struct RebootArgs {
    /// The hosts.
    #[arg(value_delimiter = ',', value_parser = parse_name)]
    pub names: Vec<String>,
    /// All hosts of the cell.
    #[arg(long)]
    pub all: bool,
    /// End the reboots that this host has begun. A drained node stays drained.
    #[arg(long)]
    pub cancel: bool,
    #[command(flatten)]
    pub consent: super::disks::Consent,
}

/// A check that an operator may skip.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Check {
    /// The services' ports are free and reachable.
    Ports,
    /// The clock agrees with the cell's.
    Clock,
    /// The network carries packets of the size `network.mtu`.
    Mtu,
}

#[derive(Clone, Debug, clap::Args)]
pub struct MachineArgs {
    /// The address at which other hosts reach this one [default: detected].
    #[arg(long, value_name = "IP", value_parser = parse_address)]
    pub address: Option<IpAddr>,
    /// Continue although these checks fail.
    #[arg(long, value_name = "CHECK", value_delimiter = ',', ignore_case = true)]
    pub skip_check: Vec<Check>,
    /// Let `mainstay lan connect` change this host's network configuration.
    #[arg(long)]
    pub allow_network_changes: bool,
}

#[derive(Debug, clap::Args)]
pub struct SetupArgs {
    /// The name of this host in the cell [default: its hostname].
    #[arg(long, value_parser = parse_name)]
    pub name: Option<String>,
    /// The name of a new cell, a DNS name. It is in every certificate and never changes [default: a generated name].
    #[arg(long, value_name = "DNS_NAME")]
    pub cell: Option<String>,
    /// A free address in this host's subnet, at which the API stays reachable when a control host fails.
    #[arg(long, alias = "vip", value_name = "IP", value_parser = parse_address)]
    pub virtual_ip: Option<IpAddr>,
    /// The home of the cell to adopt [default: that of `mainstay up`, if it exists].
    #[arg(long, value_name = "DIR")]
    pub from: Option<PathBuf>,
    /// Run no VMs on this host.
    #[arg(long)]
    pub no_node: bool,
    /// After a restore: if this host's node has lost its home, confirm that its disks are lost and its old machine is off.
    #[arg(long, conflicts_with = "no_node")]
    pub replace_node: bool,
    #[command(flatten)]
    pub machine: MachineArgs,
}

/// The services of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum HostRole {
    /// The APIs, an etcd member and VMs.
    Control,
    /// Only VMs.
    #[value(alias = "agent", alias = "compute")]
    Node,
    /// The APIs and an etcd member, without VMs.
    ControlOnly,
}

#[derive(Debug, clap::Args)]
pub struct AddArgs {
    /// The names of the new hosts. A removed host's name gives its settings to the new one.
    #[arg(required = true, value_delimiter = ',', value_parser = parse_name)]
    pub names: Vec<String>,
    /// The role of these hosts [default: that of the host which it replaces, or else control].
    #[arg(long, ignore_case = true)]
    pub role: Option<HostRole>,
    /// How long the lines are valid, at most 30d.
    #[arg(long, default_value = "1h", value_parser = parse_ttl)]
    pub ttl: Duration,
    /// Discard the settings of the removed host, for example because it was compromised.
    #[arg(long)]
    pub fresh: bool,
}

#[derive(Debug, clap::Args)]
pub struct HostJoinArgs {
    /// The token. Other users of this host cannot see it in the environment variable.
    #[arg(env = "MAINSTAY_JOIN_TOKEN", hide_env_values = true, required = true)]
    pub token: Vec<String>,
    /// Refuse a token that is for a host of another name.
    #[arg(long, value_parser = parse_name)]
    pub name: Option<String>,
    /// Put this NIC or bond into the bridge of the cell's LAN; `auto`: the one with the host's address.
    #[arg(long, value_name = "INTERFACE", requires = "allow_network_changes")]
    pub lan: Option<String>,
    /// Join the Ceph cluster of `mainstay storage setup`.
    #[arg(long)]
    pub storage: bool,
    #[command(flatten)]
    pub machine: MachineArgs,
}

#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    /// The name of the host.
    #[arg(value_parser = parse_name)]
    pub name: String,
    /// Confirm that the host is off for good. Its servers on shared storage start elsewhere, and its own disks are lost.
    #[arg(long)]
    pub powered_off: bool,
    /// Remove it even if it has servers, or the only copy of data.
    #[arg(long)]
    pub force: bool,
    /// Retain its node.
    #[arg(long)]
    pub control_only: bool,
    /// Also delete its saved settings, since no host will replace it.
    #[arg(long, conflicts_with = "control_only")]
    pub discard_settings: bool,
}

/// An invalid argument.
#[derive(Debug, thiserror::Error)]
pub enum InvalidInput {
    #[error("{0:?} cannot be the name of a host: use its short name, of letters, digits and hyphens")]
    Name(String),
    #[error("{0:?} is not an IP address: give one without a port, such as 10.0.0.1")]
    Address(String),
    #[error("other hosts cannot connect to {0}: give an address in their network")]
    Unreachable(IpAddr),
}

/// Parses a hostname in any letter case, with or without its domain.
pub fn parse_name(text: &str) -> Result<String, InvalidInput> {
    let text = text.trim();
    let name = text.split('.').next().unwrap_or_default().to_ascii_lowercase();
    let is_name = text.parse::<IpAddr>().is_err() && members::decide::check(pki::Role::Agent, &name).is_ok();
    if is_name { Ok(name) } else { Err(InvalidInput::Name(text.to_owned())) }
}

/// Parses an address, also in brackets or with the prefix length that `ip address` prints.
pub fn parse_address(text: &str) -> Result<IpAddr, InvalidInput> {
    let bare = text.trim().trim_start_matches('[').trim_end_matches(']');
    let parsed = bare.parse::<IpAddr>().or_else(|_| bare.parse::<ipnet::IpNet>().map(|network| network.addr()));
    let address = parsed.map_err(|_| InvalidInput::Address(text.to_owned()))?.to_canonical();
    let is_link_local = matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local());
    if address.is_unspecified() || address.is_multicast() || is_link_local {
        return Err(InvalidInput::Unreachable(address));
    }
    Ok(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_addresses_are_normalized() {
        assert_eq!(parse_name("C2.Example.org").unwrap(), "c2");
        assert!(["10.0.0.2", "c_2", "", "root@c2"].iter().all(|text| parse_name(text).is_err()));
        assert_eq!(parse_address("10.0.0.2/24").unwrap().to_string(), "10.0.0.2");
        assert_eq!(parse_address("[FD00::2]").unwrap().to_string(), "fd00::2");
        assert!(["0.0.0.0", "fe80::1", "10.0.0.2:5000", "c2"].iter().all(|text| parse_address(text).is_err()));
    }
}
