//! The resources that have a policy, with their next and last backup, for the console.

use auth::ProjectId;
use servers::Server;
use store::list_index::{Column, Marker, Search, SortOrder, summaries, summary_term};
use store::{DecodeError, Index, Reader, Record};
use volumes::VolumeRecord;
use world::Wall;

use crate::backups::Source;
use crate::record::{Schedule, Subject};

const SERVERS: &str = "summaries of servers with a backup policy";
const VOLUMES: &str = "summaries of volumes with a backup policy";

/// The state of a schedule's latest backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastBackup {
    /// It has been running since this time.
    Running(Wall),
    /// It started at this time, and has succeeded.
    Completed(Wall),
    /// It has failed or was skipped.
    Failed,
}

/// A resource with a policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overview {
    /// The resource.
    pub subject: Subject,
    /// Its name.
    pub name: String,
    /// Its project.
    pub project: ProjectId,
    /// The text of its policy.
    pub policy: String,
    /// When the next backup is due; `None` until a coordinator has adopted this policy.
    pub due: Option<Wall>,
    /// `None` before the first backup.
    pub last: Option<LastBackup>,
}

/// The selection and order of a list of overviews.
#[derive(Clone, Debug, Default)]
pub struct OverviewQuery<'a> {
    /// Servers, or else volumes.
    pub of_servers: bool,
    /// `None`: all projects.
    pub project: Option<&'a str>,
    /// A name or an id.
    pub search: Option<Search>,
    /// Whether names descend.
    pub descends: bool,
    /// The last resource of the previous page.
    pub after: Option<&'a Overview>,
}

pub(crate) fn indexes() -> [Index; 2] {
    [
        Index::of::<Server>(SERVERS, |it, terms| {
            terms.extend(volumes::backup_policy::text_in(&it.metadata).map(|_| term(&it.project, &it.name)));
        }),
        Index::of::<VolumeRecord>(VOLUMES, |it, terms| {
            let policy = it.as_volume().and_then(|_| volumes::backup_policy::text_in(&it.metadata));
            terms.extend(policy.map(|_| term(&it.project, &it.name)));
        }),
    ]
}

fn term(project: &ProjectId, name: &str) -> String {
    summary_term(project.as_str(), Wall::from_micros(0), [""; 4], name)
}

impl Overview {
    /// `None` if the resource does not exist or has no policy.
    pub fn read(reader: &Reader<'_>, subject: Subject) -> Result<Option<Overview>, DecodeError> {
        let Some(source) = Source::read(reader, subject)? else { return Ok(None) };
        let Some(policy) = source.policy() else { return Ok(None) };
        // After a transfer, the schedule is the previous owner's until a coordinator replaces it.
        let schedule = reader.get::<Schedule>(&subject.own_schedule())?.map(|(schedule, _)| schedule);
        let schedule = schedule.filter(|schedule| schedule.project == *source.project());
        Ok(Some(Overview {
            subject,
            name: source.name().to_owned(),
            project: source.project().clone(),
            policy: policy.to_owned(),
            due: schedule.as_ref().filter(|schedule| schedule.policy == policy).and_then(|schedule| schedule.due),
            last: schedule.as_ref().and_then(last_backup),
        }))
    }

    /// The first `limit` matches by name. Only those are decoded.
    pub fn list(reader: &Reader<'_>, query: &OverviewQuery<'_>, limit: usize) -> Result<Vec<Overview>, DecodeError> {
        let index = if query.of_servers { SERVERS } else { VOLUMES };
        let order = SortOrder { columns: vec![(Column::NAME, query.descends)], ids_descend: query.descends };
        let marker = query.after.map(|after| Marker {
            term: term(&after.project, &after.name),
            computed: "",
            key: match after.subject {
                Subject::Server(id) => Server::key_of(&id),
                Subject::Volume(id) => VolumeRecord::key_of(&id),
            },
        });
        let matches = || {
            summaries(reader, index, query.project)
                .filter(|summary| query.search.as_ref().is_none_or(|search| search.matches_summary(*summary)))
        };
        let subjects = order.sorted(marker, matches).filter_map(|it| Subject::with_id(query.of_servers, it.id()));
        subjects.filter_map(|subject| Overview::read(reader, subject).transpose()).take(limit).collect()
    }
}

fn last_backup(schedule: &Schedule) -> Option<LastBackup> {
    match (schedule.running, &schedule.failure) {
        (Some(backup), _) => Some(LastBackup::Running(backup.started)),
        (None, Some(_)) => Some(LastBackup::Failed),
        (None, None) => schedule.backups.last().map(|backup| LastBackup::Completed(backup.started)),
    }
}
