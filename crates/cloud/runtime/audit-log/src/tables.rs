//! The meaning of each table for the audit log: how its records are named, or why they are not resources.
//!
//! Only the fields that are selected here reach an entry, so that no secret can. A table without a row is a resource
//! that has a type and an id, and no name.

use prost::Message;
use proto::balancer::state::v1 as balancer;
use proto::compute::state::v1 as compute;
use proto::identity::state::v1 as identity;
use proto::network::state::v1 as network;
use proto::placement::state::v1 as placement;
use proto::volume::state::v1 as volume;
use world::ids::uuid::Uuid;

pub(crate) const SERVER: &str = "srv/server/";
pub(crate) const VOLUME: &str = "vol/volume/";
pub(crate) const PORT: &str = "port/";
pub(crate) const NODE: &str = "p/node/";
pub(crate) const USER: &str = "user/";
pub(crate) const GRANT: &str = "grant/";
pub(crate) const SECURITY_GROUP: &str = "sg/";
pub(crate) const OPERATION: &str = "w/work/";
const GROUP: &str = "group/";
const PROJECT: &str = "project/";
const DOMAIN: &str = "domain/";
const ROLE: &str = "role/";

/// The fields of a record that may appear in an entry.
#[derive(Default)]
pub(crate) struct Summary {
    /// Its type, if that is not the table's name.
    pub(crate) kind: Option<&'static str>,
    /// Its id, if that is not the rest of its key.
    pub(crate) id: Option<String>,
    pub(crate) name: String,
    pub(crate) project: String,
    /// The table and id of each resource that it refers to, and under which its entry should be found.
    pub(crate) related: Vec<(&'static str, String)>,
}

impl Summary {
    fn of(name: String, project: String) -> Summary {
        Summary { name, project, ..Summary::default() }
    }

    fn named(name: String) -> Summary {
        Summary { name, ..Summary::default() }
    }

    fn standard(standard: Option<network::Standard>) -> Summary {
        standard.map(|it| Summary::of(it.name, it.project)).unwrap_or_default()
    }

    fn with_id(self, id: String) -> Summary {
        Summary { id: Some(id), ..self }
    }

