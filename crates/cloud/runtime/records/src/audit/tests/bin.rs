//! Entries of the recycle bin, and the disks that they account for.

use std::time::Duration;

use recycle_bin::{BinEntry, Deletion, EntryKind, EntryState, Holding, Location, ReleaseReason};

use super::*;

fn retain(server: &Server) -> BinEntry {
    let created = Wall::default();
    let deletion =
        Deletion { project: &server.project, kind: EntryKind::Server, resource: &server.id, name: "", created };
    let mut entry = cell().state().read(|reader| BinEntry::new(&world_sim::world(), reader, deletion, Duration::ZERO));
    entry.save(server).holdings.push(Holding::from_gib(Location::Node("n9".into()), 1));
    entry
}

fn list_kinds(findings: &[Finding]) -> Vec<FindingKind> {
    findings.iter().map(|finding| finding.kind).collect()
}

#[test]
fn entry_must_not_lose_or_share_its_disks() {
    world_sim::run(async {
        let audit = |entry: &BinEntry| {
            let mut cell = cell();
            cell.put(entry);
            list_kinds(&cell.findings())
        };
        let deleted = retain(&server(99, compute::VmState::Active, "n9"));
        assert_eq!(audit(&deleted), []);
        for state in [EntryState::Restoring, EntryState::Releasing(ReleaseReason::Expired)] {
            assert_eq!(audit(&BinEntry { state, ..deleted.clone() }), [FindingKind::NoHolder], "{state:?}");
        }
        assert_eq!(audit(&retain(&server(1, compute::VmState::Active, "n1"))), [FindingKind::NoHolder]);
    });
}

#[test]
fn retained_disks_must_match_the_bin() {
    world_sim::run(async {
        let deleted = server(99, compute::VmState::Active, "n9");
        let mut cell = cell();
        cell.put(&retain(&deleted));
        let audit = |node: &str, retained: &[GuestId]| {
            let inventory = Inventory { retained: retained.to_vec(), ..Inventory::default() };
            list_kinds(&cell.state().read(|reader| compare(reader, node, &inventory)).unwrap().findings)
        };
        assert_eq!(audit("n9", &[deleted.id.guest()]), []);
        assert_eq!(audit("n9", &[]), [FindingKind::Missing]);
        assert_eq!(audit("n8", &[deleted.id.guest()]), [FindingKind::Leftover]);
    });
}
