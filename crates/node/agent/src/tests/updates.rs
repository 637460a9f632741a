//! Shared updates: differences reach the driver, gaps are reported, and members survive the process.

use bytes::Bytes;
use driver::{GroupId, NetworkId, PortId, PortLocation};
use node_spec::{GroupChange, LocationUpdate, UpdateBase};
use prost::Message;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::agent::v1::perform_request::Action;
use proto::agent::v1::shared_update::Subject;
use proto::agent::v1::{ApplyNetworksRequest, ApplyNetworksResponse, Rule, SharedUpdate, rule};
use proto::agent::v1::{GroupSummary, LocationSummary, PortSummary};
use world::ids::uuid::Uuid;

use super::cell::{Cell, Process, build, id};
use super::perform;

fn network() -> NetworkId {
    NetworkId::from_uuid(Uuid::from_u128(1))
}

fn group() -> GroupId {
    GroupId::from_uuid(Uuid::from_u128(4))
}

/// A process with the guest 11, whose port has a rule that refers to [`group`].
fn start(cell: &Cell) -> Process {
    let process = cell.start(&["n1"]);
    let Action::Build(mut build) = build(11) else { panic!("it is a build") };
    build.ports[0].rules.push(Rule { remote: Some(rule::Remote::Group(id(4))), ..Rule::default() });
    perform(&process, 0, 1, 11, Action::Build(build)).unwrap();
    process
}

fn request(subject: Subject) -> ApplyNetworksRequest {
    let update = Bytes::from(SharedUpdate { subject: Some(subject) }.encode_to_vec());
    let update_digests = signing::sha256(&update).to_vec().into();
    ApplyNetworksRequest { update_digests, updates: vec![update], ..ApplyNetworksRequest::default() }
}

fn apply(process: &Process, request: ApplyNetworksRequest) -> Result<ApplyNetworksResponse, String> {
    let mut client = AgentServiceClient::new(process.channel(0));
    process.run(client.apply_networks(request)).map(tonic::Response::into_inner).map_err(|it| it.message().to_owned())
}

fn members(since: u64, revision: u64, added: &[u8], removed: &[u8]) -> ApplyNetworksRequest {
    let hosts = |lasts: &[u8]| lasts.iter().map(|last| format!("10.0.0.{last}/32").parse().unwrap()).collect();
    let change = GroupChange { group: group(), since, revision, added: hosts(added), removed: hosts(removed) };
    request(Subject::Members((&change).into()))
}

fn locations(base: UpdateBase, revision: u64, ports: &[(u128, &str)]) -> ApplyNetworksRequest {
    let location = |(number, node): &(u128, &str)| {
        PortLocation::minimal(PortId::from_uuid(Uuid::from_u128(*number)), (*node).into(), [2; 6])
    };
    let ports: Vec<_> = ports.iter().map(location).collect();
    request(Subject::Locations(LocationUpdate::new(network(), base, revision, &ports, &[]).into_message()))
}

#[test]
fn member_differences_are_logged_and_gaps_reported() {
    let cell = Cell::new();
    let process = start(&cell);
    let applied = || cell.machine.group("n1", network(), group()).map(|group| format!("{:?}", group.members));
    assert_eq!(apply(&process, members(3, 4, &[1], &[])).unwrap().groups_behind, [id(4)]);
    assert_eq!(applied(), None);
    // The second changes nothing, so its revision is not logged.
    for update in
        [members(0, 5, &[1, 2], &[]), members(5, 6, &[2], &[9]), members(6, 8, &[3], &[1]), members(5, 7, &[1], &[])]
    {
        assert!(apply(&process, update).unwrap().groups_behind.is_empty());
    }
    assert_eq!(apply(&process, members(9, 10, &[4], &[])).unwrap().groups_behind, [id(4)]);
    assert_eq!(applied().unwrap(), "{10.0.0.2/32, 10.0.0.3/32}");

    process.kill();
    let process = cell.start(&["n1"]);
    assert!(apply(&process, members(8, 9, &[5], &[])).unwrap().groups_behind.is_empty());
    assert_eq!(applied().unwrap(), "{10.0.0.2/32, 10.0.0.3/32, 10.0.0.5/32}");
}

#[test]
fn location_differences_need_a_copy_and_their_digest() {
    let cell = Cell::new();
    let process = start(&cell);
    let nodes = || cell.machine.remote_ports("n1", network()).unwrap().into_values().collect::<Vec<_>>();
    let later = || locations(UpdateBase::Since(5), 6, &[(12, "n1"), (14, "n4")]);
    assert_eq!(apply(&process, later()).unwrap().networks_behind, [id(1)]);
    apply(&process, locations(UpdateBase::Complete, 5, &[(11, "n1"), (12, "n2"), (13, "n3")])).unwrap();

    for update_digests in [Bytes::new(), members(0, 1, &[], &[]).update_digests] {
        let refusal = apply(&process, ApplyNetworksRequest { update_digests, ..later() }).unwrap_err();
        assert!(refusal.contains("differs from its signature"), "{refusal}");
    }
    assert_eq!(nodes(), ["n2", "n3"]);
    assert!(apply(&process, later()).unwrap().networks_behind.is_empty());
    assert_eq!(nodes(), ["n3", "n4"]);
}

/// Summaries of the locations, the group and the port 11.
fn summaries(revision: u64, size: u64) -> ApplyNetworksRequest {
    let mut update = LocationUpdate::new(network(), UpdateBase::Since(4), revision, &[], &[]).into_message();
    update.summary = Some(LocationSummary { remote_ports: size, router_bytes: 0 });
    ApplyNetworksRequest {
        group_summaries: vec![GroupSummary { group: id(4), since: 4, revision, members: size }],
        port_summaries: vec![PortSummary { port: id(11), network: id(1), since: 0, revision }],
        ..request(Subject::Locations(update))
    }
}

#[test]
fn summaries_advance_only_matching_copies() {
    let cell = Cell::new();
    let process = start(&cell);
    let count_behind = |request| {
        let response = apply(&process, request).unwrap();
        [response.networks_behind.len(), response.groups_behind.len(), response.ports_behind.len()]
    };
    assert_eq!(count_behind(summaries(4, 0)), [1, 1, 0], "it has no copies");
    apply(&process, locations(UpdateBase::Complete, 5, &[(11, "n1"), (12, "n2"), (13, "n3")])).unwrap();
    apply(&process, members(0, 5, &[1, 2], &[])).unwrap();
    assert_eq!(count_behind(summaries(20, 1)), [1, 1, 0], "it has missed a deletion");
    assert_eq!(count_behind(summaries(20, 2)), [0; 3]);
    assert_eq!(count_behind(locations(UpdateBase::Since(20), 21, &[(12, "n4")])), [0; 3]);
    assert_eq!(count_behind(members(20, 21, &[3], &[1])), [0; 3]);
    let restored = 1 << node_spec::GENERATION_SHIFT;
    assert_eq!(count_behind(summaries(restored, 2)), [1; 3]);
}
