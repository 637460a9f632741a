//! Per-record authorization: a caller may read or manage everything, or the contents of one domain.
//!
//! Resources of other domains are reported exactly like missing ones. These checks have no races: resources never
//! change domain, and a right granted a moment later could equally have been granted after the change.

use api::Fault;
use auth::DomainId;
use identity::Identity;
use identity::ops::hierarchy::Node;
use identity::privilege;
use identity::record::{Actor, Domain, Grant, Group, Project, Role, Target, User};
use store::Record;

use super::{refuse, refuse_because};
use crate::resource::Resource;

/// The extent of a right.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PolicyScope {
    /// Everywhere.
    Cloud,
    /// The contents of one domain, but not the domain itself.
    Domain(DomainId),
}

/// A resource that belongs to one domain for its whole lifetime.
pub(crate) trait DomainResource: Resource + Record {
    fn domain(&self) -> &DomainId;
}

impl DomainResource for User {
    fn domain(&self) -> &DomainId {
        &self.domain
    }
}

impl DomainResource for Group {
    fn domain(&self) -> &DomainId {
        &self.domain
    }
}

impl DomainResource for Project {
    fn domain(&self) -> &DomainId {
        &self.domain
    }
}

fn not_found(kind: &'static str, id: &str) -> Fault {
    identity::Error::NotFound { kind, id: id.to_owned() }.into()
}

impl PolicyScope {
    /// Whether the scope includes this domain.
    pub(crate) fn has(&self, domain: &DomainId) -> bool {
        match self {
            PolicyScope::Cloud => true,
            PolicyScope::Domain(own) => own == domain,
        }
    }

    /// The single domain of the scope, unless it is cloud-wide.
    pub(crate) fn only(&self) -> Option<&DomainId> {
        match self {
            PolicyScope::Cloud => None,
            PolicyScope::Domain(own) => Some(own),
        }
    }

    /// The resource with this id.
    pub(crate) async fn get<R: DomainResource>(&self, cloud: &Identity, id: &str) -> Result<R, Fault> {
        let resource = cloud.get::<R>(R::ONE, id).await?;
        if self.has(resource.domain()) { Ok(resource) } else { Err(not_found(R::ONE, id)) }
    }

    /// Rejects resources of other domains.
    pub(crate) async fn check<R: DomainResource>(&self, cloud: &Identity, id: &str) -> Result<(), Fault> {
        match self {
            PolicyScope::Cloud => Ok(()),
            PolicyScope::Domain(_) => self.get::<R>(cloud, id).await.map(drop),
        }
    }

    /// The domain with this id.
    pub(crate) async fn domain(&self, cloud: &Identity, id: &str) -> Result<Domain, Fault> {
        let domain = cloud.get::<Domain>("domain", id).await?;
        if self.has(&domain.id) { Ok(domain) } else { Err(not_found("domain", id)) }
    }

    /// The project with this id, or the domain that acts as one.
    pub(crate) async fn node(&self, cloud: &Identity, id: &str) -> Result<Node, Fault> {
        let node = cloud.node(id).await?;
        let domain = match &node {
            Node::Project(project) => &project.domain,
            Node::Domain(domain) => &domain.id,
        };
        if self.has(domain) { Ok(node) } else { Err(not_found("project", id)) }
    }

    /// Like `node`, for an update: a domain manager may change neither the domain itself nor the bootstrap project.
    pub(crate) async fn changeable_node(&self, cloud: &Identity, id: &str, action: &str) -> Result<Node, Fault> {
        let node = self.node(cloud, id).await?;
        match (self, &node) {
            (PolicyScope::Cloud, _) => {}
            (PolicyScope::Domain(_), Node::Domain(_)) => return Err(refuse(action)),
            (PolicyScope::Domain(_), Node::Project(project)) => {
                self.check_name(&project.domain, &project.name, action)?
            }
        }
        Ok(node)
    }

    /// Rejects creation of a resource in another domain.
    pub(crate) fn check_new(&self, domain: &DomainId, action: &str) -> Result<(), Fault> {
        if self.has(domain) { Ok(()) } else { Err(refuse(action)) }
    }

    /// Rejects the names of the bootstrap user and project, which are granted rights at the next start.
    pub(crate) fn check_name(&self, domain: &DomainId, name: &str, action: &str) -> Result<(), Fault> {
        if *self == PolicyScope::Cloud || !privilege::is_bootstrap_name(domain, name) {
            return Ok(());
        }
        Err(refuse_because(action, &format!("{name} in this domain is reserved for the cloud's own use")))
    }

    /// Rejects a change to a user or group with rights outside the domain, since the change could be used to take them
    /// over.
    pub(crate) async fn check_not_privileged(
        &self,
        cloud: &Identity,
        actor: &Actor,
        action: &str,
    ) -> Result<(), Fault> {
        let PolicyScope::Domain(own) = self else { return Ok(()) };
        if cloud.query(|reader| Ok(privilege::is_privileged_outside(reader, actor, own)?)).await? {
            let subject = match actor {
                Actor::User(_) => "the user",
                Actor::Group(_) => "the group",
            };
            return Err(refuse_because(
                action,
                &format!("{subject} has rights over the cloud, its own project or another domain"),
            ));
        }
        Ok(())
    }

    /// Rejects queries for assignments whose target or actor is outside the domain.
    pub(crate) async fn check_assignment_scope(
        &self,
        cloud: &Identity,
        (actor, target): (&Actor, &Target),
        action: &str,
    ) -> Result<(), Fault> {
        let PolicyScope::Domain(own) = self else { return Ok(()) };
        match target {
            // The id may be the domain acting as a project; allow it, so that the caller gets the error that explains
            // the alternative.
            Target::Project(id) | Target::ProjectsBelow(id) => drop(self.node(cloud, id.as_str()).await?),
            Target::Domain(id) | Target::ProjectsOf(id) if id == own => {}
            Target::Domain(id) | Target::ProjectsOf(id) => return Err(not_found("domain", id.as_str())),
            Target::System => return Err(refuse(action)),
        }
        match actor {
            Actor::User(id) => self.check::<User>(cloud, id.as_str()).await,
            Actor::Group(id) => self.check::<Group>(cloud, id.as_str()).await,
        }
    }

    /// Rejects assigning or revoking a role outside the domain or on the bootstrap project, or a role whose rights
    /// exceed the domain.
    pub(crate) async fn check_grant(&self, cloud: &Identity, grant: &Grant, action: &str) -> Result<(), Fault> {
        self.check_assignment_scope(cloud, (&grant.actor, &grant.target), action).await?;
        if *self == PolicyScope::Cloud {
            return Ok(());
        }
        if cloud.query(|reader| Ok(privilege::bootstrap_project_targets(reader)?.contains(&grant.target))).await? {
            return Err(refuse_because(action, "the role would apply to the cloud's own project"));
        }
        let role = cloud.get::<Role>(Role::ONE, grant.role.as_str()).await?;
        let managed = cloud.managed_roles();
        if cloud.query(|reader| Ok(privilege::is_managed(reader, &role, &managed)?)).await? {
            return Ok(());
        }
        let roles = Vec::from_iter(managed).join(", ");
        let why = format!(
            "a domain manager may assign and revoke only the roles {roles}, and none that implies admin or service. An \
             operator can add others to identity.domain_grantable_roles"
        );
        Err(refuse_because(action, &why))
    }
}
