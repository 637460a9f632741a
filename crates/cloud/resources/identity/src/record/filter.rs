//! Endpoint filters. A project's catalog has all endpoints by default, or only those associated with the project.

use proto::identity::state::v1 as stored;
use store::{About, AuditRank, AuditSummary, KeyRange, Record, RecordLimit, Redaction, WrittenBy};

use super::catalog::{interface_from, interface_to};
use super::{Endpoint, Interface, id};
use auth::ProjectId;

/// A set of endpoints selected by a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointGroup {
    /// Its id.
    pub id: String,
    /// The display name.
    pub name: String,
    /// The description.
    pub description: String,
    /// The filter that selects the endpoints.
    pub filter: EndpointFilter,
}

/// Criteria for endpoints; `None` matches any.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EndpointFilter {
    /// The service.
    pub service: Option<String>,
    /// The region; `Some(None)`: it has none.
    pub region: Option<Option<String>>,
    /// The interface.
    pub interface: Option<Interface>,
}

impl EndpointFilter {
    /// Whether it matches every endpoint.
    pub fn is_empty(&self) -> bool {
        *self == EndpointFilter::default()
    }

    /// Whether it matches `endpoint`.
    pub fn matches(&self, endpoint: &Endpoint) -> bool {
        self.service.as_ref().is_none_or(|service| *service == endpoint.service)
            && self.region.as_ref().is_none_or(|region| *region == endpoint.region)
            && self.interface.is_none_or(|interface| interface == endpoint.interface)
    }
}

impl Record for EndpointGroup {
    const TABLE: &'static str = "endpoint-group/";
    const ABOUT: About<EndpointGroup> = About::<Self>::new("endpoint group", WrittenBy::Api, RecordLimit::Operators)
        .with_redaction(Redaction::Withheld)
        .audited(AuditRank(310), |stored| AuditSummary::named(stored.name));
    type Stored = stored::EndpointGroup;
    type Id = str;

    fn id(&self) -> String {
        self.id.clone()
    }
    fn to_stored(&self) -> stored::EndpointGroup {
        let EndpointGroup { id, name, description, filter: EndpointFilter { service, region, interface } } =
            self.clone();
        let region_id = region.map(Option::unwrap_or_default);
        let interface = interface.map_or(stored::Interface::Unspecified, interface_to).into();
        stored::EndpointGroup { id, name, description, service_id: service, region_id, interface }
    }
    fn from_stored(stored: stored::EndpointGroup) -> Result<EndpointGroup, String> {
        let interface = interface_from(stored.interface());
        let stored::EndpointGroup { id, name, description, service_id, region_id, interface: _ } = stored;
        let region = region_id.map(|id| Some(id).filter(|id| !id.is_empty()));
        Ok(EndpointGroup { id, name, description, filter: EndpointFilter { service: service_id, region, interface } })
    }
}

/// An endpoint or endpoint group that can be associated with a project.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EndpointSelector {
    /// An endpoint.
    Endpoint(String),
    /// All endpoints of a group.
    Group(String),
}

impl EndpointSelector {
    /// The selector as part of a key and as an index term.
    pub(crate) fn part(&self) -> String {
        match self {
            EndpointSelector::Endpoint(id) => format!("endpoint/{id}"),
            EndpointSelector::Group(id) => format!("group/{id}"),
        }
    }
}

/// An association of a project with an endpoint or endpoint group.
///
/// It is deleted with the project, and with the endpoint or group, or after it if there are many. So a dangling
/// association may remain, which is ignored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProjectEndpoint {
    /// The project.
    pub project: ProjectId,
    /// The associated endpoint or group.
    pub selector: EndpointSelector,
}

impl ProjectEndpoint {
    /// All associations of `project`.
    pub fn of(project: &ProjectId) -> KeyRange {
        KeyRange::prefix(format!("{}{project}/", ProjectEndpoint::TABLE).as_bytes())
    }
}

impl Record for ProjectEndpoint {
    const TABLE: &'static str = "project-endpoint/";
    const ABOUT: About<ProjectEndpoint> =
        About::<Self>::new("endpoint of a project", WrittenBy::Api, RecordLimit::Operators)
            .with_redaction(Redaction::Withheld)
            .audited(AuditRank(320), |stored| AuditSummary::of_project(stored.project_id));
    type Stored = stored::ProjectEndpoint;
    type Id = str;

    fn id(&self) -> String {
        format!("{}/{}", self.project, self.selector.part())
    }
    fn to_stored(&self) -> stored::ProjectEndpoint {
        let mut record = stored::ProjectEndpoint { project_id: self.project.to_string(), ..Default::default() };
        match &self.selector {
            EndpointSelector::Endpoint(id) => record.endpoint_id.clone_from(id),
            EndpointSelector::Group(id) => record.endpoint_group_id.clone_from(id),
        }
        record
    }
    fn from_stored(stored: stored::ProjectEndpoint) -> Result<ProjectEndpoint, String> {
        let stored::ProjectEndpoint { project_id, endpoint_id, endpoint_group_id } = stored;
        let selector = match (endpoint_id.is_empty(), endpoint_group_id.is_empty()) {
            (false, true) => EndpointSelector::Endpoint(endpoint_id),
            (true, false) => EndpointSelector::Group(endpoint_group_id),
            (true, true) | (false, false) => return Err("it needs exactly one of endpoint and group".to_owned()),
        };
        Ok(ProjectEndpoint { project: id(&project_id)?, selector })
    }
}
