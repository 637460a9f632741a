//! The plan for one request: the state that it reads, its caller, and the transaction that it builds.
//!
//! A plan may cover several resources in one transaction (a server's ports, a bulk create), so it remembers its earlier
//! choices. Dropping it releases its picks; see [`crate::picks`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

use store::port::LIMITS;
use store::{CommitError, DecodeError, Key, Op, Reader, Record, Revision, Txn};
use world::ids::uuid::Uuid;
use world::{Wall, World};

use crate::error::{InputError, NetError};
use crate::keys;
use crate::kind::NetResourceKind;
use crate::name::{GroupId, Mac, NetworkId, ProjectId};
use crate::picks::{Picks, RequestPicks};
use crate::record::address_group::AddressGroup;
use crate::record::floating::FloatingIp;
use crate::record::group::SecurityGroup;
use crate::record::network::Network;
use crate::record::policy::{Object, ObjectKind};
use crate::record::pool::SubnetPool;
use crate::record::port::Port;
use crate::record::qos::QosPolicy;
use crate::record::router::Router;
use crate::record::scope::AddressScope;
use crate::record::subnet::Subnet;
use crate::record::trunk::Trunk;
use crate::sharing;
use crate::standard::{FINISHED_TAG, OwnedResource, Right, Standard};

/// Maximum preconditions and operations for one request. An idempotent request adds a few of its own.
const BULK_OPERATIONS_MAX: usize = LIMITS.operations - 6;
/// Maximum bytes of the records that one request writes. The rest is for keys and for an idempotency record.
const BULK_BYTES_MAX: usize = LIMITS.bytes - 48 * 1024;
/// The operations for entries of the recycle bin that a plan cannot foresee.
const SPARE_BIN_OPERATIONS: usize = 6;
/// Maximum tags per resource.
const TAGS_MAX: usize = 50;
/// Maximum characters per tag.
const TAG_CHARS_MAX: usize = 255;

/// The caller of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requester {
    /// The project.
    pub project: ProjectId,
    /// Whether the caller is an administrator, with access to all projects.
    pub admin: bool,
}

impl Requester {
    /// Whether the caller may change resources of `owner`.
    pub fn owns(&self, owner: &ProjectId) -> bool {
        self.admin || self.project == *owner
    }

    /// The project to which the caller's lists are limited. `None` for an administrator.
    pub fn scope(&self) -> Option<&ProjectId> {
        (!self.admin).then_some(&self.project)
    }

    /// The owner of a new resource, if the caller may create it for `requested`.
    pub(crate) fn owner_of_new(&self, requested: Option<ProjectId>) -> Result<ProjectId, NetError> {
        match requested {
            None => Ok(self.project.clone()),
            Some(project) if self.owns(&project) => Ok(project),
            Some(_) => Err(InputError::ForeignProject.into()),
        }
    }
}

