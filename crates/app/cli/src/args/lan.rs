//! The arguments of `mainstay lan`.

use std::net::IpAddr;

use ipnet::IpNet;

use super::host::parse_address;
use super::output::ClientArgs;

#[derive(Debug, clap::Args)]
pub struct LanArgs {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: LanCommand,
}

#[derive(Debug, clap::Subcommand)]
pub enum LanCommand {
    /// Bridge each node's NIC, one host at a time, and create a network for servers on the LAN or a VLAN.
    Connect(ConnectArgs),
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("addresses").required(true))]
pub struct ConnectArgs {
    /// The addresses for servers, which nothing else on the LAN uses: 10.0.0.100-10.0.0.199, or 10.0.0.100-199.
    #[arg(long, value_name = "FIRST-LAST", value_parser = parse_range, group = "addresses")]
    pub range: Option<AddressRange>,
    /// Leave the addresses to the site's DHCP server.
    #[arg(long, group = "addresses")]
    pub dhcp: bool,
    /// Tag the servers' frames with this VLAN id.
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(u32).range(1..=4094))]
    pub vlan: Option<u32>,
    /// The subnet of the range [default: that of the hosts].
    #[arg(long, value_name = "CIDR", conflicts_with = "dhcp")]
    pub subnet: Option<IpNet>,
    /// The site's router [default: that of the hosts, if it is in the subnet].
    #[arg(long, value_name = "IP", value_parser = parse_address, conflicts_with = "dhcp")]
    pub gateway: Option<IpAddr>,
    /// The DNS servers [default: those of the hosts].
    #[arg(long, value_name = "IP", value_parser = parse_address, value_delimiter = ',', conflicts_with = "dhcp")]
    pub dns: Vec<IpAddr>,
    /// The name of the network [default: lan, or vlan-ID].
    #[arg(long)]
    pub name: Option<String>,
    /// Let all projects use the network; with a range, also for routers and floating IPs.
    #[arg(long)]
    pub share: bool,
    /// The NIC or bond on each node [default: as last time, or else the one with the host's address].
    #[arg(long, alias = "nic", value_name = "NAME")]
    pub interface: Option<String>,
    /// Connect only these nodes.
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    pub node: Vec<String>,
    /// The name of the bridges in `network.physnets`.
    #[arg(long, value_name = "NAME", default_value = "lan")]
    pub physical_network: String,
    /// Make the changes. Without it, only the plan is shown.
    #[arg(long)]
    pub yes: bool,
    /// Only show the plan.
    #[arg(long, conflicts_with = "yes")]
    pub plan: bool,
}

/// It includes both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressRange {
    pub first: IpAddr,
    pub last: IpAddr,
}

#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not a range of addresses: write its first and its last one, such as 10.0.0.100-10.0.0.199")]
pub struct InvalidRange(String);

/// Parses the forms of DHCP servers and routers too: with a comma, a space, two dots or a typographic dash.
fn parse_range(text: &str) -> Result<AddressRange, InvalidRange> {
    let parse = || {
        let separated = text.replace("..", " ").replace(['-', '–', '—', ','], " ");
        let [first, last] = <[&str; 2]>::try_from(separated.split_whitespace().collect::<Vec<_>>()).ok()?;
        let first = parse_address(first).ok()?;
        let last = match (first, last.parse::<u8>()) {
            (IpAddr::V4(first), Ok(octet)) => {
                let [a, b, c, _] = first.octets();
                IpAddr::from([a, b, c, octet])
            }
            _ => parse_address(last).ok()?,
        };
        (first <= last && first.is_ipv4() == last.is_ipv4()).then_some(AddressRange { first, last })
    };
    parse().ok_or_else(|| InvalidRange(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_is_read_as_people_write_it() {
        let expected = AddressRange { first: [10, 0, 0, 100].into(), last: [10, 0, 0, 199].into() };
        for text in ["10.0.0.100-10.0.0.199", "10.0.0.100 – 199", "10.0.0.100,10.0.0.199", "10.0.0.100..10.0.0.199/24"]
        {
            assert_eq!(parse_range(text).unwrap(), expected);
        }
        assert!(
            ["10.0.0.0/24", "10.0.0.9-8", "10.0.0.1-fd00::1", "10.0.0.1-300"].iter().all(|it| parse_range(it).is_err())
        );
    }
}
