//! Removes the imported records that the source has deleted, so that a revoked right does not return with a cutover.
//!
//! The source is also cleaned up after a takeover, and that must lock no user out here. So a record that a project in
//! this cell uses is retained, as an *orphan*. Domains, projects and roles are never removed.

use std::collections::BTreeSet;

use store::{DecodeError, KeyRange, Reader, Record, Txn};

use super::access::{is_privileged, list_grants};
use crate::commit::{Decision, require};
use crate::error::Error;
use crate::ops::domains::ignore_not_found;
use crate::ops::{projects, rename};
use crate::record::import_mark::is_staged;
use crate::record::{
    Actor, ApplicationCredential, Domain, Grant, Group, Implication, ImportMark, Membership, Project, Role, Source,
    Target, User, UserCredential,
};
use crate::service::Identity;

/// All ids that a source has within a range of one table.
#[derive(Clone, Debug)]
pub struct Listing {
    /// Identifies the source.
    pub source: String,
    /// The table of the records.
    pub table: &'static str,
    /// The start of the range.
    pub start: String,
    /// The first id after the range, if it ends before the table does.
    pub end: Option<String>,
    /// The ids.
    pub ids: BTreeSet<String>,
}

impl Listing {
    /// The marks of the resources that the source no longer has.
    pub fn find_absent(&self, reader: &Reader<'_>) -> Result<Vec<ImportMark>, DecodeError> {
        let to_key = |id: &str| ImportMark::key_of(&format!("{}{id}", self.table));
        let end = self.end.as_deref().map(to_key).or(range_of_marks(self.table).end);
        let mut absent = Vec::new();
        for (_, entry) in reader.range(KeyRange { start: to_key(&self.start), end }) {
            let (mark, _) = ImportMark::decode_entry(entry)?;
            if mark.source == self.source && !self.ids.contains(&mark.id[self.table.len()..]) {
                absent.push(mark);
            }
        }
        Ok(absent)
    }
}

fn range_of_marks(table: &str) -> KeyRange {
    KeyRange::prefix(format!("{}{table}", ImportMark::TABLE).as_bytes())
}

/// The treatment of a record that the source has deleted.
enum Disposal {
    Retain,
    /// Only its mark is deleted: the record is gone, or a directory maintains it.
    Forget,
    /// A staged project releases its name, which a new one in the source may have.
    Rename(Project),
    /// It has no dependents.
    DeleteKey(store::Key),
    DeleteActor(Actor),
    DeleteCredential(ApplicationCredential),
}

/// Removes or retains the records that `listing` lacks. Prune a table after those to which its records refer.
pub async fn prune(identity: &Identity, listing: &Listing) -> Result<(), Error> {
    for mark in identity.query(|reader| Ok(listing.find_absent(reader)?)).await? {
        // A cascade takes several commits. The mark is deleted last, so an interrupted one is resumed.
        let deleted = match identity.query(|reader| choose_disposal(reader, listing.table, &mark)).await? {
            Disposal::DeleteActor(Actor::User(id)) => identity.remove_user(id.as_str()).await,
            Disposal::DeleteActor(Actor::Group(id)) => identity.remove_group(id.as_str()).await,
            Disposal::DeleteCredential(it) => identity.delete_credential(it.user.as_str(), &it.id).await,
            Disposal::Retain | Disposal::Forget | Disposal::Rename(_) | Disposal::DeleteKey(_) => Ok(()),
        };
        ignore_not_found(deleted)?;
        identity.change(|reader| finish_disposal(reader, listing.table, &mark.id)).await?;
    }
    Ok(())
}

fn finish_disposal(reader: &Reader<'_>, table: &str, id: &str) -> Result<Decision<()>, Error> {
    let Some((mark, _)) = reader.get::<ImportMark>(id)? else { return Decision::nothing(()) };
    let mut txn = Txn::new();
    match choose_disposal(reader, table, &mark)? {
        Disposal::Retain => ImportMark { is_orphan: true, ..mark }.save(reader, &mut txn)?,
        Disposal::Forget => mark.delete(reader, &mut txn),
        Disposal::Rename(old) => {
            let project =
                Project { name: format!("{:.40} (deleted {:.12})", old.name, old.id.as_str()), ..old.clone() };
            let revision = require::<Project>(reader, "project", &old.id)?.1;
            rename(reader, &mut txn, projects::KIND, old.domain.as_str(), (&old.name, &project.name), old.id.as_str())?;
            txn.replace(project.key(), revision, project.encode());
            ImportMark { is_orphan: true, baseline: project.encode(), ..mark }.save(reader, &mut txn)?;
        }
        Disposal::DeleteKey(key) => {
            txn.delete(key);
            mark.delete(reader, &mut txn);
        }
        Disposal::DeleteActor(_) | Disposal::DeleteCredential(_) => {}
    }
    Decision::rights("the source of an import has deleted a record", txn, ())
}

