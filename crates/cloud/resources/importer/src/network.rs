//! Imports networks, ports, routers, security groups and their related resources, through [`networks::import`].
//!
//! A shared resource exists in both clouds. It is live at once, is never withdrawn, and follows the source until its
//! project is enabled here.

mod dependencies;
mod relations;
mod release;
mod restore;

use auth::ProjectId;
use identity::record::Project;
use networks::address::Pool;
use networks::import::{self, Blueprint, ImportRequest};
use networks::quota::{self, Quota};
use networks::{ImportState, NetError, Network, Picks, Plan, Policy, PoolError, Requester, RoutingError, SubnetId};
use store::{Reader, Record, Txn};
use telemetry::Cx;

use crate::action::{Action, Presence};
use crate::error::ImportError;
use crate::journal;
use crate::key::{ItemKind, Key};
use crate::services::Services;

pub(crate) use restore::list_restorable;

/// An item of the network service.
#[derive(Clone, Debug)]
pub enum Item {
    /// A resource.
    Resource(Box<ResourceItem>),
    /// A project's limits. They may be below its usage.
    Quota(Quota),
    /// Addresses of a shared subnet that the source no longer allocates.
    Addresses(AddressItem),
}

/// A network, a port, or another resource with a record.
#[derive(Clone, Debug)]
pub struct ResourceItem {
    /// Its record.
    pub blueprint: Blueprint,
    /// The RBAC policies that share it.
    pub policies: Vec<Policy>,
    /// Whether it stays in use in the source.
    pub is_shared: bool,
    /// The needs that its record does not name, such as the interfaces behind a floating IP.
    pub prerequisites: Vec<Key>,
}

/// Addresses for the allocation pools of a subnet.
#[derive(Clone, Debug)]
pub struct AddressItem {
    /// Its id in the manifest.
    pub id: String,
    /// The subnet.
    pub subnet: SubnetId,
    /// The subnet's project.
    pub owner: ProjectId,
    /// The addresses.
    pub ranges: Vec<Pool>,
    /// Whether imported ports have them. Then a rollback returns them, so the pools get them only at the commit.
    pub is_in_use: bool,
}

impl Item {
    /// A project's resource without RBAC policies.
    pub fn new(blueprint: Blueprint) -> Item {
        Item::Resource(Box::new(ResourceItem {
            blueprint,
            policies: Vec::new(),
            is_shared: false,
            prerequisites: Vec::new(),
        }))
    }

    /// Its name in a manifest.
    pub fn key(&self) -> Key {
        match self {
            Item::Resource(item) => dependencies::to_key(&item.blueprint),
            Item::Quota(quota) => Key::new(ItemKind::NetworkQuota, &quota.project),
            Item::Addresses(item) => Key::new(ItemKind::AddressRange, &item.id),
        }
    }

    /// The items that precede it.
    pub fn needs(&self) -> Vec<Key> {
        match self {
            Item::Resource(item) => [dependencies::list_needs(&item.blueprint), item.prerequisites.clone()].concat(),
            Item::Quota(quota) => vec![Key::new(ItemKind::Project, &quota.project)],
            Item::Addresses(item) => vec![Key::new(ItemKind::Subnet, item.subnet)],
        }
    }
}

impl ResourceItem {
    fn to_requester(&self) -> Requester {
        to_requester(&self.blueprint.standard().project)
    }

    fn to_request(&self, services: &Services) -> ImportRequest<'_> {
        ImportRequest {
            blueprint: &self.blueprint,
            policies: &self.policies,
            state: if self.is_shared { ImportState::Shared } else { ImportState::Staged },
            assumes_physnets: services.is_rehearsal,
        }
    }

    fn find_occupant(&self, reader: &Reader<'_>) -> Result<Occupant, NetError> {
        let Some(stored) = self.blueprint.read_stored(reader)? else { return Ok(Occupant::None) };
        Ok(match stored.import.filter(|_| stored.project == self.blueprint.standard().project) {
            None => Occupant::Other("the cell has another resource with its id. Delete that, or leave this one behind"),
            Some(state) if (state == ImportState::Shared) == self.is_shared => Occupant::Own(state),
            Some(ImportState::Shared) => Occupant::Other(
                "it was imported as a shared resource, and is no longer shared. Share it again, or delete it in the cell",
            ),
            Some(ImportState::Staged | ImportState::Active | ImportState::Releasing) => Occupant::Other(
                "it was imported with its project, and has been shared in the source since. End that sharing",
            ),
        })
    }

    /// Whether it is a shared resource whose changes in the source still apply.
    fn follows_source(&self, reader: &Reader<'_>) -> Result<bool, NetError> {
        let stored = self.blueprint.read_stored(reader)?.filter(|stored| stored.is_shared_with_source());
        let Some(stored) = stored else { return Ok(false) };
        // A record with the source's revision has just been created, and may still lack its rules and policies.
        Ok(stored.revision == self.blueprint.standard().revision || !is_enabled(reader, &stored.project)?)
    }
}

