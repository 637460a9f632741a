//! The items of the identity service. [`::identity::import`] has the rules for repeated imports.

use std::collections::BTreeMap;

use auth::DomainId;
use identity::import::holders::RoleHolders;
use identity::import::prune::{self, Listing};
use identity::import::{Import, SourceRecord};
use identity::ops::mappings::Mappings;
use identity::ops::providers::{ProviderPatch, Providers};
use identity::record::import_mark::is_staged;
use identity::record::{Actor, IdentityProvider, Mapping, Project, Protocol, Provenance, Target};
use identity::{Error, Identity};
use images::Image;
use store::{Reader, Record};
use telemetry::Cx;

use crate::action::{Action, Presence};
use crate::error::ImportError;
use crate::key::{ItemKind, Key};
use crate::services::Services;

/// The name and the tag of the project that a rehearsal creates in the source.
pub const REHEARSAL: &str = "mainstay-rehearsal";

/// A resource of the identity service. Only [`Item::ProjectAccess`] takes part in a cutover.
#[derive(Clone, Debug)]
pub enum Item {
    /// A record that follows the source's changes. A project is created disabled.
    Record(Provenance, SourceRecord),
    /// The access to a project, which activation enables.
    ProjectAccess(Provenance, Project),
    /// A mapping. The cell's own mapping with that id takes precedence.
    Mapping(Mapping),
    /// An identity provider.
    Provider(NewProvider),
    /// The ids that the source still has. Creating it removes the other imported records, or images.
    Listing(Listing),
    /// The users of a project in the source. It is only checked, and [`Presence::Changed`] has the differences.
    RoleHolders(RoleHolders),
}

/// An identity provider without OpenID Connect settings, which therefore accepts no login yet.
#[derive(Clone, Debug)]
pub struct NewProvider {
    /// Its id.
    pub id: String,
    /// The domain of its users.
    pub domain: DomainId,
    /// Whether it is enabled.
    pub enabled: bool,
    /// The description.
    pub description: String,
    /// The accepted issuers.
    pub remote_ids: Vec<String>,
    /// The minutes for which a login authorizes its user.
    pub authorization_ttl: Option<u32>,
    /// Its protocols, by id.
    pub protocols: BTreeMap<String, Protocol>,
}

impl Item {
    /// Its name in a manifest.
    pub fn key(&self) -> Key {
        match self {
            Item::Record(provenance, record) => Key::new(classify(record), &provenance.id),
            Item::ProjectAccess(provenance, _) => Key::new(ItemKind::ProjectAccess, &provenance.id),
            Item::Mapping(mapping) => Key::new(ItemKind::Mapping, &mapping.id),
            Item::Provider(provider) => Key::new(ItemKind::IdentityProvider, &provider.id),
            Item::Listing(listing) => Key::new(ItemKind::Listing, format_args!("{}{}", listing.table, listing.start)),
            Item::RoleHolders(holders) => Key::new(ItemKind::RoleHolders, &holders.project),
        }
    }

    /// The items that must precede it.
    pub fn needs(&self) -> Vec<Key> {
        match self {
            Item::Record(_, record) => list_needs(record),
            Item::ProjectAccess(_, project) => vec![Key::new(ItemKind::Project, &project.id)],
            Item::Provider(provider) => {
                let mappings =
                    provider.protocols.values().map(|protocol| Key::new(ItemKind::Mapping, &protocol.mapping));
                mappings.chain([Key::new(ItemKind::Domain, &provider.domain)]).collect()
            }
            Item::Mapping(_) | Item::Listing(_) | Item::RoleHolders(_) => Vec::new(),
        }
    }
}

fn classify(record: &SourceRecord) -> ItemKind {
    match record {
        SourceRecord::Domain(_) => ItemKind::Domain,
        SourceRecord::Project(_) => ItemKind::Project,
        SourceRecord::User(_) => ItemKind::User,
        SourceRecord::Group(_) => ItemKind::Group,
        SourceRecord::Membership(_) => ItemKind::Membership,
        SourceRecord::Role(_) => ItemKind::Role,
        SourceRecord::Implication(_) => ItemKind::RoleImplication,
        SourceRecord::Grant(_) => ItemKind::Assignment,
        SourceRecord::ApplicationCredential(_) => ItemKind::ApplicationCredential,
        SourceRecord::Credential(_) => ItemKind::Credential,
    }
}

