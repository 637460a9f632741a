//! Role assignments.

use std::collections::{BTreeMap, BTreeSet};

use auth::ProjectId;
use store::{Key, KeyRange, Reader, Record, Revision, Txn};

use super::depend_on;
use crate::commit::{Decision, require, require_by_text};
use crate::error::Error;
use crate::gather::Source;
use crate::record::{Actor, Domain, Grant, Group, MappedRight, Project, Role, Target, User};
use crate::service::Identity;
use crate::{authorization, rights};

impl Identity {
    /// Assigns a role. Idempotent.
    pub async fn grant(&self, grant: &Grant) -> Result<(), Error> {
        self.change(|reader| {
            let mut txn = Txn::new();
            depend_on_parties(reader, &mut txn, grant)?;
            let mut was_mapped = false;
            if let (Actor::User(user), Target::Project(project)) = (&grant.actor, &grant.target) {
                let right = MappedRight::Role(project.clone(), grant.role.clone());
                was_mapped = authorization::make_permanent(reader, &mut txn, user, &right)?;
            }
            if reader.entry(&grant.key()).is_none() {
                txn.create(grant.key(), grant.encode());
            } else if was_mapped {
                // Rewritten, so that the audit log has the change.
                txn.put(grant.key(), grant.encode());
            } else {
                return Decision::nothing(());
            }
            Decision::rights("a role was given", txn, ())
        })
        .await
    }

    /// Revokes a role assignment.
    pub async fn revoke_grant(&self, grant: &Grant) -> Result<(), Error> {
        self.change(|reader| {
            let (key, revision) = require_grant(reader, grant)?;
            let mut txn = Txn::new();
            txn.remove(key, revision);
            Decision::rights("a role was taken away", txn, ())
        })
        .await
    }

    /// Fails unless the role is directly assigned.
    pub async fn check_grant(&self, grant: &Grant) -> Result<(), Error> {
        self.query(|reader| require_grant(reader, grant).map(drop)).await
    }

    /// The roles directly assigned to `actor` on `target`.
    pub async fn assigned_roles(&self, actor: &Actor, target: &Target) -> Result<Vec<Role>, Error> {
        self.query(|reader| {
            exist(reader, actor, target)?;
            let mut roles = Vec::new();
            for (_, entry) in reader.range(actor.grants_at(target)) {
                roles.extend(reader.get::<Role>(&Grant::decode_entry(entry)?.0.role)?.map(|(role, _)| role));
            }
            Ok(roles)
        })
        .await
    }

    /// The projects on which a user has a role, including inherited roles.
    pub async fn projects_of(&self, user: &str) -> Result<Vec<Project>, Error> {
        let mut projects: BTreeMap<ProjectId, Project> = BTreeMap::new();
        let mut single = Vec::new();
        for target in self.targets_of(user).await? {
            if let Target::Project(id) = &target {
                single.push(Source::Range(KeyRange::one(&Project::key_of(id))));
            }
            projects.extend(
                self.inheriting_projects(&target).await?.into_iter().map(|project| (project.id.clone(), project)),
            );
        }
        let single = self.gather::<Project>(&single).await?;
        projects.extend(single.into_iter().map(|project| (project.id.clone(), project)));
        Ok(projects.into_values().collect())
    }

    /// The targets on which a user has a role.
    async fn targets_of(&self, user: &str) -> Result<BTreeSet<Target>, Error> {
        self.query(|reader| {
            let (user, _) = require_by_text::<User>(reader, "user", user)?;
            Ok(rights::grants_of(reader, &user.id)?.into_iter().map(|grant| grant.target).collect())
        })
        .await
    }

    /// Whether a user has a role on the system.
    pub async fn has_system_role(&self, user: &str) -> Result<bool, Error> {
        self.query(|reader| {
            let (user, _) = require_by_text::<User>(reader, "user", user)?;
            Ok(!rights::roles_at(reader, &user.id, &Target::System)?.is_empty())
        })
        .await
    }

    /// The domains in which a user has a role.
    pub async fn domains_of(&self, user: &str) -> Result<Vec<Domain>, Error> {
        let targets = self.targets_of(user).await?;
        let domains = targets.iter().filter_map(|target| match target {
            Target::Domain(id) => Some(Source::Range(KeyRange::one(&Domain::key_of(id)))),
            Target::Project(_) | Target::ProjectsOf(_) | Target::ProjectsBelow(_) | Target::System => None,
        });
        self.gather(&domains.collect::<Vec<_>>()).await
    }
}

/// Requires in `txn` that the actor, the target and the role of `grant` exist.
pub(crate) fn depend_on_parties(reader: &Reader<'_>, txn: &mut Txn, grant: &Grant) -> Result<(), Error> {
    match &grant.actor {
        Actor::User(id) => drop(depend_on::<User>(reader, txn, id)?),
        Actor::Group(id) => drop(depend_on::<Group>(reader, txn, id)?),
    }
    match &grant.target {
        Target::Project(id) | Target::ProjectsBelow(id) => {
            refuse_domain(reader, id)?;
            depend_on::<Project>(reader, txn, id)?;
        }
        Target::Domain(id) | Target::ProjectsOf(id) => drop(depend_on::<Domain>(reader, txn, id)?),
        Target::System => {}
    }
    depend_on::<Role>(reader, txn, &grant.role)?;
    Ok(())
}

/// Keystone also allows roles on the project that a domain acts as. Here that project owns nothing, so such a role
/// would be useless.
fn refuse_domain(reader: &Reader<'_>, id: &ProjectId) -> Result<(), Error> {
    let is_domain =
        reader.entry(&Project::key_of(id)).is_none() && reader.entry(&Domain::key_of_text(id.as_str())).is_some();
    if is_domain {
        return Err(Error::Refused(format!("The project {id} acts as a domain: assign the role on the domain {id}.")));
    }
    Ok(())
}

fn exist(reader: &Reader<'_>, actor: &Actor, target: &Target) -> Result<(), Error> {
    match actor {
        Actor::User(id) => drop(require::<User>(reader, "user", id)?),
        Actor::Group(id) => drop(require::<Group>(reader, "group", id)?),
    }
    match target {
        Target::Project(id) | Target::ProjectsBelow(id) => drop(require::<Project>(reader, "project", id)?),
        Target::Domain(id) | Target::ProjectsOf(id) => drop(require::<Domain>(reader, "domain", id)?),
        Target::System => {}
    }
    Ok(())
}

fn require_grant(reader: &Reader<'_>, grant: &Grant) -> Result<(Key, Revision), Error> {
    exist(reader, &grant.actor, &grant.target)?;
    require::<Role>(reader, "role", &grant.role)?;
    let key = grant.key();
    let entry = reader.entry(&key).ok_or_else(|| Error::not_found("role assignment with role", &grant.role))?;
    Ok((key, entry.modified))
}
