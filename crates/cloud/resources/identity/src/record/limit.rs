//! Unified limits, which services read from identity.

use proto::identity::state::v1 as stored;
use store::fields::non_empty;
use store::{About, AuditRank, AuditSummary, Key, Record, RecordLimit, Redaction, WrittenBy};

use super::{NameOf, id};
use auth::{DomainId, ProjectId};

/// The service, region and resource that a limit applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitScope {
    /// The service.
    pub service: String,
    /// Only in this region.
    pub region: Option<String>,
    /// The resource name, as defined by the service.
    pub resource: String,
}

impl LimitScope {
    /// The key that makes a resource's registered limit unique within a service and region.
    pub(crate) fn key(&self) -> Key {
        NameOf::RegisteredLimit.key(&self.service, &hex::encode(self.digest()))
    }

    /// A digest of region and resource, since both names may contain any text.
    fn digest(&self) -> [u8; 32] {
        let region = self.region.as_deref().unwrap_or_default();
        sha256(&format!("{}:{region}:{}", region.len(), self.resource))
    }
}

/// The default limit of a resource, for projects without an override.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisteredLimit {
    /// Its id.
    pub id: String,
    /// The limited resource.
    pub of: LimitScope,
    /// The amount; -1: unlimited. The stored value is ignored if a [`Ledger`](auth::Ledger) counts the resource.
    pub default_limit: i64,
    /// The description.
    pub description: String,
}

impl Record for RegisteredLimit {
    const TABLE: &'static str = "registered-limit/";
    const ABOUT: About<RegisteredLimit> =
        About::<Self>::new("registered limit", WrittenBy::Api, RecordLimit::Operators)
            .with_redaction(Redaction::Included)
            .audited(AuditRank(330), |stored| AuditSummary::named(stored.resource_name));
    type Stored = stored::RegisteredLimit;
    type Id = str;

    fn id(&self) -> String {
        self.id.clone()
    }
    fn to_stored(&self) -> stored::RegisteredLimit {
        let RegisteredLimit { id, of: LimitScope { service, region, resource }, default_limit, description } =
            self.clone();
        let region_id = region.unwrap_or_default();
        stored::RegisteredLimit {
            id,
            service_id: service,
            region_id,
            resource_name: resource,
            default_limit,
            description,
        }
    }
    fn from_stored(stored: stored::RegisteredLimit) -> Result<RegisteredLimit, String> {
        let stored::RegisteredLimit { id, service_id, region_id, resource_name, default_limit, description } = stored;
        let of = LimitScope { service: service_id, region: non_empty(region_id), resource: resource_name };
        Ok(RegisteredLimit { id, of, default_limit, description })
    }
}

/// The project or domain that a limit applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LimitOwner {
    /// A project.
    Project(ProjectId),
    /// A domain itself, not its projects.
    Domain(DomainId),
}

impl LimitOwner {
    /// The owner as an index term.
    pub(crate) fn part(&self) -> String {
        match self {
            LimitOwner::Project(id) => format!("project/{id}"),
            LimitOwner::Domain(id) => format!("domain/{id}"),
        }
    }
}

/// A project's or domain's limit for a resource. It is deleted with its owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limit {
    /// Its id.
    pub id: String,
    /// The project or domain.
    pub owner: LimitOwner,
    /// The limited resource.
    pub of: LimitScope,
    /// The amount; -1: unlimited. A stored `None` means that a [`Ledger`](auth::Ledger) counts the resource and has
    /// the limit, if any. For images ([`crate::image_limits`]) it means that the project has no override.
    pub limit: Option<i64>,
    /// The description.
    pub description: String,
}

impl Limit {
    /// The id of the unique limit of `owner` for a resource.
    pub(crate) fn id_for(owner: &LimitOwner, of: &LimitScope) -> String {
        let text = format!("{}/{}/{}", owner.part(), of.service, hex::encode(of.digest()));
        hex::encode(&sha256(&text)[..16])
    }
}

impl Record for Limit {
    const TABLE: &'static str = "limit/";
    const ABOUT: About<Limit> =
        About::<Self>::new("limit", WrittenBy::Api, RecordLimit::Parent("one per project and resource"))
            .with_redaction(Redaction::Included)
            .audited(AuditRank(340), |stored| AuditSummary::of(stored.resource_name, stored.project_id));
    type Stored = stored::Limit;
    type Id = str;

    fn id(&self) -> String {
        self.id.clone()
    }
    fn to_stored(&self) -> stored::Limit {
        let Limit { id, owner, of: LimitScope { service, region, resource }, limit, description } = self.clone();
        let (project_id, domain_id) = match owner {
            LimitOwner::Project(id) => (id.to_string(), String::new()),
            LimitOwner::Domain(id) => (String::new(), id.to_string()),
        };
        stored::Limit {
            id,
            project_id,
            domain_id,
            service_id: service,
            region_id: region.unwrap_or_default(),
            resource_name: resource,
            resource_limit: limit,
            description,
        }
    }
    fn from_stored(stored: stored::Limit) -> Result<Limit, String> {
        let owner = match (stored.project_id.as_str(), stored.domain_id.as_str()) {
            (project, "") => LimitOwner::Project(id(project)?),
            ("", domain) => LimitOwner::Domain(id(domain)?),
            (_, _) => return Err("it is for a project and for a domain".to_owned()),
        };
        let of = LimitScope {
            service: stored.service_id,
            region: non_empty(stored.region_id),
            resource: stored.resource_name,
        };
        Ok(Limit { id: stored.id, owner, of, limit: stored.resource_limit, description: stored.description })
    }
}

pub(crate) fn sha256(text: &str) -> [u8; 32] {
    let digest = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    digest.as_ref().try_into().expect("SHA-256 has 32 bytes")
}
