//! Networks.

use api::body::{Count, LenientBool, Nullable, OrEmpty, OrNull, Text, UnsupportedMember};
use api::schema::parse_bool;
use api::{Fault, OneOrMany};
use networks::network::{self as decide, Change, NewNetwork, SegmentChange};
use networks::plan::Plan;
use networks::policy::ObjectKind;
use networks::{NetError, Network, NetworkId, Networks, QosPolicyId, Requester, keys, plan, sharing};
use serde_json::Value;

use crate::edit::{Batch, Editable};
use crate::kinds::{Id, Label, Project, owner};
use crate::list::{Query, Source};
use crate::policy::list_visible;
use crate::provider::{self, Segment};
use crate::resource::{ApiObject, Extension, Field, RenderContext, Resource, fields, standard};
use crate::{scope, zone};

impl ApiObject for Network {
    const ONE: &'static str = "network";
    const MANY: &'static str = "networks";
    const PATH: &'static str = "networks";
    const EXTENSIONS: &'static [Extension] = &[
        ("external-net", "Neutron external network", "Networks with external connectivity"),
        ("net-mtu", "Network MTU", "The MTU of networks"),
        ("net-mtu-writable", "Network MTU (writable)", "The MTU of networks may be set"),
        ("network_availability_zone", "Network Availability Zone", "Availability zone hints for networks"),
        ("provider", "Provider Network", "Provider networks, by physical network and VLAN"),
    ];
    const FIELDS: &'static [&'static [Field<Network>]] = &[
        fields![
            "id" => |it| it.id.to_string(),
            "admin_state_up" => |it| it.admin_state_up,
            "mtu" => |it| it.mtu,
            "port_security_enabled" => |it| it.port_security,
            "dns_domain" => |it| it.dns_domain,
            "qos_policy_id" => |it| it.qos_policy.map(|id| id.to_string()),
            "router:external" => |it| it.external,
            "is_default" => |it| it.is_default,
            "availability_zone_hints" => |it| it.zone_hints,
            // A network exists wherever its servers are.
            "availability_zones" => |it| it.zone_hints,
            "shared" => |it, context| sharing::is_network_shared(context.reader, it, &context.requester.project),
            "status" => |_| "ACTIVE",
            "subnets" => |it, context| {
                let subnets = plan::subnets(context.reader, it.id)?;
                subnets.iter().map(|(subnet, _)| subnet.id.to_string()).collect::<Vec<_>>()
            },
            "ipv4_address_scope" => |it, context| scope::of_network(context, it.id, 4)?,
            "ipv6_address_scope" => |it, context| scope::of_network(context, it.id, 6)?,
        ],
        &provider::FIELDS,
        &standard(),
    ];

    /// Its VNI is a record of its own.
    fn needs_committed_state(requester: &Requester) -> bool {
        requester.admin
    }
}

impl Resource for Network {
    fn sources(context: &RenderContext<'_>, query: &Query) -> Result<Vec<Source>, NetError> {
        if let Some(one) = Source::by_id(query) {
            return Ok(vec![one]);
        }
        let project = context.requester.scope();
        if query.only("router:external").and_then(|text| parse_bool(&Value::from(text))) == Some(true) {
            return Ok(sharing::list_external_sources(context.reader, project));
        }
        let mut sources = list_visible(context, query, keys::NETWORKS, ObjectKind::Network);
        if let Some(project) = project {
            sources.push(Source::Term(keys::NETWORKS, keys::EXTERNAL.into()));
            sources.extend(sharing::list_sources(context.reader, ObjectKind::ExternalNetwork, project));
        }
        Ok(sources)
    }
}

api::body! {
    /// A network to create.
    pub(crate) struct NetworkCreate in "network" / "networks" up to 500 {
        "name" => name: Option<Label>,
        "description" => description: Option<Label>,
        "project_id" => project: Option<Project>,
        /// The old name of `project_id`.
        "tenant_id" => tenant: Option<Project>,
        "admin_state_up" => admin_state_up: Option<LenientBool>,
        /// Whether every project may use it. Administrators only.
        "shared" => shared: Option<LenientBool>,
        /// In bytes; 0 selects the default.
        "mtu" => mtu: OrNull<Count<0, 65_535>>,
        /// Default port security of its ports.
        "port_security_enabled" => port_security: Option<LenientBool>,
        /// Whether it is an external network. Administrators only.
        "router:external" => external: Option<LenientBool>,
        /// `flat` or `vlan`; requires the physical network. Administrators only.
        "provider:network_type" => network_type: OrNull<Text<0, 32>>,
        /// A physical network listed in `network.physnets`. Administrators only.
        "provider:physical_network" => physical_network: OrNull<Text<0, 64>>,
        /// The VLAN id. Administrators only.
        "provider:segmentation_id" => segmentation_id: OrNull<Count<0, 16_777_215>>,
        /// The provider attributes as a one-element list. Administrators only.
        "segments" => segments: OrEmpty<Segment>,
        "vlan_transparent" => _vlan_transparent: UnsupportedMember,
        /// The QoS policy of its ports. Default: the default policy of its project.
        "qos_policy_id" => qos_policy: OrNull<Id<QosPolicyId>>,
        /// The DNS domain of its ports, such as `example.org.`
        "dns_domain" => dns_domain: Option<Label>,
        /// Whether it is the default external network. Administrators only.
        "is_default" => is_default: Option<LenientBool>,
        "pvlan" => _pvlan: UnsupportedMember,
        /// Availability zones of the cell. A network is available in all zones regardless.
        "availability_zone_hints" => zones: OrEmpty<Label>,
    }
}

