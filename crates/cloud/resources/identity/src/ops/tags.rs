//! Tags of projects, and of domains, which act as projects too.

use store::{Record, Txn};

use crate::check;
use crate::commit::{Decision, require_by_text};
use crate::error::Error;
use crate::record::{Domain, Project};
use crate::service::Identity;

/// A change to a resource's tags.
#[derive(Clone, Debug)]
pub enum TagChange {
    /// Replaces all tags.
    Set(Vec<String>),
    /// Adds a tag, unless it is present.
    Add(String),
    /// Removes a tag.
    Remove(String),
}

impl TagChange {
    fn apply(&self, tags: &mut Vec<String>) -> Result<(), Error> {
        match self {
            TagChange::Set(new) => tags.clone_from(new),
            TagChange::Add(tag) if tags.contains(tag) => {}
            TagChange::Add(tag) => tags.push(tag.clone()),
            TagChange::Remove(tag) if tags.contains(tag) => tags.retain(|other| other != tag),
            TagChange::Remove(tag) => return Err(Error::not_found("project tag", tag)),
        }
        check::tags(tags)
    }
}

impl Identity {
    /// The tags of a project, or of a domain.
    pub async fn tags(&self, id: &str) -> Result<Vec<String>, Error> {
        self.query(|reader| match reader.get_by_text::<Project>(&id)? {
            Some((project, _)) => Ok(project.tags),
            None => Ok(require_by_text::<Domain>(reader, "project", id)?.0.tags),
        })
        .await
    }

    /// Applies a change and returns the resulting tags.
    pub async fn change_tags(&self, id: &str, change: &TagChange) -> Result<Vec<String>, Error> {
        self.change(|reader| {
            let mut txn = Txn::new();
            let tags = if let Some((mut project, revision)) = reader.get_by_text::<Project>(&id)? {
                check::mutable(project.immutable, "project", id)?;
                change.apply(&mut project.tags)?;
                txn.replace(project.key(), revision, project.encode());
                project.tags
            } else {
                let (mut domain, revision) = require_by_text::<Domain>(reader, "project", id)?;
                check::mutable(domain.immutable, "domain", id)?;
                change.apply(&mut domain.tags)?;
                txn.replace(domain.key(), revision, domain.encode());
                domain.tags
            };
            Decision::plain(txn, tags)
        })
        .await
    }
}
