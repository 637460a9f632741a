//! The members that several of Keystone's resources share.

use std::fmt::Display;

use identity::password::keystone::KeystoneHash;
use identity::record::{Provenance, extra};

use crate::document::Document;
use crate::findings::Findings;
use crate::members::{Members, Refusal};

/// The added member that identifies the source.
pub(crate) const SOURCE: &str = "mainstay:source";
/// The added member with the hash of a password or a secret.
pub(crate) const HASH: &str = "mainstay:hash";
/// The added member of a resource whose user, group or project does not exist.
pub(crate) const IS_DANGLING: &str = "mainstay:is_dangling";

pub(crate) fn read_provenance(document: &Document) -> Provenance {
    Provenance { source: document.body[SOURCE].as_str().unwrap_or_default().to_owned(), id: document.id.clone() }
}

/// One document during its translation.
pub(super) struct Translation<'a, 'd> {
    pub(super) document: &'a Document,
    pub(super) members: &'a Members<'d>,
    pub(super) findings: &'a mut Findings,
}

impl Translation<'_, '_> {
    pub(super) fn note(&mut self, text: impl Display) {
        self.findings.translate(self.document, text);
    }

    pub(super) fn leave(&mut self, text: impl Display) {
        self.findings.leave(self.document, text);
    }

    /// Leaves the whole resource in the source.
    pub(super) fn skip<T>(&mut self, text: impl Display) -> Option<T> {
        self.leave(text);
        None
    }

    /// Leaves the resource in the source if its owner is gone, and returns whether it did.
    pub(super) fn skip_dangling(&mut self) -> bool {
        let is_dangling = self.document.body[IS_DANGLING] == true;
        if is_dangling {
            self.leave("its user, group or project no longer exists, or has no role");
        }
        is_dangling
    }

    pub(super) fn read_text(&self, name: &str) -> Result<String, Refusal> {
        Ok(self.members.text(name)?.to_owned())
    }

    pub(super) fn read_enabled(&self) -> Result<bool, Refusal> {
        // A directory without such an attribute shows none.
        Ok(self.members.flag("enabled")?.unwrap_or(true))
    }

    pub(super) fn read_immutable(&mut self) -> Result<Option<bool>, Refusal> {
        let options = Members::new(self.members.get("options"));
        let immutable = options.flag("immutable")?;
        self.findings.leave_unread(self.document, &options);
        Ok(immutable)
    }

    /// The members that have not been read. Keystone stores any that a client sends.
    pub(super) fn read_extra(&self) -> extra::Members {
        self.members.list_unread().into_iter().map(|name| (name.to_owned(), self.members.get(name).clone())).collect()
    }

    /// The exported hash, if it is usable. `fix` replaces the secret.
    pub(super) fn read_hash(&mut self, fix: &str) -> Option<String> {
        let Some(hash) = self.document.body[HASH].as_str() else {
            return self.skip(format_args!(
                "--hashes has no hash of its secret. Unless an earlier import had one, export it, or {fix}"
            ));
        };
        match hash.parse::<KeystoneHash>() {
            Ok(_) => Some(hash.to_owned()),
            Err(error) => self.skip(format_args!("{error}, so its secret is not imported: {fix}")),
        }
    }
}
