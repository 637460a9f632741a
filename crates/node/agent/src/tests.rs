//! A whole agent on a real log: commands through the guard, process crashes, and coordinators that disconnect.
//!
//! Each process is a separate runtime; killing it shuts that runtime down without notifying any peer.

mod balancers;
mod cell;
mod recordings;
mod signatures;
mod updates;

use std::sync::Arc;

use driver::{ObservedState, Run, StopCause};
use driver_fake::{DriverCall, Fault};
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::agent::v1::perform_request::Action;
use proto::agent::v1::{
    ApplyNetworksRequest, Destroy, GuestState, ListGuestsRequest, NetworkState, PerformResponse, ReadConsoleRequest,
    Snapshot,
};
use rpc::{Error, Verdict};

use crate::OfferOverrides;
use cell::{Cell, Process, build, command, guest, network};

fn perform(process: &Process, node: usize, step: u64, number: u128, action: Action) -> Result<PerformResponse, Error> {
    let mut client = AgentServiceClient::new(process.channel(node));
    let request = command(step, number, action);
    process.run(async move { client.perform(request).await.map(tonic::Response::into_inner).map_err(Error::from) })
}

fn running(run: u64) -> PerformResponse {
    PerformResponse { state: GuestState::Running.into(), run, ..PerformResponse::default() }
}

#[test]
fn command_runs_once_across_restarts() {
    let cell = Cell::new();
    let process = cell.start(&["n1", "n2"]);
    assert_eq!(perform(&process, 0, 1, 11, build(11)), Ok(running(1)));
    assert_eq!(perform(&process, 1, 2, 12, build(12)), Ok(running(1)));
    process.kill();

    let process = cell.start(&["n1", "n2"]);
    assert_eq!(perform(&process, 0, 1, 11, build(11)), Ok(running(1)), "the same command has the same answer");
    assert_eq!(
        cell.machine.guests("n1").into_iter().collect::<Vec<_>>(),
        [(guest(11), ObservedState::Running(Run(1)))]
    );
    assert_eq!(cell.machine.calls(DriverCall::Start), 2, "and nothing was done for it");
    let mut client = AgentServiceClient::new(process.channel(0));
    let list = process.run(async move { client.list_guests(ListGuestsRequest {}).await }).unwrap().into_inner();
    assert_eq!(list.guests.iter().map(|guest| (guest.run, guest.known)).collect::<Vec<_>>(), [(1, true)]);

    let destroy = Action::Destroy(Destroy { networks: vec![network().id], ..Destroy::default() });
    let absent = PerformResponse { state: GuestState::Absent.into(), run: 0, ..PerformResponse::default() };
    assert_eq!(perform(&process, 0, 3, 11, destroy), Ok(absent));
    assert!(cell.machine.guests("n1").is_empty() && cell.machine.networks("n1").is_empty());
    assert_eq!(cell.machine.guests("n2").len(), 1, "the other node of the process is another node");
}

#[test]
fn failure_code_survives_the_log_and_the_call() {
    let cell = Cell::new();
    let failure = driver::failure!(FlavorDiskTooSmall(1, 5), "any text");
    cell.machine.faults(|faults| faults.fail(DriverCall::Start, Fault::Refused(failure.clone()), 1));
    // The second process answers from the log.
    for _ in 0..2 {
        let process = cell.start(&["n1"]);
        let error = perform(&process, 0, 1, 11, build(11)).unwrap_err();
        assert_eq!(driver::Failure::from_details(error.reason, &error.details), failure);
        process.kill();
    }
    assert_eq!(cell.machine.calls(DriverCall::Start), 1);
}

#[test]
fn interrupted_build_continues_after_restart() {
    let cell = Cell::new();
    cell.machine.faults(|faults| faults.fail(DriverCall::Start, Fault::Hang, 1));
    let process = cell.start(&["n1"]);
    let mut client = AgentServiceClient::new(process.channel(0));
    process.runtime().spawn(async move { client.perform(command(1, 11, build(11))).await });
    cell.until(|| cell.machine.calls(DriverCall::Start) == 1, "the guest is being started");
    process.kill();

    let process = cell.start(&["n1"]);
    // The unfinished build continues without a new command.
    cell.until(|| cell.machine.guests("n1").get(&guest(11)) == Some(&ObservedState::Running(Run(2))), "the guest runs");
    assert_eq!(perform(&process, 0, 1, 11, build(11)), Ok(running(2)));
    assert_eq!(cell.machine.ran_twice(), []);
}

