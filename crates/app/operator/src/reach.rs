//! Explains whether one server or load balancer can reach another: queries the reachability model, and checks the
//! actual state on their hosts.

mod endpoint;
mod hosts;
mod site;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::IpAddr;

use networks::reach::{self, End, Obstacle, Permit, Reach, Traffic, TrafficPath};
use networks::trunk::Subport;
use networks::{NetError, Port, Router, SecurityGroup};
use proto::operator::v1 as wire;
use proto::operator::v1::reach_service_server::{ReachService, ReachServiceServer};
use store::Reader;
use tonic::{Request, Response, Status};

use self::endpoint::{Endpoint, failed};
use self::hosts::PortLocation;
use crate::context::{Operator, unavailable};

impl Operator {
    /// The gRPC service for reachability queries.
    pub fn reach(&self) -> ReachServiceServer<impl ReachService + use<>> {
        ReachServiceServer::new(self.clone())
    }
}

#[async_trait::async_trait]
impl ReachService for Operator {
    async fn explain_reach(
        &self,
        request: Request<wire::ExplainReachRequest>,
    ) -> Result<Response<wire::ExplainReachResponse>, Status> {
        let params = request.into_inner();
        let port = u16::try_from(params.port).map_err(|_| Status::invalid_argument("ports end at 65535"))?;
        let traffic = match (port, params.udp) {
            (0, false) => None,
            (0, true) => return Err(Status::invalid_argument("UDP needs a destination port: specify one")),
            (port, false) => Some(Traffic::Tcp(port)),
            (port, true) => Some(Traffic::Udp(port)),
        };
        let read = self.0.view.read(|reader| {
            let (from, to) = (Endpoint::find(reader, &params.from)?, Endpoint::find(reader, &params.to)?);
            // An unreadable node record is not treated as an obstacle.
            let apart = |here: &str, there: &str| {
                let isolated = nodes::underlay::apart(reader, &self.0.settings, (here, there)).ok().flatten();
                isolated.or_else(|| hosts::find_broken_path(reader, here, there, true))
            };
            let mut pairs = BTreeSet::new();
            let tries = tries(reader, &from, &to, traffic, &apart, &mut pairs).map_err(failed)?;
            let traffic = traffic.unwrap_or(Traffic::ping(false)).to_string();
            let (from, to) = (Some(from.summary), Some(to.summary));
            let hosts = hosts::describe_losses(reader, &pairs);
            Ok::<_, Status>((wire::ExplainReachResponse { from, to, traffic, tries, hosts }, pairs))
        });
        let (mut answer, pairs) = read.await.map_err(unavailable)??;
        answer.hosts.extend(hosts::differences(&self.0, &pairs).await);
        Ok(Response::new(answer))
    }
}

/// The result for each address of `to`, from the NIC of `from` that gets furthest. Port pairs that should be able to
/// communicate are added to `pairs`.
fn tries(
    reader: &Reader<'_>,
    from: &Endpoint,
    to: &Endpoint,
    traffic: Option<Traffic>,
    apart: &impl Fn(&str, &str) -> Option<String>,
    pairs: &mut BTreeSet<(PortLocation, PortLocation)>,
) -> Result<Vec<wire::Reach>, NetError> {
    if let Some(peer) = from.site_address {
        return site::try_ports(reader, to, End::To, peer, traffic, pairs);
    }
    if let Some(peer) = to.site_address {
        return site::try_ports(reader, from, End::From, peer, traffic, pairs);
    }
    let mut tries = Vec::new();
    for (port, target) in to.targets(reader)? {
        let traffic = traffic.unwrap_or(Traffic::ping(target.is_ipv6()));
        let mut best: Option<(IpAddr, &Port, Reach)> = None;
        for sender in from.senders(reader, target)? {
            let Some(source) = reach::source(reader, sender, target)? else { continue };
            let route = reach::find_route(reader, sender, source, port, target)?.ok();
            let gap = route.map(|route| site::find_gap(reader, sender, port, route.path, apart)).transpose()?.flatten();
            let found = reach::ask(reader, (sender, source), (port, target), traffic, |_, _| gap.clone())?;
            if best.as_ref().is_none_or(|(.., known)| progress(&found) > progress(known)) {
                best = Some((route.map_or(source, |route| route.source), sender, found));
            }
        }
        let Some((source, sender, found)) = best else {
            tries.push(wire::Reach {
                target: target.to_string(),
                because: vec![format!("{} has no address of this IP version", from.summary.name)],
                stopped_by_tenants: true,
                ..wire::Reach::default()
            });
            continue;
        };
        let because = explain(reader, (sender, source), (port, target), &found)?;
        let crosses_site = matches!(found, Reach::Yes { path: TrafficPath::Site | TrafficPath::Gateway(_), .. });
        let result = Attempt { source, target, traffic, found, because }.conclude(
            reader,
            to.balancer.as_ref(),
            &[sender, port],
        )?;
        if result.reached && crosses_site {
            // Neither host knows the other's port, and neither needs to.
            for end in [sender, port] {
                pairs.extend(PortLocation::of(reader, end)?.map(|location| (location.clone(), location)));
            }
        } else if result.reached {
            pairs.extend(PortLocation::of(reader, sender)?.zip(PortLocation::of(reader, port)?));
        }
        tries.push(result);
        tries.extend(forwarded(reader, from, (port, target), traffic)?);
    }
    Ok(tries)
}