fn choose_disposal(reader: &Reader<'_>, table: &str, mark: &ImportMark) -> Result<Disposal, Error> {
    let retain_if = |is_needed, otherwise| Ok::<_, Error>(if is_needed { Disposal::Retain } else { otherwise });
    let dispose_actor = |actor: Actor, source| match source {
        Source::Directory => Ok(Disposal::Forget),
        Source::Local | Source::Provider => retain_if(is_in_use(reader, &actor)?, Disposal::DeleteActor(actor)),
    };
    match table {
        Project::TABLE => {
            examine(reader, mark, |it: Project| retain_if(mark.is_orphan || !mark.is_staged, Disposal::Rename(it)))
        }
        User::TABLE => examine(reader, mark, |it: User| dispose_actor(Actor::User(it.id), it.source)),
        Group::TABLE => examine(reader, mark, |it: Group| dispose_actor(Actor::Group(it.id), it.source)),
        Membership::TABLE => examine(reader, mark, |it: Membership| {
            let is_cascade =
                is_orphan::<User>(reader, it.user.as_str())? || is_orphan::<Group>(reader, it.group.as_str())?;
            retain_if(is_cascade && is_in_use(reader, &Actor::Group(it.group.clone()))?, Disposal::DeleteKey(it.key()))
        }),
        Implication::TABLE => examine(reader, mark, |it: Implication| {
            retain_if(is_orphan::<Role>(reader, it.prior.as_str())?, Disposal::DeleteKey(it.key()))
        }),
        Grant::TABLE => examine(reader, mark, |it: Grant| {
            if has_twin(reader, mark, &it)? {
                return Ok(Disposal::Forget);
            }
            retain_if(is_grant_needed(reader, &it)?, Disposal::DeleteKey(it.key()))
        }),
        ApplicationCredential::TABLE => examine(reader, mark, |it: ApplicationCredential| {
            retain_if(!is_staged(reader, &it.project)?, Disposal::DeleteCredential(it))
        }),
        UserCredential::TABLE => examine(reader, mark, |it: UserCredential| {
            let is_needed = match &it.project {
                Some(project) => !is_staged(reader, project)?,
                None => is_orphan::<User>(reader, it.user.as_str())?,
            };
            retain_if(is_needed, Disposal::DeleteKey(it.key()))
        }),
        _ => Ok(Disposal::Retain),
    }
}

/// Applies `choose` to the record of `mark`, if that still exists.
fn examine<R: Record>(
    reader: &Reader<'_>,
    mark: &ImportMark,
    choose: impl FnOnce(R) -> Result<Disposal, Error>,
) -> Result<Disposal, Error> {
    match reader.entry(&R::decode(&mark.baseline)?.key()) {
        Some(entry) => choose(R::decode_entry(entry)?.0),
        None => Ok(Disposal::Forget),
    }
}

fn is_orphan<R: Record>(reader: &Reader<'_>, id: &str) -> Result<bool, DecodeError> {
    Ok(ImportMark::find::<R>(reader, id)?.is_some_and(|mark| mark.is_orphan))
}

/// Whether another assignment of the source is the same one here, as those of `admin` and `manager` are.
fn has_twin(reader: &Reader<'_>, mark: &ImportMark, grant: &Grant) -> Result<bool, DecodeError> {
    let prefix = format!("{}{}/{}/", Grant::TABLE, grant.actor.part(), grant.target.part());
    has_mark(reader, &prefix, |other| other.id != mark.id && other.baseline == mark.baseline)
}

fn has_mark(reader: &Reader<'_>, prefix: &str, is_wanted: impl Fn(&ImportMark) -> bool) -> Result<bool, DecodeError> {
    for (_, entry) in reader.range(range_of_marks(prefix)) {
        if is_wanted(&ImportMark::decode_entry(entry)?.0) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// An assignment for several projects is revoked if the source has revoked it, and not merely deleted one of its parties.
fn is_grant_needed(reader: &Reader<'_>, grant: &Grant) -> Result<bool, DecodeError> {
    let is_target_gone = match &grant.target {
        Target::Project(_) | Target::System => return is_live(reader, &grant.target),
        Target::ProjectsBelow(project) => is_orphan::<Project>(reader, project.as_str())?,
        Target::Domain(domain) | Target::ProjectsOf(domain) => is_orphan::<Domain>(reader, domain.as_str())?,
    };
    let is_actor_gone = is_orphan::<User>(reader, grant.actor.id())? || is_orphan::<Group>(reader, grant.actor.id())?;
    Ok((is_target_gone || is_actor_gone) && is_live(reader, &grant.target)?)
}

/// Whether an assignment on `target` may concern a project that runs in this cell.
fn is_live(reader: &Reader<'_>, target: &Target) -> Result<bool, DecodeError> {
    match target {
        Target::Project(project) => Ok(!is_staged(reader, project)?),
        Target::System => Ok(true),
        Target::ProjectsBelow(_) | Target::Domain(_) | Target::ProjectsOf(_) => {
            has_mark(reader, Project::TABLE, |mark| !mark.is_staged)
        }
    }
}

fn is_in_use(reader: &Reader<'_>, actor: &Actor) -> Result<bool, DecodeError> {
    for grant in list_grants(reader, actor)? {
        if is_live(reader, &grant.target)? {
            return Ok(true);
        }
    }
    is_privileged(reader, actor)
}