#[test]
fn refused_command_gives_a_reason_and_leaves_nothing() {
    let cell = Cell::new();
    let process = cell.start(&["n1"]);
    cell.machine.faults(|faults| faults.disk_full = true);
    let refused = perform(&process, 0, 1, 11, build(11)).unwrap_err();
    assert_eq!((refused.verdict, refused.reason.as_str()), (Verdict::No, "no space left on the node's disk"));
    assert!(cell.machine.guests("n1").is_empty() && cell.machine.networks("n1").is_empty());

    cell.machine.faults(|faults| faults.disk_full = false);
    let mut nonsense = command(2, 12, build(12));
    nonsense.guest = bytes::Bytes::from_static(b"short");
    let mut client = AgentServiceClient::new(process.channel(0));
    let error = process.run(async move { client.perform(nonsense).await }).unwrap_err();
    assert_eq!(Error::from(error).verdict, Verdict::No);
}

#[test]
fn node_reconnects_and_reports_until_acknowledged() {
    let cell = Cell::new();
    let process = cell.start(&["n1"]);
    assert_eq!(perform(&process, 0, 1, 11, build(11)), Ok(running(1)));
    cell.until(|| cell.control_plane.connections("n1") == 1, "it connects");
    cell.control_plane.hang_up();
    cell.until(|| cell.control_plane.connections("n1") == 2, "it reconnects, and reports its guests");
    assert_eq!(cell.control_plane.last_connect_request().guests.len(), 1);

    cell.control_plane.refuse_reports(3);
    assert!(cell.machine.end("n1", guest(11), StopCause::PoweredOff));
    cell.until(|| !cell.control_plane.reports().is_empty(), "the end is reported");
    let report = cell.control_plane.reports().remove(0);
    assert_eq!(
        (report.state(), report.run, report.cause.as_str()),
        (GuestState::Stopped, 1, "the guest powered itself off")
    );
    cell.until(|| process.node(0).reports()[0].cause.is_empty(), "it has logged the acknowledgement");
    process.kill();
    let process = cell.start(&["n1"]);
    process.run(process.node(0).ready());
    cell.until(|| cell.control_plane.connections("n1") == 3, "it connects");
    assert_eq!(cell.control_plane.reports().len(), 1, "an acknowledged report is not resent");
}

#[test]
fn changed_offer_is_sent_until_acknowledged() {
    let cell = Cell::new();
    let process = cell.start(&["n1"]);
    cell.until(|| cell.control_plane.connections("n1") == 1, "it connects");
    assert!(cell.control_plane.last_connect_request().traits.contains(&"COMPUTE_NODE".to_owned()));
    cell.control_plane.refuse_reports(2);
    cell.machine.set_traits("n1", &["HW_CPU_X86_AVX"]);
    cell.until(|| !cell.control_plane.offers().is_empty(), "the offer is sent");
    let own = OfferOverrides { adds: ["CUSTOM_RACK_7".to_owned()].into(), ..OfferOverrides::default() };
    process.node(0).offers(own);
    cell.until(|| cell.control_plane.offers().len() == 2, "the operator's additions are sent");
    let offers: Vec<_> = cell.control_plane.offers().into_iter().map(|offers| (offers.offer, offers.traits)).collect();
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
    assert_eq!(offers, [(1, names(&["HW_CPU_X86_AVX"])), (2, names(&["CUSTOM_RACK_7", "HW_CPU_X86_AVX"]))]);
}

#[test]
fn offer_names_only_a_recorded_incarnation() {
    let cell = Cell::new();
    cell.control_plane.set_known_incarnation(Some(4));
    let process = cell.start(&["n1"]);
    cell.until(|| cell.control_plane.last_connect_request().incarnation == Some(5), "it takes the next incarnation");
    let send_offer = |name: &str| {
        cell.machine.set_traits("n1", &[name]);
        let find = || cell.control_plane.offers().into_iter().find(|offer| offer.traits == [name]);
        cell.until(|| find().is_some(), "the offer is sent");
        find().unwrap()
    };
    assert_eq!(send_offer("HW_CPU_X86_AVX").incarnation, Some(0));

    cell.control_plane.set_known_incarnation(None);
    let recorded = &process.node(0).recorded_incarnation;
    cell.until(|| recorded.load(std::sync::atomic::Ordering::Relaxed) > 0, "its session is accepted");
    assert_eq!(send_offer("HW_CPU_X86_AVX2").incarnation, Some(5));
}

#[test]
fn agent_skips_an_incarnation_that_its_predecessor_took() {
    let cell = Cell::new();
    cell.control_plane.set_known_incarnation(Some(4));
    let _process = cell.start(&["n1"]);
    let last = || cell.control_plane.last_connect_request();
    cell.until(|| last().incarnation == Some(5), "it requests the next incarnation");
    let nonce = last().process_nonce;
    assert_ne!(nonce, 0);

    cell.control_plane.set_known_incarnation(Some(5));
    cell.until(|| last().incarnation == Some(6), "it requests a later one");
    assert_eq!(last().process_nonce, nonce);
}