macro_rules! owned {
    ($type:ident, $kind:ident $(, $shared:expr)? $(; network_owner: $rights:expr)?) => {
        impl OwnedResource for $type {
            const KIND: NetResourceKind = NetResourceKind::$kind;
            fn standard(&self) -> &Standard {
                &self.standard
            }
            fn standard_mut(&mut self) -> &mut Standard {
                &mut self.standard
            }
            $(fn is_shared_with(&self, reader: &Reader<'_>, project: &ProjectId) -> bool {
                let is_shared: fn(&Reader<'_>, &$type, &ProjectId) -> bool = $shared;
                is_shared(reader, self, project)
            })?
            $(fn grants(&self, reader: &Reader<'_>, project: &ProjectId, right: Right) -> bool {
                $rights.contains(&right) && owns_network(reader, self.network, project)
            })?
        }
    };
}

owned!(Network, Network, sharing::sees_network);
owned!(Subnet, Subnet, sees_subnet; network_owner: [Right::Change, Right::Delete]);
owned!(Port, Port, |reader, it, project| owns_network(reader, it.network, project); network_owner: [Right::Delete]);
owned!(SecurityGroup, SecurityGroup, |reader, it, project| {
    sharing::is_shared(reader, Object::SecurityGroup(it.id), project)
});
owned!(AddressGroup, AddressGroup, |reader, it, project| {
    sharing::is_shared(reader, Object::AddressGroup(it.id), project)
});
owned!(Router, Router);
owned!(FloatingIp, FloatingIp);
owned!(Trunk, Trunk);
owned!(QosPolicy, QosPolicy, |reader, it, project| {
    it.shared || sharing::is_shared(reader, Object::QosPolicy(it.id), project)
});
owned!(SubnetPool, SubnetPool, |reader, it, project| {
    it.shared || sharing::is_shared(reader, Object::SubnetPool(it.id), project)
});
owned!(AddressScope, AddressScope, |reader, it, project| {
    it.shared || sharing::is_shared(reader, Object::AddressScope(it.id), project)
});

fn owns_network(reader: &Reader<'_>, id: NetworkId, project: &ProjectId) -> bool {
    sharing::test_network(reader, id, |network| network.owner() == project)
}

fn sees_subnet(reader: &Reader<'_>, subnet: &Subnet, project: &ProjectId) -> bool {
    sharing::test_network(reader, subnet.network, |network| sharing::sees_network(reader, network, project))
}

/// Replaces a resource's tags.
pub fn set_tags<R: OwnedResource>(
    plan: &mut Plan<'_>,
    id: &R::Id,
    change: impl FnOnce(&mut BTreeSet<String>),
) -> Result<R, NetError> {
    let (mut record, revision) = permitted::<R>(plan.reader, plan.requester, id, Right::Delete)?;
    let before = record.standard().tags.clone();
    change_tags(&mut record.standard_mut().tags, change)?;
    if !record.standard().tags.is_subset(&before) {
        owned::<R>(plan.reader, plan.requester, id)?;
    }
    plan.save(&mut record, revision);
    Ok(record)
}

pub(crate) fn change_tags(
    tags: &mut BTreeSet<String>,
    change: impl FnOnce(&mut BTreeSet<String>),
) -> Result<(), NetError> {
    change(tags);
    if tags.len() > TAGS_MAX {
        let reason = format!("The number of tags exceed the per-resource limit of {TAGS_MAX}.");
        return Err(InputError::Request { resource: "tags", reason }.into());
    }
    if tags.iter().any(|tag| tag.is_empty() || tag.chars().count() > TAG_CHARS_MAX) {
        let text = format!("A tag has 1 to {TAG_CHARS_MAX} characters.");
        return Err(NetError::Invalid(text));
    }
    Ok(())
}

/// The record with `id`, if `requester` may see it.
pub fn visible<R: OwnedResource>(
    reader: &Reader<'_>,
    requester: &Requester,
    id: &R::Id,
) -> Result<(R, Revision), NetError> {
    let found = reader.get::<R>(id)?.filter(|(record, _)| is_visible(reader, requester, record));
    found.ok_or_else(|| NetError::missing(R::KIND, &id.to_string()))
}

/// [`visible`] from the view's cache of decoded records.
pub(crate) fn visible_cached<R: OwnedResource + Send + Sync>(
    reader: &Reader<'_>,
    requester: &Requester,
    id: &R::Id,
) -> Result<(Arc<R>, Revision), NetError> {
    let found = reader.shared::<R>(id)?.filter(|(record, _)| is_visible::<R>(reader, requester, record));
    found.ok_or_else(|| NetError::missing(R::KIND, &id.to_string()))
}

fn is_visible<R: OwnedResource>(reader: &Reader<'_>, requester: &Requester, record: &R) -> bool {
    requester.owns(record.owner()) || record.is_shared_with(reader, &requester.project)
}

/// The record with `id`, if `requester` may change it. A visible record of another project yields `Forbidden`.
pub fn owned<R: OwnedResource>(
    reader: &Reader<'_>,
    requester: &Requester,
    id: &R::Id,
) -> Result<(R, Revision), NetError> {
    permitted::<R>(reader, requester, id, Right::Change)
}

/// The same for any `right`.
pub fn permitted<R: OwnedResource>(
    reader: &Reader<'_>,
    requester: &Requester,
    id: &R::Id,
    right: Right,
) -> Result<(R, Revision), NetError> {
    let (record, revision) = visible::<R>(reader, requester, id)?;
    if requester.owns(record.owner()) || record.grants(reader, &requester.project, right) {
        Ok((record, revision))
    } else {
        Err(NetError::Forbidden(format!("the {} {id} belongs to another project", R::KIND)))
    }
}

/// Requires that a record keeps the expected `revision`, if one is given, until the plan is committed.
pub fn expect<R: OwnedResource>(plan: &mut Plan<'_>, id: &R::Id, revision: Option<u64>) -> Result<(), NetError> {
    let Some(expected) = revision else { return Ok(()) };
    // The change itself checks any further right.
    let (record, stored) = permitted::<R>(plan.reader, plan.requester, id, Right::Delete)?;
    let current = record.standard().revision;
    if current != expected {
        return Err(NetError::Changed { expected, current });
    }
    plan.txn.unchanged(record.key(), stored);
    Ok(())
}

/// Rejects the use of a resource whose addresses belong to another cloud.
pub(crate) fn refuse_staged<R: OwnedResource>(record: &R) -> Result<(), NetError> {
    if record.standard().is_staged() {
        let by = "it is being imported from another cloud. Wait until an operator has finished that";
        return Err(NetError::in_use(R::KIND, &Record::id(record), by));
    }
    Ok(())
}

/// The values that an import gives, and that a plan would otherwise draw.
#[derive(Debug, Default)]
pub(crate) struct GivenValues {
    /// The ids of the next resources, in the order of their creation.
    pub(crate) ids: VecDeque<Uuid>,
    /// The MAC address of a port whose request cannot name one.
    pub(crate) mac: Option<Mac>,
    /// Whether every physical network counts as configured.
    pub(crate) assumes_physnets: bool,
    /// The preferred VNI of a network or router.
    pub(crate) vni: Option<u32>,
    /// Whether the resource returns from the recycle bin, and not from another cloud.
    pub(crate) is_restore: bool,
}

/// The plan for one request.
pub struct Plan<'a> {
    /// The state that it reads.
    pub(crate) reader: &'a Reader<'a>,
    /// The source of randomness and wall time.
    pub(crate) world: &'a World,
    /// The caller.
    pub(crate) requester: &'a Requester,
    /// Its preconditions and changes.
    pub(crate) txn: Txn,
    pub(crate) picked: RequestPicks,
    /// The default security groups that this plan has looked up or created.
    pub(crate) defaults: BTreeMap<ProjectId, GroupId>,
    /// The addresses that it does not choose, although no port has them.
    pub(crate) avoided: BTreeSet<IpAddr>,
    /// Whether it only validates a request, so that its transaction may have any size.
    pub(crate) is_dry_run: bool,
    /// Set only by [`crate::import`] and [`crate::restore`].
    pub(crate) given: Option<GivenValues>,
    /// See [`Plan::bypass_bin`].
    pub(crate) bypasses_bin: bool,
}