/// The oracle's verdict for one pair of addresses.
struct Attempt {
    source: IpAddr,
    target: IpAddr,
    traffic: Traffic,
    found: Reach,
    because: Vec<String>,
}

impl Attempt {
    /// Adds the verdict of the destination's `balancer`, and the conditions that the guests of `ports` must meet.
    fn conclude(
        self,
        reader: &Reader<'_>,
        balancer: Option<&balancers::BalancerTree>,
        ports: &[&Port],
    ) -> Result<wire::Reach, NetError> {
        let Attempt { source, target, traffic, found, because } = self;
        let mut result = wire::Reach {
            source: source.to_string(),
            target: target.to_string(),
            reached: matches!(found, Reach::Yes { .. }),
            because,
            stopped_by_tenants: !matches!(found, Reach::Yes { .. } | Reach::No(Obstacle::OtherHost(_))),
        };
        if result.reached
            && let Some(tree) = balancer
            && let Some(verdict) = balancers::reach::verdict(reader, tree, source, traffic)?
        {
            (result.reached, result.stopped_by_tenants) = (verdict.is_served, !verdict.is_served);
            result.because.push(verdict.reason);
        }
        result.because.extend(ports.iter().filter_map(|port| {
            let Subport { parent, vlan, .. } = port.subport()?;
            Some(format!("port {} is a subport: its guest must use VLAN {vlan} on the NIC of port {parent}", port.id))
        }));
        if let Some(unknown) = [source, target].into_iter().find(IpAddr::is_unspecified) {
            result.because.push(format!(
                "{unknown} stands for an address from the site, so rules for its range were not counted"
            ));
        }
        Ok(result)
    }
}

/// The result for each floating IP that forwards `traffic` to the address `fixed` of the port `to`.
fn forwarded(
    reader: &Reader<'_>,
    from: &Endpoint,
    (to, fixed): (&Port, IpAddr),
    traffic: Traffic,
) -> Result<Vec<wire::Reach>, NetError> {
    let mut tries = Vec::new();
    for ip in networks::floating::list_to_port(reader, to.id)? {
        let (target, mut found) = (IpAddr::V4(ip.address), Vec::new());
        for sender in from.senders(reader, target)? {
            let Some(source) = reach::source(reader, sender, target)? else { continue };
            let answer = reach::ask_forwarded(reader, (sender, source), &ip, traffic)?;
            found.extend(
                answer
                    .filter(|(arrival, ..)| arrival.port == to.id && fixed == arrival.fixed)
                    .map(|(_, seen, reach)| (sender, seen, reach)),
            );
        }
        if let Some((sender, seen, reach)) = found.into_iter().max_by_key(|(.., reach)| progress(reach)) {
            let reach = site::check_uplink(reader, sender, reach)?;
            let reached = matches!(reach, Reach::Yes { .. });
            let stopped_by_tenants = !reached && !matches!(reach, Reach::No(Obstacle::OtherHost(_)));
            let mut because = vec![format!("{target} forwards {traffic} to port {}", to.id)];
            because.extend(explain(reader, (sender, seen), (to, target), &reach)?);
            let (source, target) = (seen.to_string(), target.to_string());
            tries.push(wire::Reach { source, target, reached, because, stopped_by_tenants });
        }
    }
    Ok(tries)
}

