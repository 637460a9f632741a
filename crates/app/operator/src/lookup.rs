//! Resolves a resource that an operator refers to by id, or by a unique name.
//!
//! Text in the form of an id is never treated as a name. If several resources share a name, the error lists them.

use balancers::{Balancer, BalancerId};
use identity::record::Project;
use images::Image;
use servers::list::newest_first;
use servers::{Flavor, Reservation, Server, ServerId};
use store::{DecodeError, Reader, Record};
use tonic::Status;
use volumes::VolumeRecord;

/// The maximum number of same-named resources that an error lists.
const LISTED_MAX: usize = 20;

/// The id, name and project by which operators identify a resource.
pub(crate) struct NamedResource {
    pub(crate) id: String,
    pub(crate) name: String,
    /// The id of the owning project; empty if there is none.
    pub(crate) project: String,
}

impl From<Server> for NamedResource {
    fn from(server: Server) -> NamedResource {
        NamedResource { id: server.id.to_string(), name: server.name, project: server.project.to_string() }
    }
}

impl From<Reservation> for NamedResource {
    fn from(reservation: Reservation) -> NamedResource {
        NamedResource {
            id: reservation.id.to_string(),
            name: reservation.name,
            project: reservation.project.to_string(),
        }
    }
}

impl From<Image> for NamedResource {
    fn from(image: Image) -> NamedResource {
        NamedResource {
            id: image.id.to_string(),
            name: image.name.unwrap_or_default(),
            project: image.owner.to_string(),
        }
    }
}

impl From<Project> for NamedResource {
    fn from(project: Project) -> NamedResource {
        NamedResource { id: project.id.to_string(), name: project.name, project: String::new() }
    }
}

impl From<VolumeRecord> for NamedResource {
    fn from(volume: VolumeRecord) -> NamedResource {
        NamedResource { id: volume.id.to_string(), name: volume.name, project: volume.project.to_string() }
    }
}

impl From<Flavor> for NamedResource {
    fn from(flavor: Flavor) -> NamedResource {
        NamedResource { id: flavor.id, name: flavor.name, project: String::new() }
    }
}

/// Whether a text has the form of an id. Flavor ids may have other forms.
pub(crate) fn is_id(text: &str) -> bool {
    text.parse::<ServerId>().is_ok()
}

/// The id of the record with this id, or else of the only one with this name. For tables with few records.
pub(crate) fn named<R: Record + Into<NamedResource>>(reader: &Reader<'_>, name_or_id: &str) -> Result<String, Status> {
    let mut found = Vec::new();
    for record in reader.all::<R>() {
        let one: NamedResource = record.map_err(damaged)?.0.into();
        if one.id == name_or_id {
            return Ok(one.id);
        }
        // Some have no name.
        if one.name == name_or_id && !name_or_id.is_empty() && !is_id(name_or_id) {
            found.push(one);
        }
    }
    let kind = R::ABOUT.name;
    only(reader, kind, name_or_id, found)?.ok_or_else(|| missing(kind, name_or_id))
}

/// The server with this id, or else the only one with this name.
pub(crate) fn server(reader: &Reader<'_>, name_or_id: &str) -> Result<Server, Status> {
    let none = || missing("server", name_or_id);
    let id = match name_or_id.parse::<ServerId>() {
        Ok(id) => id.to_string(),
        Err(_) => server_named(reader, name_or_id)?.ok_or_else(none)?,
    };
    reader.get_by_text::<Server>(&id).map_err(damaged)?.map(|(server, _)| server).ok_or_else(none)
}

/// The id of the only server with this name, if there is one.
pub(crate) fn server_named(reader: &Reader<'_>, name: &str) -> Result<Option<String>, Status> {
    let mut found = Vec::new();
    for server in newest_first(reader, None, None, move |other| other == name).take(LISTED_MAX + 1) {
        found.push(NamedResource::from(server.map_err(damaged)?));
    }
    only(reader, "server", name, found)
}

/// The load balancer with this id, or else the only one with this name, if there is one.
pub(crate) fn balancer(reader: &Reader<'_>, name_or_id: &str) -> Result<Option<Balancer>, Status> {
    let id = match name_or_id.parse::<BalancerId>() {
        Ok(id) => Some(id.to_string()),
        Err(_) => {
            let mut found = Vec::new();
            for record in balancers::query::named(reader, name_or_id).take(LISTED_MAX + 1) {
                let Balancer { id, common, project, .. } = record.map_err(damaged)?;
                found.push(NamedResource { id: id.to_string(), name: common.name, project: project.to_string() });
            }
            only(reader, "load balancer", name_or_id, found)?
        }
    };
    let Some(id) = id else { return Ok(None) };
    Ok(reader.get_by_text::<Balancer>(&id).map_err(damaged)?.map(|(balancer, _)| balancer))
}

/// The id of the only match, `None` if there is no match, or an error if there are several.
fn only(reader: &Reader<'_>, kind: &str, name: &str, mut found: Vec<NamedResource>) -> Result<Option<String>, Status> {
    if found.len() < 2 {
        return Ok(found.pop().map(|one| one.id));
    }
    let labels: Vec<String> = found.iter().take(LISTED_MAX).map(|one| label(reader, one)).collect();
    let more = if found.len() > LISTED_MAX { ", …" } else { "" };
    let text = format!("several {kind}s are named {name:?}; specify the id of one: {}{more}", labels.join(", "));
    Err(Status::invalid_argument(text))
}

fn label(reader: &Reader<'_>, one: &NamedResource) -> String {
    if one.project.is_empty() {
        return one.id.clone();
    }
    let project = reader.get_by_text::<Project>(&one.project).ok().flatten().map(|(project, _)| project.name);
    format!("{} of project {}", one.id, project.as_ref().unwrap_or(&one.project))
}

/// The error for an id or name that matches nothing.
pub(crate) fn missing(kind: &str, name_or_id: &str) -> Status {
    Status::not_found(format!("there is no {kind} {name_or_id:?}"))
}

/// The error for an unreadable record.
pub(crate) fn damaged(error: DecodeError) -> Status {
    Status::failed_precondition(error.to_string())
}
