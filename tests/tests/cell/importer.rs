//! The importer and its journal in a real process, with fake nodes.

use std::time::Duration;

use cell_tests::Cell;
use cell_tests::importing::{begin, collect_documents, connect};
use cell_tests::source_project::{POOL, SourceProject};
use importer::{Action, ItemKind, Presence};
use takeover::cell::{Cell as _, CellError, Phase, Progress};
use takeover::manifest::Manifest;
use takeover::options::Options;

#[test]
fn import_survives_a_crash_and_is_reported() {
    let mut cell = Cell::start(1);
    cell.operator(&["config", "set", "volume.openstack_pools", POOL]);
    let project = SourceProject { servers: 3, ..SourceProject::default() };
    let inventory = collect_documents([project]);
    let options = Options::default();
    let manifest = Manifest::new(&inventory, &options);
    let read_status = |cell: &Cell| cell.operator_text(&["status", "--json"]).1;

    let client = connect(&cell.home());
    let old = begin(&client, Phase::Cutover).unwrap();
    client.save_documents(&old, "original", &inventory).unwrap();
    assert_eq!(manifest.apply(&client, &old, Action::Create, &|_, _| {}), Ok(Vec::new()));
    assert!(read_status(&cell).contains("takeover-unfinished"));
    client.record(&old, &Progress { failure: Some("no answer".into()), ..Progress::default() }).unwrap();
    cell.kill();
    cell.run();
    cell.all_nodes_up();
    assert!(read_status(&cell).contains("takeover-interrupted"));
    assert_eq!(cell.guests().len(), 0);

    let client = connect(&cell.home());
    let free = client.read_capacity().unwrap();
    let run = begin(&client, Phase::Cutover).unwrap();
    assert_eq!(manifest.apply(&client, &old, Action::Activate, &|_, _| {}), Err(CellError::Fenced));
    assert_eq!(client.load_documents(&run.journal, "original"), Ok(Some(inventory.clone())));
    for action in [Action::Create, Action::Verify, Action::Adopt, Action::Activate] {
        assert_eq!(manifest.apply(&client, &run, action, &|_, _| {}), Ok(Vec::new()), "{action:?}");
    }
    assert_eq!(cell.guests().len(), 3);
    assert_eq!(client.read_capacity().unwrap().vcpus, free.vcpus - 3);
    for (entry, presence) in manifest.check(&client).unwrap() {
        assert_eq!(presence, Presence::Present, "{}", entry.key);
    }
    let server = &inventory.of_kind(ItemKind::Server).next().unwrap().id;
    let entries = cell.operator_text(&["audit", "log", "--resource", server]).1;
    let creations = entries.lines().filter(|line| line.contains("import create") && line.contains("operator"));
    assert_eq!(creations.count(), 1, "{entries}");

    let run = begin(&client, Phase::Rollback).unwrap();
    assert!(matches!(manifest.apply(&client, &run, Action::Activate, &|_, _| {}), Err(CellError::Refused(_))));
    assert_eq!(manifest.apply(&client, &run, Action::Withdraw, &|_, _| {}), Ok(Vec::new()));
    client.close(&run).unwrap();
    assert_eq!(client.list_owned(&project.id()), Ok(Vec::new()));
    assert_eq!(client.load_documents(&run.journal, "original"), Ok(None));
    assert_eq!(client.read_capacity(), Ok(free));
    assert!(!read_status(&cell).contains("takeover-"));
    cell.audits_clean(Duration::from_secs(60));
}