/// The stored record with an item's id.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Occupant {
    None,
    /// The item's import.
    Own(ImportState),
    /// Another resource, with the cause and the fix of that conflict.
    Other(&'static str),
}

impl From<NetError> for ImportError {
    fn from(error: NetError) -> ImportError {
        let is_conflict = matches!(
            error,
            NetError::AddressInUse(_)
                | NetError::MacInUse(_)
                | NetError::InUse { .. }
                | NetError::DefaultQosPolicyExists(_)
                | NetError::Pool(PoolError::NotFree(_))
        );
        if matches!(error, NetError::Routing(RoutingError::SegmentInUse(_))) {
            ImportError::Conflict(
                "a network of the cell has the same physical network and VLAN. Delete that network".into(),
            )
        } else if is_conflict {
            ImportError::Conflict(error.to_string())
        } else if matches!(error, NetError::Busy(_)) {
            ImportError::Unavailable(error.to_string())
        } else if matches!(error, NetError::Damaged(_) | NetError::Refused(_)) {
            ImportError::Failed(error.to_string())
        } else {
            ImportError::Refused(error.to_string())
        }
    }
}

/// An administrator, because one may have set any attribute of the original.
fn to_requester(project: &ProjectId) -> Requester {
    Requester { project: project.clone(), admin: true }
}

fn is_enabled(reader: &Reader<'_>, project: &ProjectId) -> Result<bool, NetError> {
    Ok(reader.get_by_text::<Project>(project.as_str())?.is_some_and(|(project, _)| project.enabled))
}

/// Refuses the restore of an imported resource whose original may be live again. Its addresses and its VLAN would have two
/// owners, and the next cutover would take the outdated record for its own.
fn refuse_returned(plan: &mut Plan<'_>, deleted: &Blueprint) -> Result<(), NetError> {
    let standard = deleted.standard();
    if standard.import != Some(ImportState::Active) {
        return Ok(());
    }
    let mut txn = Txn::new();
    if journal::may_run_in_source(plan.reader(), standard.project.as_str(), &mut txn)? {
        let cause = "it was imported, and its original belongs to the source cloud again. A cutover imports that";
        return Err(NetError::Invalid(cause.into()));
    }
    plan.merge(txn);
    Ok(())
}

pub(crate) fn check(services: &Services, reader: &Reader<'_>, item: &Item) -> Result<Presence, ImportError> {
    let item = match item {
        Item::Resource(item) => item,
        Item::Quota(quota) if reader.entry(&quota.key()).is_none() => return Ok(Presence::Absent),
        Item::Quota(_) | Item::Addresses(_) => return Ok(Presence::Present),
    };
    Ok(match item.find_occupant(reader)? {
        Occupant::None => find_obstacle(services, reader, item).map_or(Presence::Absent, Presence::Conflict),
        Occupant::Other(conflict) => Presence::Conflict(conflict.to_owned()),
        Occupant::Own(_) => {
            let differences = import::list_differences(reader, &item.blueprint, &item.policies)?;
            let differences: Vec<String> = differences.into_iter().map(str::to_owned).collect();
            if differences.is_empty() { Presence::Present } else { Presence::Changed(differences) }
        }
    })
}

/// Plans the creation without committing it. Most other errors only mean that the item's needs are still absent.
fn find_obstacle(services: &Services, reader: &Reader<'_>, item: &ResourceItem) -> Option<String> {
    let requester = item.to_requester();
    let mut plan = Plan::new(reader, &services.world, &Picks::default(), &requester);
    let error = import::stage_batch(&mut plan, &item.to_request(services)).err()?;
    let is_physical = matches!(item.blueprint, Blueprint::Network(Network { provider: Some(_), .. }));
    let lacks_physnet = is_physical && matches!(error, NetError::Invalid(_));
    let error = ImportError::from(error);
    (lacks_physnet || matches!(error, ImportError::Conflict(_))).then(|| error.to_string())
}

