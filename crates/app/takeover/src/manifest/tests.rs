//! Manifests and document sets on their way through the service of a scratch cell.

use harness::source_project::SourceProject;
use serde_json::json;

use super::*;
use crate::document::ItemKind;
use crate::scratch::{ScratchCell, rehearse};

fn read_project(servers: u32) -> Inventory {
    let documents = SourceProject { servers, has_gateway: true, ..SourceProject::default() }.list_documents();
    documents.into_iter().map(|document| serde_json::from_value::<Document>(document).unwrap()).collect()
}

#[test]
fn each_item_costs_one_commit_and_a_repetition_none() {
    let inventory = read_project(140);
    let options = Options::default();
    let manifest = Manifest::new(&inventory, &options);
    let scratch = ScratchCell::start().unwrap();
    let run = scratch.begin().unwrap();
    let read_revision = || scratch.block_on(scratch.services().view.read(|reader| reader.revision().as_u64())).unwrap();
    for commits_max in [manifest.entries().len() as u64, 0] {
        let before = read_revision();
        assert_eq!(manifest.apply(scratch.cell(), &run, Action::Create, &|_, _| {}), Ok(Vec::new()));
        assert!(read_revision() - before <= commits_max);
    }
    let owned = scratch.cell().list_owned("shop-0").unwrap();
    assert_eq!(owned.iter().filter(|key| key.kind == ItemKind::Server).count(), 140);
}

#[test]
fn rehearsal_names_the_cause_before_its_effects() {
    let mut inventory = read_project(3);
    let port = inventory.of_kind(ItemKind::Port).find(|port| port.body["fixed_ips"][0]["ip_address"] == "10.0.1.2");
    let port = port.unwrap().key();
    inventory.body_mut(ItemKind::Port, &port.id).unwrap()["fixed_ips"][0]["ip_address"] = json!("172.16.0.1");
    let failures = rehearse(&Manifest::new(&inventory, &Options::default())).unwrap();
    assert_eq!(failures.iter().map(|failure| failure.key.kind).collect::<Vec<_>>(), [ItemKind::Port, ItemKind::Server]);
    assert_eq!(failures[1].error, ImportError::Blocked(port));
}

#[test]
fn document_larger_than_a_transaction_is_saved() {
    let scratch = ScratchCell::start().unwrap();
    let run = scratch.begin().unwrap();
    let mut noise = vec![0; store::port::LIMITS.bytes];
    scratch.services().world.fill_random(&mut noise);
    let large = Document { kind: ItemKind::Server, id: "a\nb".into(), project: None, body: json!(hex::encode(noise)) };
    for inventory in [Inventory::from_iter([large]), Inventory::default()] {
        scratch.cell().save_documents(&run, "original", &inventory).unwrap();
        assert_eq!(scratch.cell().load_documents(&run.journal, "original"), Ok(Some(inventory)));
    }
}
