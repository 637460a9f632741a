//! Imports the identity records of another cloud, with their ids, and follows that cloud's later changes.
//!
//! Each record is committed with an [`ImportMark`] that holds the source's version. A repeated import changes only the
//! attributes that still have that version, so changes and deletions in this cell survive. A project is *staged* until
//! its cutover: it is disabled, and the source decides about its assignments and credentials.
//!
//! No import gives rights over the cell: see `access`. [`prune`] follows the source's deletions.

mod access;
mod accounts;
mod credentials;
mod draft;
pub mod holders;
pub mod prune;

use store::{Reader, Record, Txn};

pub use self::access::LEGACY_MEMBER;
pub use self::credentials::ImportedCredential;
use self::draft::{Draft, Importable};
use crate::commit::{Decision, require};
use crate::error::Error;
use crate::record::{
    ApplicationCredential, Domain, Grant, Group, Implication, ImportMark, Membership, Project, Provenance, Role, User,
};
use crate::service::Identity;

/// A record as the source shows it. Roles have the source's ids, and hashes are Keystone's.
#[derive(Clone, Debug)]
pub enum SourceRecord {
    /// A domain.
    Domain(Domain),
    /// A project.
    Project(Project),
    /// A user. Without a hash, it retains that of an earlier import.
    User(Box<User>),
    /// A group.
    Group(Group),
    /// A group membership.
    Membership(Membership),
    /// A role. One of the cell's roles with the same name replaces it.
    Role(Role),
    /// An implied role.
    Implication(Implication),
    /// A role assignment.
    Grant(Grant),
    /// An application credential. With an empty hash, it retains that of an earlier import.
    ApplicationCredential(ApplicationCredential),
    /// A stored credential.
    Credential(ImportedCredential),
}

/// The import of one resource.
#[derive(Clone, Copy)]
pub struct Import<'a> {
    /// The cell's identity service.
    pub identity: &'a Identity,
    /// The resource in the source.
    pub provenance: &'a Provenance,
}

impl Import<'_> {
    /// Creates the record, or applies the source's changes to it. Idempotent.
    pub async fn apply(self, record: &SourceRecord) -> Result<(), Error> {
        let applied =
            self.identity.change(|reader| Decision::rights("a record was imported", self.plan(reader, record)?, ()));
        applied.await
    }

    /// Whether [`Import::apply`] has nothing to do. It fails as that would.
    pub fn is_applied(self, reader: &Reader<'_>, record: &SourceRecord) -> Result<bool, Error> {
        Ok(self.plan(reader, record)?.ops.is_empty())
    }

    /// Ends the staging of a project, and enables it if the `original` is enabled. Its parent may remain staged.
    pub async fn activate_project(self, original: &Project) -> Result<(), Error> {
        self.set_staged(original, false).await
    }

    /// Disables a project, and returns it to its source.
    pub async fn stage_project(self, original: &Project) -> Result<(), Error> {
        self.set_staged(original, true).await
    }

    async fn set_staged(self, original: &Project, is_staged: bool) -> Result<(), Error> {
        let changed = self.identity.change(|reader| {
            let mark = ImportMark::find::<Project>(reader, &self.provenance.id)?;
            let mark = mark.ok_or_else(|| Error::not_found("imported project", &original.id))?;
            if is_staged && !mark.is_staged && reader.entry(&original.key()).is_none() {
                // It was deleted here. Only a staged project is created again by the next cutover.
                let mut txn = Txn::new();
                ImportMark { is_staged, ..mark }.save(reader, &mut txn)?;
                return Decision::plain(txn, ());
            }
            let (mut project, revision) = require::<Project>(reader, "project", &original.id)?;
            if mark.is_staged == is_staged {
                return Decision::nothing(());
            }
            project.enabled = original.enabled && !is_staged;
            // To disable a project, the cutover has cleared this option in the source.
            project.immutable = original.immutable;
            let mut txn = Txn::new();
            txn.replace(project.key(), revision, project.encode());
            ImportMark { is_staged, ..mark }.save(reader, &mut txn)?;
            Decision::rights("a project has changed clouds", txn, ())
        });
        changed.await
    }

    fn plan(self, reader: &Reader<'_>, record: &SourceRecord) -> Result<Txn, Error> {
        let mut draft = Draft { identity: self.identity, provenance: self.provenance, reader, txn: Txn::new() };
        let planned = match record {
            SourceRecord::Domain(domain) => domain.import(&mut draft),
            SourceRecord::Project(project) => accounts::import_project(&mut draft, project),
            SourceRecord::User(user) => user.import(&mut draft),
            SourceRecord::Group(group) => group.import(&mut draft),
            SourceRecord::Membership(membership) => membership.import(&mut draft),
            SourceRecord::Role(role) => access::import_role(&mut draft, role),
            SourceRecord::Implication(implication) => access::import_implication(&mut draft, implication),
            SourceRecord::Grant(grant) => access::import_grant(&mut draft, grant),
            SourceRecord::ApplicationCredential(credential) => credential.import(&mut draft),
            SourceRecord::Credential(credential) => credential.import(&mut draft),
        };
        match planned {
            Ok(()) => Ok(draft.txn),
            // It belongs to an imported record that was deleted here, and would have been deleted with that.
            Err(Error::NotFound { kind, id }) if was_imported(reader, kind, &id) => Ok(Txn::new()),
            Err(error) => Err(error),
        }
    }
}

/// The tables of this crate are named after the kinds in its errors.
fn was_imported(reader: &Reader<'_>, kind: &str, id: &str) -> bool {
    reader.entry(&ImportMark::key_of(&format!("{}/{id}", kind.replace(' ', "-")))).is_some()
}
