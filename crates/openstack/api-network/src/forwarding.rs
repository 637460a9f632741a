//! Port forwardings of floating IPs.

use api::body::{Any, Count, OrNull};
use networks::floating::TargetRequest;
use networks::floating::forwarding::{
    self as decide, Change, NewForwarding, PortForwarding, PortMapping, PortRange, Transport,
};
use networks::{FloatingIp, FloatingIpId, InputError, NetError, NetResourceKind, Plan, PortId, Requester, plan};
use serde_json::{Value, json};
use store::Reader;
use world::ids::uuid::Uuid;

use crate::kinds::{Id, Ip, Label, Project};
use crate::nested::{Nested, listable};
use crate::resource::{ApiObject, Field, fields};

/// The protocols that Neutron accepts besides TCP and UDP.
const OTHER_PROTOCOLS: [&str; 4] = ["dccp", "icmp", "ipv6-icmp", "sctp"];

/// A port forwarding with the id of its floating IP.
pub(crate) struct Forwarding {
    floating_ip: FloatingIpId,
    stored: PortForwarding,
}

impl ApiObject for Forwarding {
    const ONE: &'static str = "port_forwarding";
    const MANY: &'static str = "port_forwardings";
    const PATH: &'static str = "port_forwardings";
    const FIELDS: &'static [&'static [Field<Forwarding>]] = &[fields![
        "id" => |it| it.stored.id.to_string(),
        "protocol" => |it| it.stored.ports.protocol.name(),
        "external_port" => |it| it.stored.ports.external.only(),
        "external_port_range" => |it| it.stored.ports.external.to_string(),
        "internal_port" => |it| it.stored.ports.internal.only(),
        "internal_port_range" => |it| it.stored.ports.internal.to_string(),
        "internal_port_id" => |it| it.stored.target.port.to_string(),
        "internal_ip_address" => |it| it.stored.target.fixed.to_string(),
        "description" => |it| it.stored.description,
    ]];
}

listable!(Forwarding, PortForwarding);

/// A port forwarding as its floating IP shows it: each side has its port or its range.
pub(crate) fn summary(forwarding: &PortForwarding) -> Value {
    let PortForwarding { id, target, ports, .. } = forwarding;
    let mut shown = json!({
        "id": id.to_string(),
        "protocol": ports.protocol.name(),
        "internal_port_id": target.port.to_string(),
        "internal_ip_address": target.fixed.to_string(),
    });
    for (side, range) in [("external", ports.external), ("internal", ports.internal)] {
        match range.only() {
            Some(port) => shown[format!("{side}_port")] = json!(port),
            None => shown[format!("{side}_port_range")] = json!(range.to_string()),
        }
    }
    shown
}

api::body! {
    /// A port forwarding to create.
    pub(crate) struct PortForwardingCreate in "port_forwarding" / "port_forwardings" up to 100 {
        /// `tcp` or `udp`.
        "protocol" => protocol: Any,
        "external_port" => external: OrNull<Count<1, 65_535>>,
        /// `first:last`, instead of `external_port`.
        "external_port_range" => external_range: OrNull<Any>,
        "internal_port" => internal: OrNull<Count<1, 65_535>>,
        /// `first:last`, instead of `internal_port`. It must be as long as the external range.
        "internal_port_range" => internal_range: OrNull<Any>,
        /// The port to forward to.
        "internal_port_id" => port: Id<PortId>,
        /// An IPv4 address of that port. Default: its only one.
        "internal_ip_address" => fixed: OrNull<Ip>,
        "description" => description: Option<Label>,
        "project_id" => _project: Option<Project>,
        /// The old name of `project_id`.
        "tenant_id" => _tenant: Option<Project>,
    }
}

api::body! {
    /// Changes to a port forwarding.
    pub(crate) struct PortForwardingUpdate in "port_forwarding" {
        /// `tcp` or `udp`.
        "protocol" => protocol: Option<Any>,
        "external_port" => external: OrNull<Count<1, 65_535>>,
        /// `first:last`, instead of `external_port`.
        "external_port_range" => external_range: OrNull<Any>,
        "internal_port" => internal: OrNull<Count<1, 65_535>>,
        /// `first:last`, instead of `internal_port`. It must be as long as the external range.
        "internal_port_range" => internal_range: OrNull<Any>,
        /// The port to forward to.
        "internal_port_id" => port: Option<Id<PortId>>,
        /// An IPv4 address of that port.
        "internal_ip_address" => fixed: OrNull<Ip>,
        "description" => description: Option<Label>,
    }
}