    /// Adds a related resource, unless `id` is empty.
    fn and(mut self, table: &'static str, id: String) -> Summary {
        self.related.extend((!id.is_empty()).then_some((table, id)));
        self
    }
}

/// Reads the summary of a stored value.
pub(crate) type Summarize = fn(&[u8]) -> Option<Summary>;

/// The meaning of a table.
#[derive(Clone, Copy)]
pub(crate) enum Class {
    /// Its records are resources.
    Resource(Summarize),
    /// Its records are resources that expire. Other requests delete them, which is not a change.
    Expiring(Summarize),
    /// Writing a record is a change of the resource in this table whose id begins the rest of the key.
    PartOf(&'static str),
    /// Its records accompany a change, and are not listed.
    Internal,
    /// A commit that touches nothing else is not a change.
    Bookkeeping,
}

/// The message in a stored value, after its version.
pub(crate) fn decode<M: Message + Default>(value: &[u8]) -> Option<M> {
    M::decode(value.get(1..)?).ok()
}

/// The text form of a binary UUID; empty if there is none.
pub(crate) fn uuid(bytes: &[u8]) -> String {
    Uuid::from_slice(bytes).map(|id| id.to_string()).unwrap_or_default()
}

/// The fields of the stored message `Server` that an entry shows. Every create has one, so the rest is not decoded.
#[derive(Clone, PartialEq, Message)]
struct ServerNames {
    #[prost(string, tag = "2")]
    project: String,
    #[prost(string, tag = "4")]
    name: String,
}

macro_rules! summary {
    ($message:ty, |$record:ident| $summary:expr) => {
        |value| decode::<$message>(value).map(|$record| $summary)
    };
}

macro_rules! resource {
    ($message:ty, |$record:ident| $summary:expr) => {
        Class::Resource(summary!($message, |$record| $summary))
    };
}

/// The rows by key prefix. Of two changed resources, the one with the earlier row is listed first.
static ROWS: &[(&str, Class)] = &[
    (SERVER, resource!(ServerNames, |it| Summary::of(it.name, it.project))),
    (VOLUME, resource!(volume::Volume, |it| volume_summary(it))),
    ("image/", resource!(proto::image::state::v1::Image, |it| Summary::of(it.name.unwrap_or_default(), it.owner))),
    ("lb/balancer/", resource!(balancer::Balancer, |it| Summary::of(it.common.unwrap_or_default().name, it.project))),
    (
        "floatingip/",
        resource!(network::FloatingIp, |it| Summary { name: it.address, ..Summary::standard(it.standard) }),
    ),
    ("router/", resource!(network::Router, |it| Summary::standard(it.standard))),
    ("net/", resource!(network::Network, |it| Summary::standard(it.standard))),
    ("subnet/", resource!(network::Subnet, |it| Summary::standard(it.standard))),
    (PORT, resource!(network::Port, |it| Summary::standard(it.standard))),
    (SECURITY_GROUP, resource!(network::SecurityGroup, |it| Summary::standard(it.standard))),
    ("address-group/", resource!(network::AddressGroup, |it| Summary::standard(it.standard))),
    ("subnetpool/", resource!(network::SubnetPool, |it| Summary::standard(it.standard))),
    ("addressscope/", resource!(network::AddressScope, |it| Summary::standard(it.standard))),
    ("trunk/", resource!(network::Trunk, |it| Summary::standard(it.standard))),
    ("net-qos/", resource!(network::QosPolicy, |it| Summary::standard(it.standard))),
    ("net-rbac/", resource!(network::Policy, |it| Summary::of(String::new(), it.project).and(PROJECT, it.target))),
    ("net-quota/", resource!(network::Quota, |it| of_project(it.project))),
    ("lb/quota/", resource!(balancer::Quota, |it| of_project(it.project))),
    ("quota/limits/", resource!(placement::QuotaLimits, |it| of_project(it.project))),
    (DOMAIN, resource!(identity::Domain, |it| Summary::named(it.name))),
    (PROJECT, resource!(identity::Project, |it| Summary::of(it.name, it.id))),
    (USER, resource!(identity::User, |it| Summary::named(it.name))),
    (GROUP, resource!(identity::Group, |it| Summary::named(it.name))),
    (ROLE, resource!(identity::Role, |it| Summary::named(it.name))),
    (GRANT, resource!(identity::Grant, |it| grant_summary(it))),
    (
        "membership/",
        resource!(identity::Membership, |it| Summary::default().and(USER, it.user_id).and(GROUP, it.group_id)),
    ),
    (
        "role-implies/",
        resource!(identity::Implication, |it| Summary::default().and(ROLE, it.prior_id).and(ROLE, it.implied_id)),
    ),
    (
        "application-credential/",
        resource!(identity::ApplicationCredential, |it| Summary::of(it.name, it.project_id).and(USER, it.user_id)),
    ),
    (
        "user-credential/",
        resource!(identity::UserCredential, |it| Summary::of(it.r#type, it.project_id).and(USER, it.user_id)),
    ),
    (
        "trust/",
        resource!(identity::Trust, |it| {
            Summary::of(String::new(), it.project_id).and(USER, it.trustor_id).and(USER, it.trustee_id)
        }),
    ),
    ("service/", resource!(identity::Service, |it| Summary::named(it.name))),
    ("endpoint-group/", resource!(identity::EndpointGroup, |it| Summary::named(it.name))),
    ("project-endpoint/", resource!(identity::ProjectEndpoint, |it| of_project(it.project_id))),
    ("registered-limit/", resource!(identity::RegisteredLimit, |it| Summary::named(it.resource_name))),
    ("limit/", resource!(identity::Limit, |it| Summary::of(it.resource_name, it.project_id))),
    ("token-revoked/", Class::Expiring(summary!(identity::RevokedToken, |it| Summary::default().with_id(it.audit_id)))),
    // The keys of these three contain digests of secrets.
    (
        "operator-pass/",
        Class::Expiring(summary!(identity::OperatorPass, |it| Summary::named(it.operator).with_id(String::new()))),
    ),
    ("srv/console/", Class::Expiring(summary!(compute::ConsoleTicket, |it| ticket_summary(&it)))),
    (
        "join-token/",
        resource!(proto::members::state::v1::JoinToken, |it| {
            let id = it.secret_hash.iter().take(6).map(|byte| format!("{byte:02x}")).collect();
            Summary::named(it.name).with_id(id)
        }),
    ),
    ("member/", resource!(proto::members::state::v1::Member, |it| Summary::named(it.name))),
    ("removed/", resource!(proto::members::state::v1::RemovedMember, |it| Summary::named(it.name))),
    ("config/value/", resource!(proto::config::state::v1::Value, |it| Summary::named(it.key))),
    ("srv/flavor/", resource!(compute::Flavor, |it| Summary::named(it.name))),
    ("srv/group/", resource!(compute::ServerGroup, |it| Summary::of(it.name, it.project))),
    ("srv/reservation/", resource!(compute::Reservation, |it| Summary::of(it.name, it.project))),
    ("srv/aggregate/", resource!(compute::Aggregate, |it| Summary::named(it.name).with_id(it.id.to_string()))),
    (
        "srv/keypair/",
        resource!(compute::KeyPair, |it| {
            let id = format!("{}/{}", it.user, it.name);
            Summary::named(it.name).with_id(id).and(USER, it.user)
        }),
    ),
    (
        "srv/migration/",
        resource!(compute::Migration, |it| {
            Summary::of(it.kind, it.project).with_id(uuid(&it.id)).and(SERVER, uuid(&it.server))
        }),
    ),
    ("vol/type/", resource!(volume::VolumeType, |it| Summary::named(it.name))),
    ("vol/qos/", resource!(volume::Qos, |it| Summary::named(it.name))),
    ("vol/transfer/", resource!(volume::Transfer, |it| Summary::named(it.name).and(VOLUME, uuid(&it.volume)))),
    (
        "vol/message/",
        resource!(volume::UserMessage, |it| {
            Summary::of(it.event_id, it.project).with_id(uuid(&it.id)).and(VOLUME, uuid(&it.resource))
        }),
    ),
    (
        "vol/attachment/",
        resource!(volume::Attachment, |it| {
            Summary::default().with_id(uuid(&it.id)).and(VOLUME, uuid(&it.volume)).and(SERVER, uuid(&it.server))
        }),
    ),
    (NODE, resource!(placement::Node, |it| Summary::named(it.name))),
    ("p/provider/", resource!(placement::Provider, |it| Summary::named(it.name))),
    ("p/custom/", resource!(placement::CustomName, |it| Summary::named(it.name))),
    ("p/claim/", resource!(placement::Claim, |it| Summary::of(String::new(), it.project))),
    ("srv/action/", Class::PartOf(SERVER)),
    (OPERATION, Class::Internal),
    ("w/journal/", Class::Internal),
    ("srv/deleted/", Class::Internal),
    ("srv/firmware-state/", Class::Internal),
    ("srv/user-data/", Class::Internal),
    ("seats/", Class::Internal), // compatibility
    ("segment/", Class::Internal),
    ("lb/members/", Class::Internal),
    ("lb/stale/", Class::Internal),
    ("name/", Class::Internal),
    ("token-key-set/", Class::Internal),
    ("config/head/", Class::Internal),
    ("config/change/", Class::Internal),
    ("removed-head/", Class::Internal),
    (store::Key::AUDIT_ENTRIES, Class::Bookkeeping),
    ("once/kept/", Class::Bookkeeping),
    ("vol/schedule/", Class::Bookkeeping),
    ("lb/health/", Class::Bookkeeping),
    ("failed-logins/", Class::Bookkeeping),
    ("identity-epoch/", Class::Bookkeeping),
    ("blob/", Class::Bookkeeping),
    ("blob-object/", Class::Bookkeeping),
    ("image-holder/", Class::Bookkeeping),
    ("image-packs/", Class::Bookkeeping),
    ("process/", Class::Bookkeeping),
];

fn of_project(project: String) -> Summary {
    Summary::of(String::new(), project.clone()).and(PROJECT, project)
}

fn volume_summary(volume: volume::Volume) -> Summary {
    let kind = match (volume.snapshot_of.is_empty(), volume.backup_of.is_empty()) {
        (false, _) => Some("snapshot"),
        (true, false) => Some("backup"),
        (true, true) => None,
    };
    Summary { kind, ..Summary::of(volume.name, volume.project) }
}

/// Its related resources are the grantee, the target unless it is the system, and the role.
fn grant_summary(grant: identity::Grant) -> Summary {
    let summary = Summary::of(String::new(), grant.project_id.clone());
    let summary = summary.and(USER, grant.user_id).and(GROUP, grant.group_id);
    summary.and(PROJECT, grant.project_id).and(DOMAIN, grant.domain_id).and(ROLE, grant.role_id)
}

fn ticket_summary(ticket: &compute::ConsoleTicket) -> Summary {
    let name = if ticket.serial { "serial" } else { "vnc" };
    Summary::named(name.to_owned()).with_id(String::new()).and(SERVER, uuid(&ticket.server))
}

/// The position and class of the row for the table with this prefix.
pub(crate) fn row_of(prefix: &str) -> Option<(usize, Class)> {
    ROWS.iter().position(|(row, _)| *row == prefix).map(|rank| (rank, ROWS[rank].1))
}

/// The prefixes of the tables that have a row, for a test that all of them exist.
pub fn described_prefixes() -> impl Iterator<Item = &'static str> {
    ROWS.iter().map(|(prefix, _)| *prefix)
}
