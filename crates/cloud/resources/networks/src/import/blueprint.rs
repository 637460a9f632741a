//! The record that an import wants, and access to its stored counterpart.

use store::{Reader, Record, Revision};
use world::ids::uuid::Uuid;

use crate::error::NetError;
use crate::plan::Plan;
use crate::record::address_group::AddressGroup;
use crate::record::floating::FloatingIp;
use crate::record::group::SecurityGroup;
use crate::record::network::Network;
use crate::record::policy::Object;
use crate::record::pool::SubnetPool;
use crate::record::port::Port;
use crate::record::qos::QosPolicy;
use crate::record::router::Router;
use crate::record::scope::AddressScope;
use crate::record::subnet::Subnet;
use crate::standard::{OwnedResource, Standard};
use crate::trunk::{NewSubport, Trunk};

/// A resource as it is to be stored, or a part that can be added only after other resources.
#[derive(Clone, Debug)]
pub enum Blueprint {
    /// An address scope.
    AddressScope(AddressScope),
    /// A subnet pool.
    SubnetPool(SubnetPool),
    /// A QoS policy with its rules.
    QosPolicy(QosPolicy),
    /// An address group.
    AddressGroup(AddressGroup),
    /// A security group, apart from its rules.
    SecurityGroup(SecurityGroup),
    /// The rules of a security group. They are separate, because groups may refer to each other.
    Rules(SecurityGroup),
    /// A network.
    Network(Network),
    /// A subnet.
    Subnet(Subnet),
    /// A port. A router's interface is attached with it, and any other port by the import of its device.
    Port(Port),
    /// A trunk.
    Trunk {
        /// Its record.
        trunk: Trunk,
        /// Its subports.
        subports: Vec<NewSubport>,
    },
    /// A router, apart from its interfaces and routes.
    Router {
        /// Its record.
        router: Router,
        /// The port of its gateway.
        gateway_port: Option<Box<Port>>,
    },
    /// The routes of a router. They are separate, because they need its interfaces.
    Routes(Router),
    /// A floating IP with its association or its port forwardings.
    FloatingIp(FloatingIp),
}

impl Blueprint {
    /// The wanted standard attributes.
    pub fn standard(&self) -> &Standard {
        self.record().wanted_standard()
    }

    /// The standard attributes of the stored record with its id.
    pub fn read_stored(&self, reader: &Reader<'_>) -> Result<Option<Standard>, NetError> {
        self.record().read_standard(reader)
    }

    /// Whether another blueprint creates and removes its record.
    pub fn is_part(&self) -> bool {
        matches!(self, Blueprint::Rules(_) | Blueprint::Routes(_))
    }

    pub(super) fn record(&self) -> &dyn AnyRecord {
        match self {
            Blueprint::AddressScope(scope) => scope,
            Blueprint::SubnetPool(pool) => pool,
            Blueprint::QosPolicy(policy) => policy,
            Blueprint::AddressGroup(group) => group,
            Blueprint::SecurityGroup(group) | Blueprint::Rules(group) => group,
            Blueprint::Network(network) => network,
            Blueprint::Subnet(subnet) => subnet,
            Blueprint::Port(port) => port,
            Blueprint::Trunk { trunk, .. } => trunk,
            Blueprint::Router { router, .. } | Blueprint::Routes(router) => router,
            Blueprint::FloatingIp(ip) => ip,
        }
    }

    /// Its name in RBAC policies, if it can be shared.
    pub fn object(&self) -> Option<Object> {
        match self {
            Blueprint::AddressScope(scope) => Some(Object::AddressScope(scope.id)),
            Blueprint::SubnetPool(pool) => Some(Object::SubnetPool(pool.id)),
            Blueprint::QosPolicy(policy) => Some(Object::QosPolicy(policy.id)),
            Blueprint::AddressGroup(group) => Some(Object::AddressGroup(group.id)),
            Blueprint::SecurityGroup(group) => Some(Object::SecurityGroup(group.id)),
            Blueprint::Network(network) => Some(Object::Network(network.id)),
            Blueprint::Rules(_)
            | Blueprint::Subnet(_)
            | Blueprint::Port(_)
            | Blueprint::Trunk { .. }
            | Blueprint::Router { .. }
            | Blueprint::Routes(_)
            | Blueprint::FloatingIp(_) => None,
        }
    }
}

/// A wanted record of any type.
pub(super) trait AnyRecord {
    fn wanted_standard(&self) -> &Standard;
    fn read_standard(&self, reader: &Reader<'_>) -> Result<Option<Standard>, NetError>;
    fn edit_standard(&self, plan: &mut Plan<'_>, change: &dyn Fn(&mut Standard)) -> Result<(), NetError>;
}

impl<R: OwnedResource> AnyRecord for R {
    fn wanted_standard(&self) -> &Standard {
        self.standard()
    }

    fn read_standard(&self, reader: &Reader<'_>) -> Result<Option<Standard>, NetError> {
        Ok(reader.get_by_text::<R>(&Record::id(self))?.map(|(stored, _)| stored.standard().clone()))
    }

    fn edit_standard(&self, plan: &mut Plan<'_>, change: &dyn Fn(&mut Standard)) -> Result<(), NetError> {
        edit(plan, self, |_, stored| {
            change(stored.standard_mut());
            Ok(())
        })
    }
}

/// The stored record with the id of `wanted`.
pub(super) fn read<R: OwnedResource>(reader: &Reader<'_>, wanted: &R) -> Result<(R, Revision), NetError> {
    let id = Record::id(wanted);
    reader.get_by_text::<R>(&id)?.ok_or_else(|| NetError::missing(R::KIND, &id))
}

/// Changes that record, which this plan may have created or changed already.
pub(crate) fn edit<R: OwnedResource>(
    plan: &mut Plan<'_>,
    wanted: &R,
    change: impl FnOnce(&mut Plan<'_>, &mut R) -> Result<(), NetError>,
) -> Result<(), NetError> {
    let mut record = match plan.take_written::<R>(&wanted.key())? {
        Some(planned) => planned,
        None => read(plan.reader, wanted)?.0,
    };
    change(plan, &mut record)?;
    plan.require_unchanged(record.key());
    plan.txn.put(record.key(), record.encode());
    Ok(())
}

/// Gives the next resource that `plan` creates its id.
pub(crate) fn give_id(plan: &mut Plan<'_>, id: &Uuid) {
    plan.given.get_or_insert_default().ids.push_back(*id);
}
