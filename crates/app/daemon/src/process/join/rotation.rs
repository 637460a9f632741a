//! The state of a CA rotation, with the processes that must confirm its phases.

use members::Member;
use members::rotation::{AuthorityKind, Rotation};
use names::{Directory, Status as Liveness};
use proto::join::v1 as wire;
use store::{Reader, Record};
use tonic::Status;

/// The rotation of `kind` in the state of `reader`.
pub(super) fn status(
    reader: &Reader<'_>,
    directory: &Directory,
    kind: AuthorityKind,
) -> Result<wire::GetRotationResponse, Status> {
    let damaged = |error| Status::from(rpc::Error::not_now(error));
    let listings = directory.all();
    let known = upgrade::Status::read(reader, &listings).map_err(damaged)?;
    let mut participants = Vec::new();
    for identity in known.processes.keys() {
        let Some((role, name)) = identity.split_once('/') else { continue };
        let listing = role.parse().ok().and_then(|role| directory.get(role, name));
        let connected = listing.filter(|it| matches!(it.status, Liveness::Alive | Liveness::Suspected { .. }));
        let member = reader.get::<Member>(identity).map_err(damaged)?;
        participants.push(wire::Participant {
            role: role.to_owned(),
            name: name.to_owned(),
            endpoint: connected.and_then(|it| it.target()).map(|target| target.endpoint).unwrap_or_default(),
            key_hash: member.map(|(member, _)| member.key.to_string()).unwrap_or_default(),
        });
    }
    let rotation = reader.get::<Rotation>(kind.as_str()).map_err(damaged)?.map(|(rotation, _)| rotation);
    Ok(wire::GetRotationResponse {
        is_inherited: rotation.as_ref().is_some_and(|rotation| rotation.is_inherited(reader)),
        rotation: rotation.map(|rotation| rotation.encode()).unwrap_or_default(),
        participants,
    })
}
