//! Changes to the files of one replica, and the findings that they cause.

use std::collections::BTreeMap;

use bytes::Bytes;
use pki::Role;
use prost::Message;
use proto::audit::state::v1::SignedHeader;
use store::{Generation, Record, Txn};

use super::cluster::{Cluster, identity, numbers, pass};
use crate::chain::Head;
use crate::segment::{self, Block, Header};

type Files = BTreeMap<String, Vec<u8>>;

/// Blocks 1 to 3, then 4, then 5 and 6. Each block has five entries.
const SEGMENTS: [&str; 3] =
    ["audit/0000-000000000001.segment", "audit/0000-000000000004.segment", "audit/0000-000000000005.segment"];

async fn cluster(hosts: usize) -> Cluster {
    let mut cluster = Cluster::start(hosts).await;
    for more_blocks in [2, 0, 1] {
        cluster.write_days(1, 5).await;
        for _ in 0..more_blocks {
            cluster.write(5).await;
            pass(10).await;
        }
    }
    cluster
}

fn change_blocks(files: &mut Files, name: &str, change: impl FnOnce(&mut Vec<Block>)) {
    let mut blocks = segment::parse(&Bytes::from(files[name].clone())).blocks;
    change(&mut blocks);
    files.insert(name.to_owned(), segment::encode(&blocks).to_vec());
}

/// Changes the entries of block 2, and recomputes the checksums if `is_careful`.
fn change_entries(files: &mut Files, is_careful: bool, change: impl FnOnce(&mut Vec<Vec<u8>>)) {
    change_blocks(files, SEGMENTS[0], |blocks| {
        let block = &mut blocks[1];
        let encode =
            |record: segment::EntryRecord<'_>| segment::body(record.sequence, [record.value].into_iter()).to_vec();
        let mut records: Vec<Vec<u8>> = block.records().map(encode).collect();
        change(&mut records);
        block.body = match is_careful {
            true => segment::body(block.header.fields.first_sequence, records.iter().map(|record| &record[8..])),
            false => records.concat().into(),
        };
    });
}

fn edit(records: &mut [Vec<u8>]) {
    *records[2].last_mut().unwrap() ^= 1;
}

/// Edits block 2 and recomputes every hash that follows, without a signing key.
fn rewrite_chain(files: &mut Files) {
    let mut previous: Option<Header> = None;
    for name in SEGMENTS {
        change_blocks(files, name, |blocks| {
            for Block { header, body } in blocks.iter_mut().filter(|block| block.header.number() >= 2) {
                match &previous {
                    Some(previous) => header.fields.previous_hash = previous.hash().to_vec().into(),
                    None => {
                        *body = Bytes::from(vec![0; body.len()]);
                        header.fields.body_sha256 = segment::sha256(body).to_vec().into();
                    }
                }
                let signature = SignedHeader::decode(header.signed.clone()).unwrap().signature;
                let signed = SignedHeader { header: header.fields.encode_to_vec().into(), signature };
                header.signed = signed.encode_to_vec().into();
                previous = Some(header.clone());
            }
        });
    }
}

/// Signs block 2 again with another time, as a process with this role.
fn sign_again(files: &mut Files, role: Role) {
    change_blocks(files, SEGMENTS[0], |blocks| {
        let mut fields = blocks[1].header.fields.clone();
        fields.chained_us += 1;
        blocks[1].header = Header::sign(fields, &signing::simulated::signer(&world_sim::world(), identity(role, 9)));
    });
}

