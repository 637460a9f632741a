//! The scheduler hints of a new volume.

use api::Fault;
use api::body::{IgnoredMembers, OneOrList, OrBlank, OrNull, Text, UnsupportedMember};
use servers::AcceptError;
use volumes::{Hints, VolumeId};

use crate::common::ScopedCaller;
use crate::{BlockStorage, fault};

api::body! {
    /// Where a volume is stored. A pool counts as one host.
    pub(crate) struct SchedulerHints {
        /// Volumes, one of which must be on its host.
        "same_host" => same_host: OrNull<OneOrList<Text<1, 255>>>,
        /// Volumes that must not be on its host.
        "different_host" => different_host: OrNull<OneOrList<Text<1, 255>>>,
        /// The server whose host must have it.
        "local_to_instance" => server: OrBlank<Text<0, 255>>,
        "query" => _query: UnsupportedMember,
        /// Ignored, as in Cinder.
        "*" => _others: IgnoredMembers,
    }
}

/// Parses the ids of `hints`, and finds the host of their server.
pub(crate) async fn resolve(
    cloud: &BlockStorage,
    caller: &ScopedCaller,
    hints: Option<SchedulerHints>,
) -> Result<Hints, Fault> {
    let Some(hints) = hints else { return Ok(Hints::default()) };
    let local_to = match hints.server.as_deref().map(str::trim) {
        Some(id) => {
            let invalid =
                |why: &str| Fault::bad_request(format!("Server {id:.64} of the hint local_to_instance {why}."));
            let found = cloud.servers.visible(caller, id).await.map_err(|error| {
                if matches!(error, AcceptError::NotFound { .. }) {
                    invalid("could not be found")
                } else {
                    fault::server(error)
                }
            });
            let (server, _) = found?;
            Some((server.id.guest(), server.node.ok_or_else(|| invalid("has no host. Wait until it is active"))?))
        }
        None => None,
    };
    let (same_host, different_host) =
        (ids("same_host", hints.same_host)?, ids("different_host", hints.different_host)?);
    Ok(Hints { same_host, different_host, local_to })
}

/// The volumes that a hint names. Command lines send several as one string with commas.
fn ids(hint: &str, texts: Option<Vec<String>>) -> Result<Vec<VolumeId>, Fault> {
    let parse = |id: &str| {
        let invalid = |_| Fault::bad_request(format!("The hint {hint} needs ids of volumes, and {id:.64} is not one."));
        id.trim().parse::<VolumeId>().map_err(invalid)
    };
    let mut ids = texts.iter().flatten().flat_map(|text| text.split(',')).map(parse).collect::<Result<Vec<_>, _>>()?;
    ids.sort_unstable();
    ids.dedup();
    Ok(ids)
}
