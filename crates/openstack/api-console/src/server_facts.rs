//! What a page needs to know about a server beyond the compute API: the actions that its state refuses, and its protection.
//!
//! They are added to the API's response, which has authorized the visitor for each of its servers.

use std::collections::BTreeMap;

use axum::response::Response;
use backup_schedule::automatic::BackupSummary;
use backup_schedule::{Overview, Subject};
use http::{Method, StatusCode, Uri};
use images::DiskFormat;
use images::verify::Condition;
use serde::Serialize;
use serde_json::json;
use servers::transition::{self, ActionKind, Refusal, ServerState};
use servers::{AcceptError, Server};
use store::Reader;
use volumes::VolumeRecord;
use world::{TimeBounds, Wall};

use crate::Console;
use crate::elevation::SERVERS;
use crate::error::ConsoleError;
use crate::server_document::ServerDocument;

const ATTRIBUTE: &str = "mainstay:console";
/// A longer list is a search, whose rows are not shown.
const SERVERS_MAX: usize = 100;

#[derive(Serialize)]
struct ServerFacts {
    /// The reason for each action that is refused now, by the action's label.
    refusals: BTreeMap<&'static str, String>,
    /// `None`: it has no host, and so no disks to protect.
    protection: Option<Protection>,
    /// Whether its serial port is likely to be blank.
    prefers_screen: bool,
    /// Whether its image is a CD.
    has_iso_image: bool,
}

#[derive(Clone, Copy, Default, Serialize)]
struct Protection {
    survives_host: bool,
    last_backup_us: Option<u64>,
    offsite_backup_us: Option<u64>,
    /// Whether its own policy or the operator's takes backups.
    is_scheduled: bool,
    improvement: Option<Improvement>,
}

/// The step that protects a server most, of those that the visitor may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Improvement {
    ScheduleBackups,
    BackUp,
    MoveDisks,
    SetUpStorage,
    SetUpBackups,
}

/// What else decides the [`Improvement`].
#[derive(Clone, Copy, Default)]
struct Circumstances {
    is_operator: bool,
    has_pool: bool,
    has_cell_backups: bool,
}

/// A backup comes first: it limits the damage of a mistake too.
fn choose_improvement(protection: Protection, cell: Circumstances) -> Option<Improvement> {
    let is_local = !protection.survives_host;
    let steps = [
        (Improvement::ScheduleBackups, !protection.is_scheduled),
        (Improvement::BackUp, protection.last_backup_us.is_none()),
        (Improvement::MoveDisks, is_local && cell.has_pool && cell.is_operator),
        (Improvement::SetUpStorage, is_local && cell.is_operator),
        (Improvement::SetUpBackups, !cell.has_cell_backups && cell.is_operator),
    ];
    steps.into_iter().find_map(|(step, applies)| applies.then_some(step))
}

fn explain(action: ActionKind, refusal: Refusal) -> String {
    match refusal {
        Refusal::Handover => "The server is being imported.".to_owned(),
        Refusal::Uncommitted => "An operator must first commit the server's import.".to_owned(),
        Refusal::Task(task) => format!("The server is busy: {}.", task.as_str().replace(['_', '-'], " ")),
        Refusal::State(state) => {
            let allowed: Vec<&str> = action.list_states().iter().map(|state| state.label()).collect();
            let allowed = match allowed.split_last() {
                Some((last, others)) if !others.is_empty() => format!("{} or {last}", others.join(", ")),
                _ => allowed.concat(),
            };
            format!("The server is {}, and must be {allowed}.", state.label())
        }
    }
}

fn read_protection(
    reader: &Reader<'_>,
    server: &Server,
    time: TimeBounds,
    cell: Circumstances,
) -> Result<Option<Protection>, AcceptError> {
    let subject = Subject::Server(server.id);
    let has_no_disks = matches!(ServerState::of(server), ServerState::Building | ServerState::Unplaced);
    let Some(summary) = BackupSummary::read(reader, subject, time)?.filter(|_| !has_no_disks) else { return Ok(None) };
    let backups = servers::backup::of_server(reader, &server.project, server.id)?;
    let is_damaged = |image| matches!(volumes::server_backup::condition(reader, image), Some(Condition::Lost));
    let newest = backups.iter().find(|(image, _)| !is_damaged(image));
    let protection = Protection {
        survives_host: summary.survives_host,
        last_backup_us: newest.map(|(image, _)| image.created.as_micros()),
        offsite_backup_us: summary.offsite.map(Wall::as_micros),
        is_scheduled: summary.policy.is_some() || Overview::read(reader, subject)?.is_some(),
        improvement: None,
    };
    Ok(Some(Protection { improvement: choose_improvement(protection, cell), ..protection }))
}

