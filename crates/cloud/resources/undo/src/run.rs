//! The record of an accepted undo. It is written twice, because the entries that remain in the bin are its progress.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use auth::ProjectId;
use importer::restore::Authority;
use proto::undo::state::v1::{self as stored, Problem, Requester};
use store::{
    About, AuditRank, AuditSummary, DecodeError, Index, KeyRange, Reader, Record, RecordLimit, Redaction, WrittenBy,
};
use world::Wall;
use world::origin::{Actor, ActorType, ApiCaller, Origin};

/// The most items of a run. With [`HOLDERS_MAX`], it keeps the record below the store's limit for a value.
pub(crate) const ITEMS_MAX: usize = 20_000;
pub(crate) const HOLDERS_MAX: usize = 1500;
/// The index of runs by their id, and by [`RUNNING`].
const INDEX: &str = "undo runs";
const RUNNING: &str = "running";

world::uuid_id! {
    /// An undo.
    pub struct RunId;
}

/// All indexes of this crate.
pub fn indexes() -> Vec<Index> {
    vec![Index::of::<UndoRun>(INDEX, |run, terms| {
        terms.add(run.id);
        if run.is_running() {
            terms.add(RUNNING);
        }
    })]
}

/// An accepted undo, and then its result. A later undo of its project removes it, as does the project's deletion.
#[derive(Clone, Debug, PartialEq)]
pub struct UndoRun {
    /// Its id.
    pub id: RunId,
    /// Its project and rights.
    pub authority: Authority,
    /// The API process that has accepted it.
    pub(crate) process: String,
    pub(crate) requester: Requester,
    /// The fingerprints of its items, until it ends.
    pub(crate) items: BTreeSet<u64>,
    /// The keys of the items that hold data or addresses, until it ends. Only those are released under pressure.
    pub(crate) holders: Vec<String>,
    /// The number of its items.
    pub total: u64,
    /// The number of those that have failed.
    pub failed: u64,
    /// The first failures.
    pub problems: Vec<Problem>,
}

impl UndoRun {
    /// Whether it has yet to end.
    pub fn is_running(&self) -> bool {
        !self.items.is_empty()
    }

    /// The origin of one of its changes. Each needs its own, because the audit log records a resource once per origin.
    pub(crate) fn to_origin(&self) -> Arc<Origin> {
        let requester = self.requester.clone();
        let actor = Actor {
            actor_type: if requester.operator { ActorType::Operator } else { ActorType::User },
            id: requester.id,
            name: requester.name,
            domain: requester.domain,
            project_id: requester.project_id,
            project_name: requester.project_name,
            credential: requester.credential,
            user_id: requester.user_id,
            unix_user: requester.unix_user,
        };
        Arc::new(Origin {
            request_id: requester.request_id,
            action: requester.action,
            client: requester.client.parse().ok(),
            actor: OnceLock::from(actor),
            // Limits on records apply to an undo through the HTTP API as to any create.
            api_caller: OnceLock::from(ApiCaller { is_admin: self.authority.is_admin }),
            ..Origin::default()
        })
    }
}

pub(crate) fn to_requester(origin: &Origin) -> Requester {
    let actor = origin.actor.get().cloned().unwrap_or_default();
    Requester {
        request_id: origin.request_id.clone(),
        action: origin.action.clone(),
        client: origin.client.map(|address| address.to_string()).unwrap_or_default(),
        operator: actor.actor_type == ActorType::Operator,
        id: actor.id,
        name: actor.name,
        domain: actor.domain,
        project_id: actor.project_id,
        project_name: actor.project_name,
        credential: actor.credential,
        user_id: actor.user_id,
        unix_user: actor.unix_user,
    }
}

pub(crate) fn find(reader: &Reader<'_>, id: RunId) -> Result<Option<UndoRun>, DecodeError> {
    reader.by::<UndoRun>(INDEX, &id.to_string()).next().map(|found| Ok(found?.0)).transpose()
}

/// The running undos that this release can read.
pub(crate) fn list_running(reader: &Reader<'_>) -> Vec<UndoRun> {
    reader.by::<UndoRun>(INDEX, RUNNING).flatten().map(|(run, _)| run).collect()
}

/// The undos of a project, the most recently changed one last.
pub(crate) fn list_of_project(reader: &Reader<'_>, project: &ProjectId) -> Result<Vec<UndoRun>, DecodeError> {
    let mut stored: Vec<_> =
        reader.range(KeyRange::prefix(format!("{}{project}/", UndoRun::TABLE).as_bytes())).collect();
    stored.sort_by_key(|(_, entry)| entry.modified);
    stored.into_iter().map(|(_, entry)| Ok(UndoRun::decode_entry(entry)?.0)).collect()
}

impl Record for UndoRun {
    const TABLE: &'static str = "undo/run/";
    const ABOUT: About<UndoRun> = About::<Self>::new("undo", WrittenBy::Api, RecordLimit::Parent("24 per project"))
        .with_redaction(Redaction::Included)
        .audited(AuditRank(450), |stored| AuditSummary::of_project(stored.project).with_id(stored.id));
    type Stored = stored::Run;
    type Id = str;

    fn id(&self) -> String {
        format!("{}/{}", self.authority.project, self.id)
    }

    fn to_stored(&self) -> stored::Run {
        stored::Run {
            id: self.id.to_string(),
            project: self.authority.project.to_string(),
            user: self.authority.user.to_string(),
            adapt: self.authority.adapts,
            admin: self.authority.is_admin,
            since_us: self.authority.since.map(Wall::as_micros),
            process: self.process.clone(),
            requester: Some(self.requester.clone()),
            items: self.items.iter().copied().collect(),
            holders: self.holders.clone(),
            total: self.total,
            failed: self.failed,
            problems: self.problems.clone(),
        }
    }

    fn from_stored(stored: stored::Run) -> Result<UndoRun, String> {
        Ok(UndoRun {
            id: stored.id.parse().map_err(|_| "its id is invalid")?,
            authority: Authority {
                project: stored.project.parse().map_err(|_| "its project is invalid")?,
                user: stored.user.parse().map_err(|_| "its user is invalid")?,
                is_admin: stored.admin,
                adapts: stored.adapt,
                since: stored.since_us.map(Wall::from_micros),
            },
            process: stored.process,
            requester: stored.requester.unwrap_or_default(),
            items: stored.items.into_iter().collect(),
            holders: stored.holders,
            total: stored.total,
            failed: stored.failed,
            problems: stored.problems,
        })
    }
}

#[cfg(test)]
mod tests {
    use world::ids::uuid::Uuid;

    use super::*;

    #[test]
    fn largest_run_fits_and_retains_its_origin() {
        let id = RunId::from_uuid(Uuid::max());
        let run = UndoRun {
            id,
            authority: Authority {
                project: "blue".parse().unwrap(),
                user: "ann".parse().unwrap(),
                is_admin: true,
                adapts: true,
                since: Some(Wall::from_micros(7)),
            },
            process: "c1".to_owned(),
            requester: Requester { client: "::1".into(), operator: true, name: "Ann".into(), ..Requester::default() },
            items: (0..).take(ITEMS_MAX).collect(),
            holders: vec![format!("volume backup {id}"); HOLDERS_MAX],
            total: 2,
            failed: 1,
            problems: vec![Problem::default()],
        };
        assert!(run.encode().len() < 250 << 10);
        assert_eq!(UndoRun::decode(&run.encode()).unwrap(), run);
        assert_eq!(to_requester(&run.to_origin()), run.requester);
    }
}
