//! The selection and the plan of a move of disks, as messages.

use config::pools::{self, LOCAL};
use identity::record::Project;
use node_spec::pool::display_name;
use placement::Node;
use proto::maintenance::v1 as wire;
use servers::disk_changes::relocation::{MoveState, ServerMove};
use servers::{Server, ServerId};
use store::Reader;
use tonic::Status;
use world::World;

use super::{damaged, refused};

/// The id of the pool that a request names; `None` for the nodes' disks.
pub(super) fn find_pool(reader: &Reader<'_>, name: &str) -> Result<Option<String>, Status> {
    let name = name.trim();
    let known = pools::known(reader);
    let id = pools::id_of(reader, name);
    if known.contains(&id) || name.eq_ignore_ascii_case(LOCAL) {
        return Ok(known.contains(&id).then_some(id));
    }
    let names: Vec<&str> = [LOCAL].into_iter().chain(known.iter().map(|id| display_name(id))).collect();
    Err(Status::not_found(format!("there is no pool {name:?}. Choose one of: {}", names.join(", "))))
}

/// The servers that a request selects.
pub(super) fn select(reader: &Reader<'_>, request: &wire::MoveDisksRequest) -> Result<Vec<Server>, Status> {
    if !request.node.is_empty() && reader.get::<Node>(&request.node).map_err(damaged)?.is_none() {
        return Err(Status::not_found(format!("there is no node {:?}. See `mainstay node list`", request.node)));
    }
    let project = find_project(reader, &request.project)?;
    let found: Result<Vec<_>, _> = match request.server.parse::<ServerId>() {
        Ok(id) => reader.get::<Server>(&id).transpose().into_iter().collect(),
        Err(_) => reader.all::<Server>().collect(),
    };
    let mut servers: Vec<Server> = found.map_err(damaged)?.into_iter().map(|(server, _)| server).collect();
    servers.retain(|server| {
        (request.node.is_empty() || server.node.as_ref() == Some(&request.node))
            && project.as_ref().is_none_or(|project| *project == server.project.as_str())
    });
    if !request.server.is_empty() && request.server.parse::<ServerId>().is_err() {
        servers.retain(|server| server.name == request.server);
        if servers.len() != 1 {
            let text = format!("{} servers are named {:?}. Use an id", servers.len(), request.server);
            return Err(Status::not_found(text));
        }
    }
    Ok(servers)
}

fn find_project(reader: &Reader<'_>, text: &str) -> Result<Option<String>, Status> {
    if text.is_empty() {
        return Ok(None);
    }
    let projects = reader.all::<Project>().flatten().map(|(project, _)| project);
    let found: Vec<Project> =
        projects.filter(|it| it.id.as_str() == text || it.name.eq_ignore_ascii_case(text)).collect();
    match found.as_slice() {
        [only] => Ok(Some(only.id.to_string())),
        _ => Err(Status::not_found(format!("{} projects are named {text:?}. Use an id", found.len()))),
    }
}

/// The disks of the selected servers that are not in the destination.
pub(super) fn plan(
    world: &World,
    reader: &Reader<'_>,
    request: &wire::MoveDisksRequest,
) -> Result<wire::MoveDisksResponse, Status> {
    let pool = find_pool(reader, &request.destination)?;
    let revision = reader.revision().as_u64();
    // A new plan tries every disk again.
    let since = if request.since == 0 { revision + 1 } else { request.since };
    let mut disks = Vec::new();
    for server in select(reader, request)? {
        for disk in
            (ServerMove { server: &server, pool: pool.as_deref(), since }).plan(world, reader).map_err(refused)?
        {
            let (state, why) = match disk.state {
                MoveState::Planned => ("planned", String::new()),
                MoveState::Moving => ("moving", String::new()),
                MoveState::Stays(why) => ("stays", why),
            };
            disks.push(wire::MovedDisk {
                server: server.id.to_string(),
                server_name: server.name.clone(),
                device: disk.attachment.device,
                gib: disk.volume.gib,
                source: disk.volume.pool.as_deref().map_or(LOCAL, display_name).to_owned(),
                state: state.to_owned(),
                why,
            });
        }
    }
    Ok(wire::MoveDisksResponse { disks, revision })
}