fn list_needs(record: &SourceRecord) -> Vec<Key> {
    let domain = |id| Key::new(ItemKind::Domain, id);
    let project = |id| Key::new(ItemKind::Project, id);
    let user = |id| Key::new(ItemKind::User, id);
    let group = |id| Key::new(ItemKind::Group, id);
    let role = |id| Key::new(ItemKind::Role, id);
    match record {
        SourceRecord::Domain(_) => Vec::new(),
        SourceRecord::Project(it) => it.parent.iter().map(project).chain([domain(&it.domain)]).collect(),
        SourceRecord::User(it) => {
            let providers = it.federated.iter().map(|id| Key::new(ItemKind::IdentityProvider, &id.provider));
            providers.chain([domain(&it.domain)]).collect()
        }
        SourceRecord::Group(it) => vec![domain(&it.domain)],
        SourceRecord::Membership(it) => vec![user(&it.user), group(&it.group)],
        SourceRecord::Role(it) => it.domain.iter().map(domain).collect(),
        SourceRecord::Implication(it) => vec![role(&it.prior), role(&it.implied)],
        SourceRecord::Grant(it) => {
            let actor = match &it.actor {
                Actor::User(id) => user(id),
                Actor::Group(id) => group(id),
            };
            let target = match &it.target {
                Target::Project(id) | Target::ProjectsBelow(id) => Some(project(id)),
                Target::Domain(id) | Target::ProjectsOf(id) => Some(domain(id)),
                Target::System => None,
            };
            [actor, role(&it.role)].into_iter().chain(target).collect()
        }
        SourceRecord::ApplicationCredential(it) => {
            it.roles.iter().map(role).chain([user(&it.user), project(&it.project)]).collect()
        }
        SourceRecord::Credential(it) => {
            let parent = it.request.parent.iter().map(|id| Key::new(ItemKind::ApplicationCredential, id));
            parent.chain(it.request.project.iter().map(project)).chain([user(&it.request.user)]).collect()
        }
    }
}

pub(crate) fn check(services: &Services, reader: &Reader<'_>, item: &Item) -> Result<Presence, ImportError> {
    let is_present = match item {
        Item::Record(provenance, record) => {
            Import { identity: &services.identity, provenance }.is_applied(reader, record)
        }
        Item::ProjectAccess(provenance, project) => {
            // A conflict of the project itself must block its cutover.
            let import = Import { identity: &services.identity, provenance };
            import
                .is_applied(reader, &SourceRecord::Project(project.clone()))
                .map(|_| reader.entry(&project.key()).is_some())
        }
        Item::Mapping(mapping) => Ok(reader.entry(&mapping.key()).is_some()),
        Item::Provider(provider) => find_provider(reader, provider).map(|found| found.is_some()),
        Item::RoleHolders(holders) if reader.entry_of::<Project>(&holders.project).is_none() => Ok(false),
        Item::RoleHolders(holders) => return Ok(Presence::Changed(holders.list_differences(reader)?)),
        Item::Listing(listing) => {
            let absent = listing.find_absent(reader)?;
            return Ok(Presence::Changed(
                absent.iter().map(|mark| mark.id[listing.table.len()..].to_owned()).collect(),
            ));
        }
    };
    match is_present {
        Ok(true) => Ok(Presence::Present),
        // A need is still absent.
        Ok(false) | Err(Error::NotFound { .. } | Error::Invalid(_)) => Ok(Presence::Absent),
        Err(error @ (Error::Duplicate { .. } | Error::Refused(_))) => {
            Ok(Presence::Conflict(ImportError::from(error).to_string()))
        }
        Err(error) => Err(error.into()),
    }
}

