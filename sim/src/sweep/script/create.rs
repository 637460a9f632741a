//! Create requests for each kind of server.

use parking_lot::Mutex;
use servers::{NewServer, Server, ServerId, VolumeRequest, VolumeSource};

use super::{cx, disks, id_of, outcome_of};
use crate::cell::{Answer, Cell, caller};
use crate::churn::Oracle;
use crate::churn::requests::{constrained, plain_server, wide};

/// Ports of a wide server: pre-created by its owner, and created with the server.
const OWN_PORTS: usize = 2;
const AUTO_PORTS: usize = 14;

/// The variant of server to create.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServerVariant {
    Plain,
    Wide,
    /// It has anti-affinity to this server.
    AntiAffinity(ServerId),
    /// It boots from a volume, and has another one.
    OnVolumes,
    /// It has a copy of the only snapshot.
    OnSnapshot,
    /// It has a TPM.
    WithTpm,
    /// It has an empty SCSI volume.
    WithScsiVolume,
    /// It has this many volumes, of which the first is new and the others exist, and the NICs of a wide server.
    WideWithVolumes(usize),
    /// It has this many volumes, of which every second one is new.
    WithMixedVolumes(usize),
}

pub(super) async fn create(cell: &Cell, oracle: &Mutex<Oracle>, name: &str) {
    create_with(cell, oracle, name, ServerVariant::Plain).await;
}

pub(super) async fn create_wide(cell: &Cell, oracle: &Mutex<Oracle>) {
    create_with(cell, oracle, "it", ServerVariant::Wide).await;
}

pub(super) async fn create_anti_affine(cell: &Cell, oracle: &Mutex<Oracle>) {
    create(cell, oracle, "first").await;
    // If the response was lost, the first server's id is unknown and cannot be referenced.
    let kind =
        id_of(oracle, "first").and_then(|id| id.parse().ok()).map_or(ServerVariant::Plain, ServerVariant::AntiAffinity);
    create_with(cell, oracle, "it", kind).await;
}

pub(super) async fn create_with(cell: &Cell, oracle: &Mutex<Oracle>, name: &str, kind: ServerVariant) {
    oracle.lock().creating(name);
    let (new, request) = (plain_server(name), format!("req-create-{name}"));
    let answer = cell
        .ask(move |control| {
            Box::pin(async move {
                let cx = cx(&control, &request);
                let new = match kind {
                    ServerVariant::Plain => new,
                    ServerVariant::WithTpm => NewServer { flavor: super::firmware::FLAVOR.to_owned(), ..new },
                    ServerVariant::Wide => NewServer { nics: wide(&control, OWN_PORTS, AUTO_PORTS).await?, ..new },
                    ServerVariant::AntiAffinity(other) => constrained(&control, &cx, new, other).await?,
                    ServerVariant::OnVolumes => NewServer { volumes: disks::of_new_server(), ..new },
                    ServerVariant::WithScsiVolume => NewServer { volumes: disks::on_scsi(), ..new },
                    ServerVariant::WideWithVolumes(count) => NewServer {
                        nics: wide(&control, OWN_PORTS, AUTO_PORTS).await?,
                        volumes: map_volumes(count, |number| number == 0),
                        ..new
                    },
                    ServerVariant::WithMixedVolumes(count) => {
                        NewServer { volumes: map_volumes(count, |number| number.is_multiple_of(2)), ..new }
                    }
                    ServerVariant::OnSnapshot => NewServer { volumes: disks::of_snapshot(&control).await?, ..new },
                };
                control.servers.create(&cx, &caller(), &new).await
            })
        })
        .await;
    let id = match &answer {
        Answer::Received(Ok(servers)) => servers.first().map(|server: &Server| server.id.to_string()),
        Answer::Received(Err(_)) | Answer::Down | Answer::Broken => None,
    };
    cell.exec.note("client", "create", &format!("{:?}", outcome_of(&answer)));
    oracle.lock().created(name, outcome_of(&answer), id);
}

/// Two servers, `it-1` and `it-2`.
pub(super) async fn create_together(cell: &Cell, oracle: &Mutex<Oracle>) {
    let names = ["it-1", "it-2"];
    names.iter().for_each(|name| oracle.lock().creating(name));
    let new = NewServer { min_count: 2, max_count: 2, ..plain_server("it") };
    let answer = cell
        .ask(move |control| {
            Box::pin(async move { control.servers.create(&cx(&control, "req-together"), &caller(), &new).await })
        })
        .await;
    cell.exec.note("client", "create together", &format!("{:?}", outcome_of(&answer)));
    for (at, name) in names.iter().enumerate() {
        let id = match &answer {
            Answer::Received(Ok(servers)) => servers.get(at).map(|server: &Server| server.id.to_string()),
            Answer::Received(Err(_)) | Answer::Down | Answer::Broken => None,
        };
        oracle.lock().created(name, outcome_of(&answer), id);
    }
}

/// The id of an existing volume of a server with many.
pub(super) fn volume(number: usize) -> String {
    format!("00000000-0000-4000-8000-1{number:011}")
}

fn map_volumes(count: usize, is_new: fn(usize) -> bool) -> Vec<VolumeRequest> {
    let new = VolumeRequest { delete_on_termination: true, ..disks::on_scsi().remove(0) };
    let existing = |number| VolumeRequest { source: VolumeSource::Existing(volume(number)), ..new.clone() };
    (0..count).map(|number| if is_new(number) { new.clone() } else { existing(number) }).collect()
}