pub(crate) async fn apply(services: &Services, _cx: &Cx, action: Action, item: &Item) -> Result<(), ImportError> {
    match item {
        Item::Resource(item) => apply_to_resource(services, action, item).await,
        Item::Quota(wanted) if action == Action::Create => set_quota(services, wanted).await,
        Item::Quota(_) => Ok(()),
        Item::Addresses(item) => {
            let add = match action {
                Action::Create if !item.is_in_use => import::extend_pools,
                Action::Commit if item.is_in_use => import::adopt_addresses,
                Action::Create
                | Action::Verify
                | Action::Adopt
                | Action::Activate
                | Action::Deactivate
                | Action::ReturnDisks
                | Action::Withdraw
                | Action::Commit => return Ok(()),
            };
            Ok(services
                .networks
                .decide(&to_requester(&item.owner), |plan| add(plan, item.subnet, &item.ranges))
                .await?)
        }
    }
}

async fn set_quota(services: &Services, wanted: &Quota) -> Result<(), ImportError> {
    let requester = to_requester(&wanted.project);
    let decided = services.networks.decide(&requester, |plan| {
        let reader = plan.reader();
        let stored = reader.get::<Quota>(&wanted.project)?;
        let is_current = stored.is_some_and(|(stored, _)| stored == *wanted);
        if !is_current && !is_enabled(reader, &wanted.project)? {
            plan.merge(quota::set(reader, &wanted.project, &wanted.limits)?.0);
        }
        Ok(())
    });
    Ok(decided.await?)
}

async fn apply_to_resource(services: &Services, action: Action, item: &ResourceItem) -> Result<(), ImportError> {
    if action != Action::Create && (item.is_shared || item.blueprint.is_part()) {
        return Ok(());
    }
    match action {
        Action::Create => create(services, item).await,
        // Otherwise its servers would be separated when the downtime is over.
        Action::Verify if matches!(item.blueprint, Blueprint::Network(Network { provider: None, .. })) => {
            let cause =
                services.view.read(|reader| nodes::underlay::find_missing_tunnel(reader, &services.settings)).await?;
            cause.map_or(Ok(()), |cause| Err(ImportError::Conflict(cause)))
        }
        Action::Verify | Action::Adopt | Action::ReturnDisks => Ok(()),
        Action::Activate => {
            let staged = [ImportState::Staged, ImportState::Releasing];
            match change_state(services, item, &staged, Some(ImportState::Active)).await? {
                Occupant::Own(_) => Ok(()),
                Occupant::Other(conflict) => Err(ImportError::Conflict(conflict.to_owned())),
                Occupant::None => {
                    Err(ImportError::Failed("it was deleted in the cell. Roll back, and cut over again".into()))
                }
            }
        }
        Action::Deactivate => release::deactivate(services, item).await,
        Action::Withdraw => {
            release::deactivate_router_of(services, item).await?;
            release::deactivate(services, item).await?;
            let requester = item.to_requester();
            let remove = |plan: &mut Plan<'_>| match item.find_occupant(plan.reader())? {
                Occupant::Own(_) => import::withdraw_batch(plan, &item.blueprint),
                Occupant::None | Occupant::Other(_) => Ok(true),
            };
            while !services.networks.decide(&requester, &remove).await? {}
            Ok(())
        }
        // Its tenant may have deleted it since the cutover.
        Action::Commit => change_state(services, item, &[ImportState::Active], None).await.map(drop),
    }
}

async fn create(services: &Services, item: &ResourceItem) -> Result<(), ImportError> {
    let requester = item.to_requester();
    let request = item.to_request(services);
    let stage = |plan: &mut Plan<'_>| {
        let is_open = match item.find_occupant(plan.reader())? {
            Occupant::Other(conflict) => return Ok(Err(ImportError::Conflict(conflict.to_owned()))),
            Occupant::None | Occupant::Own(ImportState::Staged) => true,
            Occupant::Own(ImportState::Shared) => item.follows_source(plan.reader())?,
            // Its tenant may have changed it.
            Occupant::Own(ImportState::Active | ImportState::Releasing) => false,
        };
        Ok(Ok(!is_open || import::stage_batch(plan, &request)?))
    };
    while !services.networks.decide(&requester, &stage).await?? {}
    if item.is_shared {
        let refreshed = services.networks.decide(&requester, |plan| {
            if item.follows_source(plan.reader())? { import::refresh(plan, &item.blueprint) } else { Ok(()) }
        });
        refreshed.await?;
    }
    Ok(())
}

/// Sets the state `to`, if the record has one of the states `from`. Returns the record as it was.
async fn change_state(
    services: &Services,
    item: &ResourceItem,
    from: &[ImportState],
    to: Option<ImportState>,
) -> Result<Occupant, ImportError> {
    let requester = item.to_requester();
    let decided = services.networks.decide(&requester, |plan| {
        let occupant = item.find_occupant(plan.reader())?;
        if matches!(occupant, Occupant::Own(state) if from.contains(&state)) {
            import::set_state(plan, &item.blueprint, to)?;
        }
        Ok(occupant)
    });
    Ok(decided.await?)
}
