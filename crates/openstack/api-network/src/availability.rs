//! How many addresses networks have, and how many are in use. Only administrators see it.

use networks::usage::{self, Addresses};
use networks::{NetError, NetResourceKind, Network, Subnet, plan};
use serde_json::{Value, json};

use crate::list::{Listable, Query};
use crate::resource::{ApiObject, Extension, Field, RenderContext, fields};

/// A network with the addresses of its subnets.
pub(crate) struct Availability {
    network: Network,
    subnets: Vec<(Subnet, Addresses)>,
}

impl Availability {
    /// Counts only subnets of the requested IP version.
    fn of(context: &RenderContext<'_>, network: Network, version: Option<&str>) -> Result<Availability, NetError> {
        let subnets = plan::subnets(context.reader, network.id)?.into_iter().map(|(subnet, _)| subnet);
        let subnets = subnets.filter(|subnet| version.is_none_or(|version| version == subnet.ip_version().to_string()));
        let counted = subnets.map(|subnet| Ok((usage::addresses(context.reader, &subnet)?, subnet)));
        let subnets = counted.map(|found| found.map(|(addresses, subnet)| (subnet, addresses)));
        Ok(Availability { network, subnets: subnets.collect::<Result<_, NetError>>()? })
    }
}

/// IPv6 ranges can have more addresses than JSON parsers can hold in an integer.
fn number(count: u128) -> Value {
    u64::try_from(count).map_or_else(|_| json!(count.to_string().parse::<f64>().ok()), Value::from)
}

impl ApiObject for Availability {
    const ONE: &'static str = "network_ip_availability";
    const MANY: &'static str = "network_ip_availabilities";
    const PATH: &'static str = "network-ip-availabilities";
    const EXTENSIONS: &'static [Extension] =
        &[("network-ip-availability", "Network IP Availability", "Addresses of networks, and how many are in use")];
    const FIELDS: &'static [&'static [Field<Availability>]] = &[
        fields![
            "network_id" => |it| it.network.id.to_string(),
            "network_name" => |it| it.network.standard.name,
            "tenant_id" => |it| it.network.standard.project.as_str(),
            "project_id" => |it| it.network.standard.project.as_str(),
            "total_ips" => |it| number(it.subnets.iter().map(|(_, addresses)| addresses.total).sum()),
            "used_ips" => |it| it.subnets.iter().map(|(_, addresses)| addresses.used).sum::<u64>(),
            "subnet_ip_availability" => |it| it.subnets.iter().map(shown).collect::<Vec<_>>(),
        ],
        &[Field::hidden("ip_version", |it, _| {
            Ok(it.subnets.iter().map(|(subnet, _)| Value::from(subnet.ip_version())).collect())
        })],
    ];
}

fn shown((subnet, addresses): &(Subnet, Addresses)) -> Value {
    json!({
        "subnet_id": subnet.id.to_string(),
        "subnet_name": subnet.standard.name,
        "ip_version": subnet.ip_version(),
        "cidr": subnet.cidr.to_string(),
        "total_ips": number(addresses.total),
        "used_ips": addresses.used,
    })
}

impl Listable for Availability {
    const KIND: NetResourceKind = NetResourceKind::Network;

    fn walk<'a>(
        context: &'a RenderContext<'a>,
        query: &Query,
        from: Option<&str>,
        back: bool,
    ) -> Result<Box<dyn Iterator<Item = Result<Availability, NetError>> + 'a>, NetError> {
        if !context.requester.admin {
            return Ok(Box::new(std::iter::empty()));
        }
        let version = query.only("ip_version").map(str::to_owned);
        let of = move |network| Availability::of(context, network, version.as_deref());
        if let Some(id) = query.only("network_id") {
            let found = Network::find(context, id)?.filter(|_| from.is_none());
            return Ok(Box::new(found.into_iter().map(of)));
        }
        let networks = Network::walk(context, query, from, back)?;
        Ok(Box::new(networks.map(move |network| of(network?))))
    }

    fn find(context: &RenderContext<'_>, id: &str) -> Result<Option<Availability>, NetError> {
        let network = if context.requester.admin { Network::find(context, id)? } else { None };
        network.map(|network| Availability::of(context, network, None)).transpose()
    }

    fn id_text(&self) -> String {
        self.network.id.to_string()
    }
}