/// How far packets get.
fn progress(reach: &Reach) -> u8 {
    match reach {
        Reach::No(Obstacle::NoServer(_) | Obstacle::AdminDown(End::From)) => 0,
        Reach::No(Obstacle::NoRule(End::From)) => 1,
        Reach::No(Obstacle::NoRoute(_)) => 2,
        Reach::No(Obstacle::OtherHost(..)) => 3,
        Reach::No(Obstacle::AdminDown(End::To)) => 4,
        Reach::No(Obstacle::NoRule(End::To)) => 5,
        Reach::No(Obstacle::NoReplyRule(_)) => 6,
        Reach::Yes { .. } => 7,
    }
}

fn explain(
    reader: &Reader<'_>,
    (from, source): (&Port, IpAddr),
    (to, target): (&Port, IpAddr),
    reach: &Reach,
) -> Result<Vec<String>, NetError> {
    let port = |end: &End| match end {
        End::From => from.id,
        End::To => to.id,
    };
    Ok(match reach {
        Reach::Yes { out, path, into } => {
            let router = |id| Ok::<_, NetError>(named(reader.get::<Router>(&id)?.map(|(it, _)| it.standard.name), &id));
            let path = match path {
                TrafficPath::Direct => "they share a network".to_owned(),
                TrafficPath::Site => site::SITE_PATH.to_owned(),
                TrafficPath::Gateway(id) => {
                    format!("the router {} sends it to the site's network, from {source}", router(*id)?)
                }
                TrafficPath::Routed { there, back } if there == back => {
                    format!("the router {} joins their networks", router(*there)?)
                }
                TrafficPath::Routed { there, back } => {
                    format!("the router {} routes the requests, {} the replies", router(*there)?, router(*back)?)
                }
            };
            vec![permit(reader, from, out, "out")?, path, permit(reader, to, into, "in")?]
        }
        Reach::No(obstacle) => vec![match obstacle {
            Obstacle::NoServer(end) => format!("the server or load balancer of port {} is on no host yet", port(end)),
            Obstacle::AdminDown(end) => format!("port {} or its network is switched off (admin_state_up)", port(end)),
            Obstacle::NoRule(End::From) => format!("no rule of the groups of port {} lets it out to {target}", from.id),
            Obstacle::NoRule(End::To) => format!("no rule of the groups of port {} lets it in from {source}", to.id),
            Obstacle::NoReplyRule(End::From) => {
                format!("the groups of port {} are stateless, and no rule lets the replies in from {target}", from.id)
            }
            Obstacle::NoReplyRule(End::To) => {
                format!("the groups of port {} are stateless, and no rule lets the replies out to {source}", to.id)
            }
            Obstacle::NoRoute(End::From) => {
                format!("no enabled router connects the subnet of {source} to {target}")
            }
            Obstacle::NoRoute(End::To) => {
                format!("no enabled router routes the replies, from the subnet of {target} to {source}")
            }
            Obstacle::OtherHost(why) => why.clone(),
        }],
    })
}

fn permit(reader: &Reader<'_>, port: &Port, permit: &Permit, direction: &str) -> Result<String, NetError> {
    Ok(match permit {
        Permit::Unsecured if port.balancer().is_some() => {
            format!("{direction}: the port of a load balancer passes all traffic")
        }
        Permit::Unsecured => format!("{direction}: the port has no port security"),
        Permit::Rule(group, rule) => {
            let group = named(reader.get::<SecurityGroup>(group)?.map(|(it, _)| it.standard.name), group);
            format!("{direction}: by the rule {rule} of the group {group}")
        }
    })
}

/// A resource's name, or its id if it has none.
fn named(name: Option<String>, id: &impl std::fmt::Display) -> String {
    name.filter(|name| !name.is_empty()).unwrap_or_else(|| id.to_string())
}