api::body! {
    /// Changes to a network.
    pub(crate) struct NetworkUpdate in "network" {
        "name" => name: Option<Label>,
        "description" => description: Option<Label>,
        "admin_state_up" => admin_state_up: Option<LenientBool>,
        /// Whether every project may use it. Administrators only.
        "shared" => shared: Option<LenientBool>,
        /// In bytes; 0 leaves it unchanged.
        "mtu" => mtu: OrNull<Count<0, 65_535>>,
        /// Default port security of new ports.
        "port_security_enabled" => port_security: Option<LenientBool>,
        /// Whether it is an external network. Administrators only.
        "router:external" => external: Option<LenientBool>,
        /// Accepted only with its current value. Administrators only.
        "provider:network_type" => network_type: OrNull<Text<0, 32>>,
        /// Accepted only with its current value. Administrators only.
        "provider:physical_network" => physical_network: OrNull<Text<0, 64>>,
        /// Another VLAN id, for a network without ports. Administrators only.
        "provider:segmentation_id" => segmentation_id: OrNull<Count<0, 16_777_215>>,
        "segments" => _segments: UnsupportedMember,
        "vlan_transparent" => _vlan_transparent: UnsupportedMember,
        /// The QoS policy of its ports; null removes it.
        "qos_policy_id" => qos_policy: Nullable<Id<QosPolicyId>>,
        /// The DNS domain of its ports, such as `example.org.`
        "dns_domain" => dns_domain: Option<Label>,
        /// Whether it is the default external network. Administrators only.
        "is_default" => is_default: Option<LenientBool>,
        "pvlan" => _pvlan: UnsupportedMember,
        /// Can be set only at creation.
        "availability_zone_hints" => _zones: UnsupportedMember,
    }
}

/// Neutron treats 0 as the default.
fn mtu(requested: Option<i64>) -> Option<u16> {
    requested.and_then(|mtu| u16::try_from(mtu).ok()).filter(|mtu| *mtu > 0)
}

impl Editable for Network {
    type CreateBody = OneOrMany<NetworkCreate>;
    type New = NewNetwork;
    type UpdateBody = NetworkUpdate;
    type Change = Change;

    const BEFORE_DELETE: &'static [Batch<NetworkId>] = &[decide::delete_floating_ip_batch, decide::delete_part_batch];

    fn parse_new(new: NetworkCreate, requester: &Requester, cloud: &Networks) -> Result<NewNetwork, Fault> {
        let defaults = NewNetwork::default();
        let named = Segment {
            network_type: new.network_type,
            physical_network: new.physical_network,
            segmentation_id: new.segmentation_id,
        };
        let provider = provider::requested(named, new.segments.unwrap_or_default(), requester)?;
        Ok(NewNetwork {
            name: new.name.unwrap_or_default(),
            description: new.description.unwrap_or_default(),
            project: owner(new.project, new.tenant)?,
            admin_state_up: new.admin_state_up.unwrap_or(defaults.admin_state_up),
            shared: new.shared.unwrap_or(defaults.shared),
            // Provider networks have no encapsulation overhead.
            mtu: mtu(new.mtu).or_else(|| provider.is_none().then(|| cloud.default_mtu())),
            port_security: new.port_security.unwrap_or(defaults.port_security),
            zone_hints: new.zones.unwrap_or_default(),
            dns_domain: new.dns_domain.unwrap_or_default(),
            external: new.external.unwrap_or(defaults.external),
            is_default: new.is_default.unwrap_or(defaults.is_default),
            provider,
            qos_policy: new.qos_policy,
        })
    }

    fn parse_change(changed: NetworkUpdate) -> Result<Change, Fault> {
        Ok(Change {
            name: changed.name,
            description: changed.description,
            admin_state_up: changed.admin_state_up,
            shared: changed.shared,
            mtu: mtu(changed.mtu),
            port_security: changed.port_security,
            dns_domain: changed.dns_domain,
            external: changed.external,
            is_default: changed.is_default,
            qos_policy: changed.qos_policy,
            // Clients also send empty values for attributes that they do not set.
            segment: SegmentChange {
                network_type: changed.network_type.filter(|name| !name.is_empty()),
                physical: changed.physical_network.filter(|name| !name.is_empty()),
                number: changed.segmentation_id.filter(|number| *number > 0),
            },
        })
    }

    fn create(plan: &mut Plan<'_>, all: &[NewNetwork]) -> Result<Vec<Network>, NetError> {
        plan.each(all, |plan, new| {
            zone::check_hints(plan.reader(), &new.zone_hints)?;
            decide::create(plan, new.clone())
        })
    }

    fn update(plan: &mut Plan<'_>, id: NetworkId, change: Change) -> Result<Network, NetError> {
        decide::update(plan, id, change)
    }

    fn delete(plan: &mut Plan<'_>, id: NetworkId) -> Result<(), NetError> {
        decide::delete(plan, id)
    }
}