/// Cloud images log to the serial port. An installer, and the system that it puts on a blank disk, do not.
fn is_installed(reader: &Reader<'_>, server: &Server) -> Result<bool, AcceptError> {
    let Some(root) = servers::attached_to(reader, server)?.into_iter().find(|it| it.is_root) else { return Ok(false) };
    let volume = reader.get::<VolumeRecord>(&root.volume)?;
    Ok(server.boots_from_volume() && volume.is_some_and(|(volume, _)| volume.image.is_none()))
}

fn read_facts(
    reader: &Reader<'_>,
    server: &Server,
    time: TimeBounds,
    cell: Circumstances,
) -> Result<ServerFacts, AcceptError> {
    let refuse =
        |action: &ActionKind| Some((action.label(), explain(*action, transition::decide(server, *action).err()?)));
    let has_iso_image = server.content.format == DiskFormat::Iso;
    let runs_windows = server.content.hardware.get("os_type").is_some_and(|os| os.eq_ignore_ascii_case("windows"));
    Ok(ServerFacts {
        refusals: ActionKind::ALL.iter().filter_map(refuse).collect(),
        protection: read_protection(reader, server, time, cell)?,
        prefers_screen: has_iso_image || runs_windows || is_installed(reader, server)?,
        has_iso_image,
    })
}

/// Whether a request lists servers in detail, or shows one.
pub(crate) fn is_wanted(method: &Method, uri: &Uri) -> bool {
    let rest = uri.path().strip_prefix(SERVERS).and_then(|rest| rest.strip_prefix('/'));
    method == Method::GET && rest.is_some_and(|rest| !rest.contains('/'))
}

/// Adds the facts to each server of `response`. Without them, a page offers every action, and the API refuses.
pub(crate) async fn add(console: &Console, is_operator: bool, response: Response) -> Result<Response, ConsoleError> {
    if response.status() != StatusCode::OK {
        return Ok(response);
    }
    let mut document = ServerDocument::read(response).await?;
    let shown: Vec<_> = document.list_servers().take(SERVERS_MAX).collect();
    let time = console.world.time();
    let read_all = |reader: &Reader<'_>| {
        let cell = Circumstances {
            is_operator,
            has_pool: !config::pools::known(reader).is_empty(),
            has_cell_backups: matches!(backup_schedule::protection::Protection::read(reader), Ok(Some(_))),
        };
        let read_one = |id: &str| read_facts(reader, &reader.get_by_text::<Server>(id).ok()??.0, time, cell).ok();
        shown.iter().map(|server| read_one(server.get("id")?.as_str()?)).collect::<Vec<_>>()
    };
    let all_facts = console.servers.view().peek_or_fetch(read_all).await.unwrap_or_default();
    for (server, facts) in shown.into_iter().zip(all_facts) {
        server.extend(facts.map(|facts| (ATTRIBUTE.to_owned(), json!(facts))));
    }
    Ok(document.into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_names_the_states_of_the_table() {
        let stopped = Refusal::State(ServerState::Stopped);
        assert_eq!(explain(ActionKind::Pause, stopped), "The server is stopped, and must be active.");
        assert_eq!(explain(ActionKind::LiveMigrate, stopped), "The server is stopped, and must be active or paused.");
    }

    #[test]
    fn pages_name_only_actions_of_the_table() {
        let source = include_str!("../web/app/lib/server-facts.ts");
        let names = source.split("export type ActionName =").nth(1).unwrap().split(';').next().unwrap();
        let names: Vec<&str> = names.split('"').skip(1).step_by(2).collect();
        assert!(names.len() > 10);
        for name in names {
            assert!(ActionKind::ALL.iter().any(|action| action.label() == name), "{name}");
        }
    }

    #[test]
    fn improvement_is_a_step_that_the_visitor_may_take() {
        let tenant = Circumstances { has_pool: true, ..Circumstances::default() };
        let operator = Circumstances { is_operator: true, ..tenant };
        let scheduled = Protection { is_scheduled: true, ..Protection::default() };
        let backed_up = Protection { last_backup_us: Some(1), ..scheduled };
        let in_pool = Protection { survives_host: true, ..backed_up };
        for (protection, cell, expected) in [
            (Protection::default(), operator, Some(Improvement::ScheduleBackups)),
            (scheduled, tenant, Some(Improvement::BackUp)),
            (backed_up, tenant, None),
            (backed_up, operator, Some(Improvement::MoveDisks)),
            (backed_up, Circumstances { has_pool: false, ..operator }, Some(Improvement::SetUpStorage)),
            (in_pool, operator, Some(Improvement::SetUpBackups)),
            (in_pool, Circumstances { has_cell_backups: true, ..operator }, None),
        ] {
            assert_eq!(choose_improvement(protection, cell), expected);
        }
    }
}