pub(crate) async fn apply(services: &Services, _cx: &Cx, action: Action, item: &Item) -> Result<(), ImportError> {
    let identity = &*services.identity;
    match item {
        Item::ProjectAccess(provenance, project) => {
            let import = Import { identity, provenance };
            match action {
                Action::Activate => import.activate_project(project).await?,
                Action::Deactivate | Action::Withdraw => match import.stage_project(project).await {
                    Err(Error::NotFound { .. }) => {}
                    staged => staged?,
                },
                // A project that cannot be imported fails before the downtime.
                Action::Verify => import.apply(&SourceRecord::Project(project.clone())).await?,
                Action::Create | Action::Adopt | Action::ReturnDisks | Action::Commit => {}
            }
        }
        Item::Record(_, SourceRecord::Project(project)) if action == Action::Withdraw => {
            remove_rehearsal(identity, project).await?
        }
        Item::Record(..) | Item::Mapping(_) | Item::Provider(_) | Item::Listing(_) if action != Action::Create => {}
        Item::RoleHolders(_) => {}
        Item::Record(provenance, record) => Import { identity, provenance }.apply(record).await?,
        Item::Mapping(mapping) => ignore_duplicate(Mappings::new(identity).create(mapping).await)?,
        Item::Provider(provider) => create_provider(identity, provider).await?,
        Item::Listing(listing) if listing.table == Image::TABLE => {
            images::takeover::prune(&services.images, listing).await?
        }
        Item::Listing(listing) => prune::prune(identity, listing).await?,
    }
    Ok(())
}

/// Deletes the project of a rehearsal. Any other outlasts a rollback.
async fn remove_rehearsal(identity: &Identity, project: &Project) -> Result<(), Error> {
    let is_rehearsal = project.tags.iter().any(|tag| tag == REHEARSAL);
    if !is_rehearsal || !identity.query(|reader| Ok(is_staged(reader, &project.id)?)).await? {
        return Ok(());
    }
    match identity.delete_project(project.id.as_str()).await {
        Err(Error::NotFound { .. }) => Ok(()),
        deleted => deleted,
    }
}

/// The cell's provider with that id. If it had another issuer, other people would log in as the imported users.
fn find_provider(reader: &Reader<'_>, new: &NewProvider) -> Result<Option<IdentityProvider>, Error> {
    let Some((existing, _)) = reader.get::<IdentityProvider>(&new.id)? else { return Ok(None) };
    let mut issuers = existing.remote_ids.iter().chain(existing.oidc.iter().map(|oidc| &oidc.issuer));
    if issuers.any(|issuer| new.remote_ids.contains(issuer))
        || (new.remote_ids.is_empty() && existing.domain == new.domain)
    {
        return Ok(Some(existing));
    }
    let text =
        "the cell's provider with that id has other remote ids. Add the source's, if both authenticate the same people";
    Err(Error::Refused(text.to_owned()))
}

async fn create_provider(identity: &Identity, new: &NewProvider) -> Result<(), Error> {
    let providers = Providers::new(identity);
    let provider = match identity.query(|reader| find_provider(reader, new)).await? {
        Some(existing) => existing,
        None => {
            let patch = ProviderPatch {
                enabled: Some(new.enabled),
                description: Some(new.description.clone()),
                remote_ids: Some(new.remote_ids.clone()),
                authorization_ttl: Some(new.authorization_ttl),
                oidc: None,
            };
            providers.create(&new.id, Some(new.domain.as_str()), &patch).await?
        }
    };
    // In a provider that accepts logins, a protocol would put an unreviewed mapping into effect.
    if provider.oidc.is_none() {
        for (id, protocol) in &new.protocols {
            ignore_duplicate(providers.create_protocol(&new.id, id, protocol).await)?;
        }
    }
    Ok(())
}

fn ignore_duplicate(created: Result<(), Error>) -> Result<(), Error> {
    if matches!(created, Err(Error::Duplicate { .. })) { Ok(()) } else { created }
}

impl From<Error> for ImportError {
    fn from(error: Error) -> ImportError {
        match error {
            Error::Duplicate { kind, name } => ImportError::Conflict(format!(
                "the cell has another {kind} named {name:?}. Rename or delete one of the two"
            )),
            Error::NotFound { kind, id } => {
                ImportError::Refused(format!("it needs the {kind} {id}, which is not imported"))
            }
            Error::Invalid(text) | Error::Refused(text) => ImportError::Refused(text),
            Error::Busy | Error::Signing(_) | Error::Encryption(_) => ImportError::Unavailable(error.to_string()),
            Error::Read(error) => error.into(),
            Error::Undecided(error) => error.into(),
            Error::Damaged(error) => error.into(),
        }
    }
}