#[test]
fn a_log_that_grows_is_rewritten_and_loses_nothing() {
    let cell = Cell::new();
    let process = cell.start(&["n1", "n2"]);
    let (rounds, guests) = (10, 40);
    for round in 0..rounds {
        let builds: Vec<_> = (0..guests)
            .map(|number| {
                let mut client = AgentServiceClient::new(process.channel(0));
                let command = command(round * 1000 + number, u128::from(number) + 10, build(u128::from(number) + 10));
                process.runtime().spawn(async move { client.perform(command).await })
            })
            .collect();
        process.run(async {
            for build in builds {
                build.await.unwrap().unwrap();
            }
        });
        for number in 0..guests - 2 {
            let destroy = Action::Destroy(Destroy::default());
            perform(&process, 0, round * 1000 + 500 + number, u128::from(number) + 10, destroy).unwrap();
        }
    }
    let bytes = std::fs::metadata(cell.log_path()).unwrap().len();
    let written = rounds * guests * cell::USER_DATA_BYTES as u64;
    assert!(bytes < written / 2, "{bytes} bytes are left of at least {written}");
    process.kill();
    // A node that is not started is retained through rewrites too: start only n1.
    let process = cell.start(&["n1"]);
    process.run(process.node(0).ready());
    assert_eq!(process.node(0).reports().len(), 2);
    assert_eq!(cell.machine.ran_twice(), []);
}

#[test]
fn networks_are_applied_without_a_command_and_persist() {
    let cell = Cell::new();
    let process = cell.start(&["n1"]);
    let apply = |process: &Process, revision| {
        let mut client = AgentServiceClient::new(process.channel(0));
        let newer = NetworkState { revision, name: format!("net {revision}"), ..network() };
        let request = ApplyNetworksRequest { networks: vec![newer], ..ApplyNetworksRequest::default() };
        process.run(async move { client.apply_networks(request).await })
    };
    apply(&process, 2).unwrap();
    assert!(cell.machine.networks("n1").is_empty(), "no guest is on it");
    perform(&process, 0, 1, 11, build(11)).unwrap();
    cell.machine.faults(|faults| faults.fail(DriverCall::Network, Fault::Failed("busy".into()), 1));
    assert_eq!(Error::from(apply(&process, 3).unwrap_err()).verdict, Verdict::Unknown);
    apply(&process, 3).unwrap();
    process.kill();
    cell.machine.boot("n1");
    let _process = cell.start(&["n1"]);
    cell.until(|| cell.machine.networks("n1").len() == 1, "the network is applied again after a boot");
}

#[test]
fn images_are_fetched_and_verified_and_snapshots_uploaded() {
    let cell = Cell::on_disk();
    let process = cell.start(&["n1"]);
    cell.control_plane.set_content(b"abd");
    let refused = perform(&process, 0, 1, 11, build(11)).unwrap_err();
    assert!(refused.reason.contains("corrupt"), "{refused}");
    cell.control_plane.set_content(b"longer than it says");
    let refused = perform(&process, 0, 2, 11, build(11)).unwrap_err();
    assert!(refused.reason.contains("corrupt"), "{refused}");
    cell.control_plane.set_content(b"");
    let refused = perform(&process, 0, 3, 11, build(11)).unwrap_err();
    assert!(refused.reason.contains("no such image"), "{refused}");
    cell.control_plane.set_content(b"abc");
    assert!(perform(&process, 0, 4, 11, build(11)).is_ok());

    let image = bytes::Bytes::from_static(&[7; 16]);
    let snapshot = Action::Snapshot(Snapshot { image: image.clone() });
    assert!(perform(&process, 0, 5, 11, snapshot).is_ok());
    let uploads = cell.control_plane.uploads();
    assert_eq!(
        uploads.iter().map(|(id, content)| (id, &content[..4])).collect::<Vec<_>>(),
        [(&image, &b"QFI\xfb"[..])]
    );
    assert_eq!(std::fs::read_dir(cell.scratch()).unwrap().count(), 0, "nothing is left of it");

    let mut client = AgentServiceClient::new(process.channel(0));
    let request =
        ReadConsoleRequest { guest: bytes::Bytes::copy_from_slice(guest(11).as_uuid().as_bytes()), bytes_max: 12 };
    let text = process.run(async move { client.read_console(request).await }).unwrap().into_inner().text;
    assert_eq!(text, "fake login: ");
}

#[test]
fn a_disk_that_an_earlier_run_exported_is_removed() {
    let cell = Cell::new();
    let left = cell.scratch().join("snapshot-left");
    std::fs::create_dir_all(cell.scratch()).unwrap();
    std::fs::write(&left, b"half a disk").unwrap();
    let _process = cell.start(&["n1"]);
    assert!(!left.exists(), "a leftover export is never used again");
}

#[test]
fn nodes_are_shared_and_sendable() {
    fn check<T: Send + Sync>(_: Option<Arc<T>>) {}
    check::<crate::Node>(None);
    check::<crate::Journal>(None);
}
