//! Secondary indexes of identity's records.

use std::collections::BTreeSet;

use auth::{ProjectId, UserId};
use bytes::Bytes;
use store::{Index, Record};
use world::Wall;

use crate::record::{
    ApplicationCredential, Authorization, Domain, DomainConfig, Grant, Group, IdentityProvider, Limit, Membership,
    Project, ProjectEndpoint, Role, Trust, User, UserCredential,
};

/// Domains by their names in lower case.
pub(crate) const DOMAINS: &str = "identity.domain";
/// Projects by name, domain and parent: see [`Term`].
pub const PROJECTS: &str = "identity.project";
/// Users by name, domain and identity provider.
pub const USERS: &str = "identity.user";
/// Groups by name and domain.
pub const GROUPS: &str = "identity.group";
/// Roles by owning domain. Global roles are under the domain "".
pub const ROLES: &str = "identity.role";
/// Identity providers by domain, and by their remote ids.
pub(crate) const PROVIDERS: &str = "identity.provider";
/// Identity providers by the id of the key that encrypts their client's secret.
pub const PROVIDERS_BY_KEY: &str = "identity.provider.secrets-key";
/// Domain configurations by the id of the key that encrypts their bind password.
pub const DIRECTORIES_BY_KEY: &str = "identity.directory.secrets-key";
/// Grants by target: the term is [`crate::record::Target`]'s part of the key.
pub(crate) const GRANTS_BY_TARGET: &str = "grant.target";
/// Grants by role.
pub(crate) const GRANTS_BY_ROLE: &str = "grant.role";
/// Authorizations by provider, protocol and subject.
pub(crate) const AUTHORIZATIONS: &str = "authorization.subject";
/// Memberships by group.
pub(crate) const MEMBERS_BY_GROUP: &str = "membership.group";
/// Application credentials by user.
pub(crate) const CREDENTIALS_BY_USER: &str = "application-credential.user";
/// Application credentials by project.
pub(crate) const CREDENTIALS_BY_PROJECT: &str = "application-credential.project";
/// Application credentials by their direct or indirect parent credentials.
pub(crate) const CREDENTIALS_BY_ANCESTOR: &str = "application-credential.made-with";
/// Project-endpoint associations by endpoint or endpoint group.
pub(crate) const PROJECTS_BY_ENDPOINT: &str = "project-endpoint.choice";
/// Limits by the project or domain that they are for.
pub(crate) const LIMITS_BY_OWNER: &str = "limit.holder";
/// Users' other credentials by user.
pub const SECRETS_BY_USER: &str = "credential.user";
/// Users' other credentials by the id of the key that encrypts them.
pub const SECRETS_BY_KEY: &str = "credential.secrets-key";
/// Users' other credentials by project.
pub(crate) const SECRETS_BY_PROJECT: &str = "credential.project";
/// Users' other credentials by parent application credential.
pub(crate) const SECRETS_BY_PARENT: &str = "credential.made-with";

/// Trusts by user, project, ancestor and expiry: see [`TrustTerm`].
pub(crate) const TRUSTS: &str = "trust.of";