impl<'a> Plan<'a> {
    /// An empty plan.
    pub fn new(reader: &'a Reader<'a>, world: &'a World, picks: &Picks, requester: &'a Requester) -> Plan<'a> {
        Plan {
            reader,
            world,
            requester,
            txn: Txn::new(),
            picked: picks.begin(),
            defaults: BTreeMap::new(),
            avoided: BTreeSet::new(),
            is_dry_run: false,
            given: None,
            bypasses_bin: false,
        }
    }

    /// Excludes its deletions from the recycle bin, because no user has requested them.
    pub fn bypass_bin(&mut self) {
        self.bypasses_bin = true;
    }

    /// Excludes `addresses` from those that it chooses for ports. A request may still name them.
    pub fn avoid(&mut self, addresses: impl IntoIterator<Item = IpAddr>) {
        self.avoided.extend(addresses);
    }

    /// The transaction, and the picks to keep until its outcome is known.
    pub fn finish(self) -> (Txn, RequestPicks) {
        (self.txn, self.picked)
    }

    /// The state that the plan reads.
    pub fn reader(&self) -> &'a Reader<'a> {
        self.reader
    }

    /// The caller.
    pub fn requester(&self) -> &'a Requester {
        self.requester
    }

    /// Creates each of `all` in one transaction. An error names the failing item, or how many fit.
    pub fn each<N, T>(
        &mut self,
        all: &[N],
        create: impl Fn(&mut Plan<'a>, &N) -> Result<T, NetError>,
    ) -> Result<Vec<T>, NetError> {
        let mut created = Vec::with_capacity(all.len());
        for (position, new) in all.iter().enumerate() {
            let one = create(self, new).map_err(|error| error.of_item(position, all.len()))?;
            if !self.is_dry_run && !created.is_empty() && self.is_oversized() {
                return Err(NetError::BulkTooLarge { requested: all.len(), fit: created.len() });
            }
            created.push(one);
        }
        Ok(created)
    }

    /// Whether the transaction has capacity for this many more preconditions and operations.
    pub(crate) fn has_capacity(&self, more: usize) -> bool {
        self.txn.operations() + self.count_bin_operations() + more <= BULK_OPERATIONS_MAX
    }

    /// The operations to leave for the entries of the recycle bin, so that a large deletion is retained in full.
    fn count_bin_operations(&self) -> usize {
        let is_in = |op: &Op, table: &str| op.key().as_bytes().starts_with(table.as_bytes());
        let deletes = |table| self.txn.ops.iter().filter(|op| matches!(op, Op::Delete(_)) && is_in(op, table)).count();
        // Most other connections refund quota, and share one entry per project.
        let refunds = self.txn.ops.iter().filter(|op| matches!(op, Op::Add { delta: ..0, .. })).count();
        if refunds == 0 || recycle_bin::retention(self.reader, &self.requester.project).is_none() {
            return 0;
        }
        deletes(Subnet::TABLE) + deletes(FloatingIp::TABLE) + refunds + SPARE_BIN_OPERATIONS
    }

    /// Whether the transaction has capacity for a record of this many bytes.
    pub(crate) fn has_space(&self, more: usize) -> bool {
        let bytes = |op: &Op| if let Op::Put(_, value) = op { value.len() } else { 0 };
        self.txn.ops.iter().map(bytes).sum::<usize>() + more <= BULK_BYTES_MAX
    }

    fn is_oversized(&self) -> bool {
        !self.has_capacity(0) || !self.has_space(0)
    }

    /// Validates `change`, which must allocate nothing, and returns whether it fits the transaction. The transaction
    /// stays as it is.
    pub fn fits<T>(&mut self, change: impl FnOnce(&mut Plan<'a>) -> Result<T, NetError>) -> Result<bool, NetError> {
        let before = self.txn.clone();
        let fits = change(self).map(|_| !self.is_oversized());
        self.txn = before;
        fits
    }

    /// Rejects the transaction if it exceeds a quota, as its commit would.
    pub(crate) fn check_quotas(&self) -> Result<(), NetError> {
        for op in &self.txn.ops {
            let Op::Add { key, delta, limit: Some(limit) } = op else { continue };
            let current = self.reader.counter(key);
            if *delta > 0 && current.saturating_add_signed(*delta) > *limit {
                let error = CommitError::OverLimit { key: key.clone(), current, delta: *delta, limit: *limit };
                return Err(NetError::of_commit(error));
            }
        }
        Ok(())
    }

    /// Merges a transaction that was planned on the same state.
    pub fn merge(&mut self, txn: Txn) {
        self.txn.merge(txn);
    }

    /// Requires that `key` stays unchanged: absent, or at its current revision.
    pub(crate) fn require_unchanged(&mut self, key: Key) {
        let revision = self.reader.revision_of(&key);
        self.txn.as_read(key, revision);
    }

    /// Writes a changed record that was read at `revision`, with a new revision number and update time.
    pub(crate) fn save<R: OwnedResource>(&mut self, record: &mut R, revision: Revision) {
        record.standard_mut().touch(self.now());
        self.txn.replace(record.key(), revision, record.encode());
    }

    /// Deletes a counter, which must still be zero at the commit.
    pub(crate) fn remove_counter(&mut self, key: Key) {
        self.txn.counter_is(key.clone(), 0);
        if self.reader.entry(&key).is_some() {
            self.txn.delete(key);
        }
    }

    /// A record as an earlier item of a bulk request has changed it, or else as it is `stored`. A transaction writes a
    /// key once, so that write is withdrawn, and the caller must write the record.
    pub(crate) fn take_planned<R: Record>(&mut self, stored: R) -> Result<R, NetError> {
        Ok(self.take_written(&stored.key())?.unwrap_or(stored))
    }

    /// Withdraws the write of `key`, and returns its record.
    pub(crate) fn take_written<R: Record>(&mut self, key: &Key) -> Result<Option<R>, NetError> {
        let Some(Op::Put(_, value)) = self.txn.ops.iter().find(|op| op.key() == key) else { return Ok(None) };
        let planned = R::decode(value)?;
        self.txn.ops.retain(|op| op.key() != key);
        Ok(Some(planned))
    }

    /// The id of a new resource.
    pub(crate) fn draw_id(&mut self) -> Uuid {
        let given = self.given.as_mut().and_then(|given| given.ids.pop_front());
        given.unwrap_or_else(|| world::ids::random_uuid(self.world))
    }

    /// Whether it imports or restores a resource, which has been admitted under the limits of its time.
    pub(crate) fn is_import(&self) -> bool {
        self.given.is_some()
    }

    /// Whether it restores from the recycle bin.
    pub(crate) fn is_restore(&self) -> bool {
        self.given.as_ref().is_some_and(|given| given.is_restore)
    }

    /// Whether it imports from another cloud. Unlike a restore, that may exceed quotas and use that cloud's addresses.
    pub(crate) fn is_takeover(&self) -> bool {
        self.is_import() && !self.is_restore()
    }

    /// Rejects a claim on addresses of `record` that another cloud may own.
    pub(crate) fn refuse_shared<R: OwnedResource>(&self, record: &R, consequence: &str) -> Result<(), NetError> {
        if self.is_takeover() || !record.standard().is_shared_with_source() {
            return Ok(());
        }
        let by = format!(
            "another cloud allocates from it too, so {consequence}. An operator sets its tag {FINISHED_TAG} when that has ended"
        );
        Err(NetError::in_use(R::KIND, &Record::id(record), by))
    }

    pub(crate) fn now(&self) -> Wall {
        self.world.wall()
    }

    /// A network on which the caller may create ports, required to stay unchanged until the commit. That includes its
    /// subnets, since ports get an address from each SLAAC subnet.
    pub(crate) fn usable_network(&mut self, id: NetworkId) -> Result<Arc<Network>, NetError> {
        let (network, revision) = usable(self.reader, self.requester, id)?;
        self.txn.unchanged(Network::key_of(&id), revision);
        Ok(network)
    }

    /// The subnets of a network, oldest first.
    pub(crate) fn subnets(&self, network: NetworkId) -> Result<Vec<(Subnet, Revision)>, NetError> {
        subnets(self.reader, network)
    }
}

/// The subnets of a network, oldest first.
pub fn subnets(reader: &Reader<'_>, network: NetworkId) -> Result<Vec<(Subnet, Revision)>, NetError> {
    let mut subnets = reader.by::<Subnet>(keys::SUBNETS, &keys::on(network)).collect::<Result<Vec<_>, _>>()?;
    subnets.sort_by_key(|(subnet, _)| (subnet.standard.created.sort_key(), subnet.id));
    Ok(subnets)
}

/// [`subnets`] from the view's cache of decoded records.
pub fn cached_subnets(reader: &Reader<'_>, network: NetworkId) -> Result<Vec<(Arc<Subnet>, Revision)>, NetError> {
    let mut subnets = reader.shared_by::<Subnet>(keys::SUBNETS, &keys::on(network)).collect::<Result<Vec<_>, _>>()?;
    subnets.sort_by_key(|(subnet, _)| (subnet.standard.created.sort_key(), subnet.id));
    Ok(subnets)
}

/// The network with `id`, if `requester` may create ports on it. External networks are visible to other projects, but
/// usable only through routers.
pub fn usable(reader: &Reader<'_>, requester: &Requester, id: NetworkId) -> Result<(Arc<Network>, Revision), NetError> {
    let (network, revision) = visible_cached::<Network>(reader, requester, &id)?;
    if !requester.owns(&network.standard.project) && !sharing::is_network_shared(reader, &network, &requester.project) {
        let text =
            format!("the network {id} is external: connect to it through a router, with a floating IP for each server");
        return Err(NetError::Forbidden(text));
    }
    Ok((network, revision))
}

/// The networks that a project may use: those that are shared with all or with it, and its own.
pub fn usable_networks(reader: &Reader<'_>, project: &ProjectId) -> Result<Vec<Network>, DecodeError> {
    let listed = [keys::SHARED, project.as_str()].map(|term| reader.by::<Network>(keys::NETWORKS, term));
    let named = sharing::list_ids(reader, ObjectKind::Network, project);
    let named = named.iter().filter_map(|id| reader.get::<Network>(&NetworkId::from_uuid(*id)).transpose());
    let mut networks: Vec<Network> = Vec::new();
    let mut known = BTreeSet::new();
    for found in listed.into_iter().flatten().chain(named) {
        let (network, _) = found?;
        if known.insert(network.id) {
            networks.push(network);
        }
    }
    Ok(networks)
}

/// Ports indexed under `term`.
pub fn ports(reader: &Reader<'_>, term: keys::PortTerm<'_>) -> Result<Vec<(Port, Revision)>, NetError> {
    Ok(reader.by::<Port>(keys::PORTS, &term.text()).collect::<Result<Vec<_>, _>>()?)
}