#[test]
fn verify_names_the_location_of_each_change() {
    type Case = (fn(&mut Files), &'static str);
    let cases: [Case; 14] = [
        (|files| change_entries(files, false, |records| edit(records)), "block 0.2: entry 8 was edited"),
        (|files| change_entries(files, false, |records| drop(records.remove(1))), "block 0.2: entry 7 was edited"),
        (|files| change_entries(files, false, |records| records.swap(3, 4)), "block 0.2: entry 9 was edited"),
        (|files| change_entries(files, true, |records| edit(records)), "entries 6 to 10 differ from their signed hash"),
        (|files| change_blocks(files, SEGMENTS[0], |blocks| drop(blocks.remove(1))), "has a gap: it lacks block 0.2"),
        (|files| change_blocks(files, SEGMENTS[0], |it| it.swap(0, 1)), "block 0.2 is in the position of block 0.1"),
        (|files| drop(files.remove(SEGMENTS[0])), "has a gap: it lacks blocks 0.1 to 0.3"),
        (|files| drop(files.remove(SEGMENTS[2])), "truncated: it lacks blocks 0.5 to 0.6"),
        (|files| change_blocks(files, SEGMENTS[2], |blocks| blocks.truncate(1)), "truncated: it lacks block 0.6"),
        (|files| files.get_mut(SEGMENTS[1]).unwrap().extend(b"more"), "no valid block header"),
        (|files| files.get_mut("audit/0000-000000000004.index").unwrap()[92..].fill(0), "index differs"),
        (rewrite_chain, "invalid signature on blocks 0.2 to 0.6"),
        (|files| sign_again(files, Role::Coordinator), "block 0.2: entries 6 to 10 were rewritten"),
        (|files| sign_again(files, Role::Api), "is not a coordinator"),
    ];
    for (change, expected) in cases {
        world_sim::run(async move {
            let cluster = cluster(2).await;
            let mut files = cluster.hosts[1].disk.copy();
            change(&mut files);
            cluster.hosts[1].disk.replace(files);
            let reports = cluster.archive(0).verify().await;
            assert_eq!(reports[0].findings, [""; 0]);
            assert!(reports[1].findings.iter().any(|finding| finding.contains(expected)), "{expected}: {reports:?}");
            assert!(cluster.problems().contains("failed verification"));
        });
    }
}

#[test]
fn removed_segment_is_fetched_again_after_verify() {
    world_sim::run(async {
        let cluster = cluster(2).await;
        let mut files = cluster.hosts[0].disk.copy();
        files.remove(SEGMENTS[0]);
        cluster.hosts[0].disk.replace(files);
        let mut scan = cluster.archive(0).search(Default::default()).await.unwrap();
        assert_eq!((scan.newest(100).await.unwrap().0.len(), scan.warnings().len()), (15, 1));
        assert_eq!(cluster.archive(0).verify().await[0].findings.len(), 1);
        pass(10).await;
        assert_eq!(cluster.archive(0).verify().await[0].findings, [""; 0]);
        assert_eq!((cluster.read(0).await, cluster.problems()), (numbers(30), String::new()));
    });
}

#[test]
fn truncated_only_replica_continues_and_keeps_the_gap() {
    world_sim::run(async {
        let mut cluster = cluster(1).await;
        cluster.kill(0);
        let mut files = cluster.hosts[0].disk.copy();
        files.get_mut(SEGMENTS[2]).unwrap().pop();
        cluster.hosts[0].disk.replace(files.clone());
        cluster.boot_all().await;
        cluster.write(5).await;
        pass(60).await;
        assert_eq!((cluster.backlog(), &cluster.hosts[0].disk.copy()[SEGMENTS[2]]), (0, &files[SEGMENTS[2]]));
        assert!(cluster.problems().contains("lacks block 0.6"), "{}", cluster.problems());
        let findings = cluster.archive(0).verify().await.remove(0).findings;
        assert!(findings.len() == 1 && findings[0].contains("block 0.6: entry 30"), "{findings:?}");
    });
}

#[test]
fn forged_expiry_stays_a_finding_after_later_blocks() {
    world_sim::run(async {
        let mut cluster = cluster(1).await;
        let key = Head::key_of(Head::ID);
        let (mut head, revision) = Head::decode_entry(&cluster.store.get(&key).await.unwrap().unwrap()).unwrap();
        let mut fields = head.header.fields.clone();
        (fields.expired_below, fields.retained) = (7, Vec::new());
        head.header = Header::sign(fields, &signing::simulated::signer(&world_sim::world(), identity(Role::Api, 9)));
        cluster.store.commit(Txn::new().replace(key, revision, head.encode()).clone()).await.unwrap();
        cluster.kill(0);
        cluster.hosts[0].disk.replace(Files::new());
        cluster.boot_all().await;
        for _ in 0..2 {
            cluster.write(5).await;
            pass(20).await;
        }
        assert_eq!(cluster.archive(0).verify().await[0].findings, ["the log has a gap: it lacks block 0.6"]);
    });
}

#[test]
fn head_that_was_set_back_is_a_finding() {
    world_sim::run(async {
        let mut cluster = Cluster::start(1).await;
        cluster.write_days(1, 5).await;
        let backup = cluster.backup();
        cluster.write_days(1, 5).await;
        cluster.kill(0);
        cluster.restore(backup, Generation::FIRST).await;
        cluster.write_days(1, 5).await;
        let findings = cluster.archive(0).verify().await.remove(0).findings;
        assert_eq!(findings, ["the chain in the store does not include block 0.2: its head was set back"]);
    });
}