/// The index terms of trusts.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TrustTerm<'a> {
    /// The delegating user.
    Trustor(&'a UserId),
    /// The user that receives the roles.
    Trustee(&'a UserId),
    /// Any user that the trust depends on.
    User(&'a UserId),
    /// The project.
    Project(&'a ProjectId),
    /// A trust from which it was redelegated, directly or indirectly.
    From(&'a str),
    /// The expiry time.
    End(Wall),
}

/// The prefix of expiry terms.
pub(crate) const TRUST_ENDS: &str = "end:";

impl TrustTerm<'_> {
    /// The term's text.
    pub(crate) fn text(&self) -> String {
        match self {
            TrustTerm::Trustor(user) => format!("trustor:{user}"),
            TrustTerm::Trustee(user) => format!("trustee:{user}"),
            TrustTerm::User(user) => format!("user:{user}"),
            TrustTerm::Project(project) => format!("project:{project}"),
            TrustTerm::From(trust) => format!("from:{trust}"),
            TrustTerm::End(end) => format!("{TRUST_ENDS}{:020}", end.as_micros()),
        }
    }
}

fn terms_of(trust: &Trust) -> Vec<String> {
    let Trust { trustor, trustee, project, expires, chain, .. } = trust;
    let own = [TrustTerm::Trustor(trustor), TrustTerm::Trustee(trustee), TrustTerm::Project(project)];
    let users: BTreeSet<&UserId> = trust.users().collect();
    let users = users.into_iter().map(TrustTerm::User);
    let from = chain.iter().map(|link| TrustTerm::From(&link.trust));
    own.into_iter().chain(users).chain(from).chain(expires.map(TrustTerm::End)).map(|term| term.text()).collect()
}

/// The index terms of projects, users, groups and roles.
///
/// There is no term for a name within a domain: [`NameOf::find`](crate::record::NameOf::find) needs no index.
#[derive(Clone, Copy, Debug)]
pub enum Term<'a> {
    /// The name, in any letter case.
    Name(&'a str),
    /// A remote id of an identity provider.
    RemoteId(&'a str),
    /// The id of the domain.
    Domain(&'a str),
    /// The id of a project's parent: another project, or its domain.
    Parent(&'a str),
    /// The id of a user's identity provider.
    Provider(&'a str),
}

impl Term<'_> {
    /// The term's text.
    pub fn text(&self) -> String {
        match self {
            Term::Name(name) => format!("n:{}", name.to_lowercase()),
            Term::RemoteId(id) => format!("r:{id}"),
            Term::Domain(domain) => format!("d:{domain}"),
            Term::Parent(parent) => format!("p:{parent}"),
            Term::Provider(provider) => format!("i:{provider}"),
        }
    }
}

/// The indexes that identity requires of a view.
pub fn indexes() -> Vec<Index> {
    vec![
        Index::new(DOMAINS, Domain::TABLE, |_, bytes| terms(bytes, |it: &Domain| vec![it.name.to_lowercase()])),
        Index::new(PROJECTS, Project::TABLE, |_, bytes| {
            terms(bytes, |it: &Project| {
                let (name, domain) = (Term::Name(&it.name), Term::Domain(it.domain.as_str()));
                vec![name.text(), domain.text(), Term::Parent(it.parent_id()).text()]
            })
        }),
        Index::new(USERS, User::TABLE, |_, bytes| {
            terms(bytes, |it: &User| {
                let providers: BTreeSet<&str> = it.federated.iter().map(|id| id.provider.as_str()).collect();
                let own = [Term::Name(&it.name), Term::Domain(it.domain.as_str())];
                own.into_iter().chain(providers.into_iter().map(Term::Provider)).map(|term| term.text()).collect()
            })
        }),
        Index::new(AUTHORIZATIONS, Authorization::TABLE, |_, bytes| {
            terms(bytes, |it: &Authorization| vec![it.login.subject_term(&it.subject)])
        }),
        Index::new(GROUPS, Group::TABLE, |_, bytes| {
            terms(bytes, |it: &Group| vec![Term::Name(&it.name).text(), Term::Domain(it.domain.as_str()).text()])
        }),
        Index::new(ROLES, Role::TABLE, |_, bytes| {
            terms(bytes, |it: &Role| vec![Term::Domain(Role::name_scope(it.domain.as_ref())).text()])
        }),
        Index::new(PROVIDERS, IdentityProvider::TABLE, |_, bytes| {
            terms(bytes, |it: &IdentityProvider| {
                let remote_ids = it.remote_ids.iter().map(|id| Term::RemoteId(id).text());
                remote_ids.chain([Term::Domain(it.domain.as_str()).text()]).collect()
            })
        }),
        Index::new(PROVIDERS_BY_KEY, IdentityProvider::TABLE, |_, bytes| {
            terms(bytes, |it: &IdentityProvider| {
                it.encrypted_secret().map(|secret| secrets::key_id(secret).to_owned()).into_iter().collect()
            })
        }),
        Index::new(DIRECTORIES_BY_KEY, DomainConfig::TABLE, |_, bytes| {
            terms(bytes, |it: &DomainConfig| {
                it.encrypted_password.iter().map(|password| secrets::key_id(password).to_owned()).collect()
            })
        }),
        Index::new(GRANTS_BY_TARGET, Grant::TABLE, |_, bytes| terms(bytes, |it: &Grant| vec![it.target.part()])),
        Index::new(GRANTS_BY_ROLE, Grant::TABLE, |_, bytes| terms(bytes, |it: &Grant| vec![it.role.to_string()])),
        Index::new(MEMBERS_BY_GROUP, Membership::TABLE, |_, bytes| {
            terms(bytes, |it: &Membership| vec![it.group.to_string()])
        }),
        Index::new(CREDENTIALS_BY_USER, ApplicationCredential::TABLE, |_, bytes| {
            terms(bytes, |it: &ApplicationCredential| vec![it.user.to_string()])
        }),
        Index::new(CREDENTIALS_BY_PROJECT, ApplicationCredential::TABLE, |_, bytes| {
            terms(bytes, |it: &ApplicationCredential| vec![it.project.to_string()])
        }),
        Index::new(CREDENTIALS_BY_ANCESTOR, ApplicationCredential::TABLE, |_, bytes| {
            terms(bytes, |it: &ApplicationCredential| it.ancestors.clone())
        }),
        Index::new(TRUSTS, Trust::TABLE, |_, bytes| terms(bytes, terms_of)),
        Index::new(LIMITS_BY_OWNER, Limit::TABLE, |_, bytes| terms(bytes, |it: &Limit| vec![it.owner.part()])),
        Index::new(PROJECTS_BY_ENDPOINT, ProjectEndpoint::TABLE, |_, bytes| {
            terms(bytes, |it: &ProjectEndpoint| vec![it.selector.part()])
        }),
        Index::new(SECRETS_BY_USER, UserCredential::TABLE, |_, bytes| {
            terms(bytes, |it: &UserCredential| vec![it.user.to_string()])
        }),
        Index::new(SECRETS_BY_KEY, UserCredential::TABLE, |_, bytes| {
            terms(bytes, |it: &UserCredential| vec![secrets::key_id(&it.encrypted).to_owned()])
        }),
        Index::new(SECRETS_BY_PROJECT, UserCredential::TABLE, |_, bytes| {
            terms(bytes, |it: &UserCredential| it.project.iter().map(ToString::to_string).collect())
        }),
        Index::new(SECRETS_BY_PARENT, UserCredential::TABLE, |_, bytes| {
            terms(bytes, |it: &UserCredential| it.parent.iter().cloned().collect())
        }),
    ]
}

fn terms<R: Record>(bytes: &Bytes, terms: impl FnOnce(&R) -> Vec<String>) -> Vec<String> {
    R::decode(bytes).map_or_else(|_| Vec::new(), |record| terms(&record))
}
