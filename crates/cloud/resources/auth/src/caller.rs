//! The authenticated caller, derived from a verified token.
//!
//! A [`Caller`] describes one token at the time of its verification. It is shared by all requests with that token, and
//! cached briefly.

use std::sync::Arc;

use world::Wall;
use world::origin::OperatorAccess;

use crate::access::{self, AccessRule};
use crate::ids::{DomainId, ProjectId, UserId};

/// A project scope, with display names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProjectScope {
    /// The project.
    pub id: ProjectId,
    /// Its name.
    pub name: String,
    /// Its domain: id and name.
    pub domain: (DomainId, String),
}

/// The owner of a verified token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The user.
    pub user_id: UserId,
    /// The user's name.
    pub user_name: String,
    /// The user's domain: id and name.
    pub user_domain: (DomainId, String),
    /// The project scope, if the token has one.
    pub project: Option<ProjectScope>,
    /// The domain scope, if the token has one.
    pub domain: Option<(DomainId, String)>,
    /// The sorted names of the user's roles in the scope, including implied ones. A domain `admin` that is not a cloud
    /// administrator gets `manager` instead: on a domain the two are equivalent, whereas `admin` permits everything.
    pub roles: Vec<String>,
    /// When the token was issued.
    pub issued: Wall,
    /// When the token expires.
    pub expires: Wall,
    /// The token's audit ids: its own, then that of the first token of its chain if it was obtained with another token.
    pub audit_ids: Vec<String>,
    /// The authentication methods: `password`, `token`, `application_credential`.
    pub methods: Vec<String>,
    /// The application credential that was used, if one was.
    pub application_credential: Option<String>,
    /// The requests that this credential may make; empty: all.
    pub access_rules: Arc<[AccessRule]>,
    /// The trust that was used, if any. With impersonation the user is the trustor, not the token's holder.
    pub trust: Option<String>,
    /// The token's operator role. It is independent of the scope and of `roles`.
    pub operator: Option<OperatorAccess>,
}

/// A token without project scope was used for a project-scoped resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this token is not for a project: request a project-scoped token")]
pub struct NoProject;

/// The caller lacks a role.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this needs the role {role} on the token's project or on the system")]
pub struct NotPermitted {
    /// The role.
    pub role: &'static str,
}

/// A token is invalid, or cannot be verified at present.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    /// It is damaged, expired, revoked, or was never issued here.
    #[error("the token is not valid: {0}")]
    Invalid(&'static str),
    /// Verification is temporarily unavailable; the request may be retried.
    #[error("tokens cannot be verified now: {0}")]
    Unavailable(String),
}

impl Caller {
    /// A fixture: a caller in the default domain whose token never expires. The user's and the project's ids are their names.
    ///
    /// # Panics
    /// If `user` or `project` is not a valid id.
    pub fn for_test(user: &str, project: &str, roles: &[&str]) -> Caller {
        let project = project.parse().expect("the project's name is a valid id");
        Caller::without_token(user.parse().expect("the user's name is a valid id"), project, roles)
    }

    /// The caller for an operation that continues an accepted request. Only the ids and the roles are meaningful.
    pub fn without_token(user_id: UserId, project: ProjectId, roles: &[&str]) -> Caller {
        let domain: (DomainId, String) = ("default".parse().expect("a plain word is an id"), "Default".to_owned());
        Caller {
            user_name: user_id.to_string(),
            user_id,
            user_domain: domain.clone(),
            project: Some(ProjectScope { name: project.to_string(), id: project, domain }),
            domain: None,
            roles: roles.iter().map(|role| (*role).to_owned()).collect(),
            issued: Wall::from_micros(0),
            expires: Wall::from_micros(u64::MAX),
            audit_ids: Vec::new(),
            methods: Vec::new(),
            application_credential: None,
            access_rules: Arc::default(),
            trust: None,
            operator: None,
        }
    }

    /// The project that the token is scoped to.
    pub fn project(&self) -> Result<&ProjectId, NoProject> {
        self.project.as_ref().map(|scope| &scope.id).ok_or(NoProject)
    }

    /// Whether the token is system-scoped: it has roles, but neither project nor domain.
    pub fn is_system(&self) -> bool {
        self.project.is_none() && self.domain.is_none() && !self.roles.is_empty()
    }

    /// Whether the token's access rules allow this request; `path` is relative to the service root.
    pub fn allows_request(&self, service: &str, method: &str, path: &str) -> bool {
        self.access_rules.is_empty() || access::permits(&self.access_rules, service, method, path)
    }

    /// Whether the token is scoped to exactly this project.
    pub fn is_in(&self, project: &ProjectId) -> bool {
        self.project.as_ref().is_some_and(|scope| scope.id == *project)
    }

    /// Whether the caller has this role in the token's scope; a higher role implies the lower ones.
    pub fn has_role(&self, role: &str) -> bool {
        self.roles.iter().any(|have| have == role)
    }

    /// Whether the caller may see and change everything.
    pub fn is_admin(&self) -> bool {
        self.has_role("admin")
    }

    /// Rejects a caller that is not an admin.
    pub fn require_admin(&self) -> Result<(), NotPermitted> {
        self.require("admin")
    }

    /// Rejects a caller without `role`.
    pub fn require(&self, role: &'static str) -> Result<(), NotPermitted> {
        if self.has_role(role) { Ok(()) } else { Err(NotPermitted { role }) }
    }

    /// Whether the token is from an application credential or a trust, so that its holder may not be the user.
    pub fn is_delegated(&self) -> bool {
        self.application_credential.is_some() || self.trust.is_some()
    }

    /// Rejects a delegated token without the role `member`. For changes to the user's own resources, such as key pairs,
    /// which the user may make with any role.
    pub fn require_member_if_delegated(&self) -> Result<(), NotPermitted> {
        if self.is_delegated() && !self.is_admin() { self.require("member") } else { Ok(()) }
    }

    /// Whether the caller may read resources of `project`: its members and readers may, and every admin.
    pub fn may_see(&self, project: &ProjectId) -> bool {
        self.is_admin() || (self.is_in(project) && self.has_role("reader"))
    }

    /// Whether the caller may change resources of `project`: its members may, and every admin.
    pub fn may_change(&self, project: &ProjectId) -> bool {
        self.is_admin() || (self.is_in(project) && self.has_role("member"))
    }
}