/// A string without its quotes, or any other value as JSON.
fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn protocol(requested: &Value) -> Result<Transport, NetError> {
    match text(requested).to_ascii_lowercase().as_str() {
        "tcp" | "6" => Ok(Transport::Tcp),
        "udp" | "17" => Ok(Transport::Udp),
        other if OTHER_PROTOCOLS.contains(&other) => {
            Err(NetError::Unsupported(format!("port forwarding of the protocol {other}")))
        }
        other => Err(NetError::Invalid(format!("IP protocol '{other:.64}' is not supported. Use tcp or udp."))),
    }
}

/// The requested ports of one side, which may be given as a port, as a range, or as both if they agree.
fn ports(side: &str, port: Option<i64>, range: Option<&Value>) -> Result<Option<PortRange>, NetError> {
    let parse = |text: String| {
        let (first, last) = text.split_once(':').unwrap_or((&text, &text));
        let range = first.parse().ok().zip(last.parse().ok()).and_then(|(first, last)| PortRange::new(first, last));
        range.ok_or_else(|| {
            let name = if side == "external" { "external_port_range" } else { "internal_port_range" };
            InputError::of_attribute(name, format!("'{text:.64}' is not an ascending range in 1:65535"))
        })
    };
    match (port.map(|port| parse(port.to_string())).transpose()?, range.map(text).map(parse).transpose()?) {
        (Some(port), Some(range)) if port != range => {
            Err(NetError::Invalid(format!("{side}_port and {side}_port_range differ. Specify only one of them.")))
        }
        (port, range) => Ok(port.or(range)),
    }
}

fn mapping(new: &PortForwardingCreate) -> Result<PortMapping, NetError> {
    let required = |side: &str, port: Option<i64>, range: Option<&Value>| {
        ports(side, port, range)?.ok_or_else(|| NetError::Invalid(format!("Specify {side}_port or {side}_port_range.")))
    };
    Ok(PortMapping {
        protocol: protocol(&new.protocol)?,
        external: required("external", new.external, new.external_range.as_ref())?,
        internal: required("internal", new.internal, new.internal_range.as_ref())?,
    })
}

impl Nested for Forwarding {
    const PARENT: (&'static str, NetResourceKind) = ("floatingips", NetResourceKind::FloatingIp);
    type CreateBody = PortForwardingCreate;
    type UpdateBody = PortForwardingUpdate;

    fn uuid(&self) -> Uuid {
        *self.stored.id.as_uuid()
    }

    fn all(reader: &Reader<'_>, requester: &Requester, parent: Uuid) -> Result<Vec<Forwarding>, NetError> {
        let (FloatingIp { id, forwardings, .. }, _) =
            plan::visible::<FloatingIp>(reader, requester, &FloatingIpId::from_uuid(parent))?;
        Ok(forwardings.into_iter().map(|stored| Forwarding { floating_ip: id, stored }).collect())
    }

    fn is_like(&self, new: &PortForwardingCreate) -> bool {
        let own = self.stored.ports;
        mapping(new).is_ok_and(|new| (new.protocol, new.external) == (own.protocol, own.external))
    }

    fn create(plan: &mut Plan<'_>, parent: Uuid, new: &PortForwardingCreate) -> Result<Forwarding, NetError> {
        let (floating_ip, target) =
            (FloatingIpId::from_uuid(parent), TargetRequest { port: new.port, fixed: new.fixed });
        let new =
            NewForwarding { target, ports: mapping(new)?, description: new.description.clone().unwrap_or_default() };
        Ok(Forwarding { floating_ip, stored: decide::create(plan, floating_ip, new)? })
    }

    fn update(&self, plan: &mut Plan<'_>, changed: &PortForwardingUpdate) -> Result<Forwarding, NetError> {
        let change = Change {
            port: changed.port,
            fixed: changed.fixed,
            protocol: changed.protocol.as_ref().map(protocol).transpose()?,
            external: ports("external", changed.external, changed.external_range.as_ref())?,
            internal: ports("internal", changed.internal, changed.internal_range.as_ref())?,
            description: changed.description.clone(),
        };
        let stored = decide::update(plan, self.floating_ip, self.stored.id, change)?;
        Ok(Forwarding { floating_ip: self.floating_ip, stored })
    }

    fn delete(&self, plan: &mut Plan<'_>) -> Result<(), NetError> {
        decide::delete(plan, self.floating_ip, self.stored.id)
    }
}
