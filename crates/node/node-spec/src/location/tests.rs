//! A location table agrees with a plain map, and its costs do not grow with its size.

use std::collections::BTreeMap;
use std::net::IpAddr;

use proptest::prelude::*;
use proto::agent::v1 as message;
use world::ids::uuid::Uuid;

use super::{LocationTable, LocationUpdate, PortCount, PortLocation, PortTable, UpdateBase, batch_ports};
use crate::message::bytes;
use crate::{NetworkId, PortId};

fn port(number: u32) -> PortId {
    PortId::from_uuid(Uuid::from_u128(u128::from(number).wrapping_mul(0x2d35_8dcc_aa6c_78a5_8bb8_4b93_962e_acc9)))
}

fn location(number: u32, node: u32) -> PortLocation {
    let [_, a, b, c] = number.to_be_bytes();
    PortLocation {
        addresses: vec![IpAddr::from([10, a, b, c])],
        host_name: format!("server-{number}"),
        project: "0f5c1d3e9b7a4c2d8e6f0a1b2c3d4e5f".into(),
        ..PortLocation::minimal(port(number), format!("node-{node}").into(), [0xfa, 0x16, 0x3e, c, b, a])
    }
}

/// A location with fields of many lengths, and prefixes that end within a character.
fn unusual(number: u32, node: u32) -> PortLocation {
    let length = (number % 40) as usize;
    PortLocation {
        addresses: (0..number % 20).map(|last| IpAddr::V6(u128::from(last + node).into())).collect(),
        host_name: "é".repeat(length) + ["è", "", "x"][length % 3],
        domain: "d".repeat(length % 17),
        project: if length < 20 { String::new() } else { "p".repeat(300) },
        ..location(number, node)
    }
}

fn update(base: UpdateBase, ports: &[PortLocation], removed: &[PortId]) -> LocationUpdate {
    LocationUpdate::new(NetworkId::from_uuid(Uuid::from_u128(1)), base, 7, ports, removed)
}

fn by_port(locations: impl IntoIterator<Item = PortLocation>) -> BTreeMap<PortId, PortLocation> {
    locations.into_iter().map(|location| (location.port, location)).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]
    #[test]
    fn table_and_differences_match_a_map(
        steps in prop::collection::vec((0..8_u32, 0..300_u32, 0..120_u32, 0..3_u32), 1..16),
    ) {
        let (mut table, mut expected) = (LocationTable::default(), BTreeMap::new());
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for (kind, first, count, node) in steps {
            let (before, expected_before) = (table.ports().clone(), expected.clone());
            let ports: Vec<_> = (first..first + count).map(|number| unusual(number, node)).collect();
            let ids: Vec<_> = ports.iter().map(|location| location.port).collect();
            if kind == 0 {
                expected.clear();
            }
            let next = if kind < 5 {
                expected.extend(by_port(ports.clone()));
                update(if kind == 0 { UpdateBase::Complete } else { UpdateBase::Since(1) }, &ports, &[])
            } else {
                expected.retain(|id, _| !ids.contains(id));
                update(UpdateBase::Since(1), &[], &ids)
            };
            let changed = table.apply(&next, |node, change| match change {
                PortCount::Raised(ports) => *counts.entry(node.to_owned()).or_default() += ports as usize,
                PortCount::Lowered => *counts.get_mut(node).unwrap() -= 1,
            });
            prop_assert_eq!((changed, table.ports().len()), (expected != expected_before, expected.len()));
            prop_assert!(by_port(table.ports().iter()) == expected && by_port(before.iter()) == expected_before);
            prop_assert!((0..420).step_by(7).map(port).all(|id| table.get(id).as_ref() == expected.get(&id)));
            for (node, count) in &counts {
                prop_assert_eq!(*count, expected.values().filter(|location| *location.node == **node).count());
            }
            let diff = table.ports().differences(&before);
            let only_in = |one: &BTreeMap<PortId, PortLocation>, other: &BTreeMap<PortId, PortLocation>| {
                by_port(one.values().filter(|location| other.get(&location.port) != Some(*location)).cloned())
            };
            prop_assert_eq!(by_port(diff.added), only_in(&expected, &expected_before));
            prop_assert_eq!(by_port(diff.removed), only_in(&expected_before, &expected));
        }
    }
}

#[test]
fn large_table_is_compact_and_changes_stay_local() {
    let mut table = LocationTable::default();
    for batch in 0..100 {
        let ports: Vec<_> = (batch * 200..(batch + 1) * 200).map(|number| location(number, number % 50)).collect();
        assert!(table.apply(&update(UpdateBase::Since(1), &ports, &[]), |_, _| {}));
    }
    let bytes = |ports: &PortTable| ports.blocks.iter().map(|block| block.bytes.len()).sum::<usize>();
    assert!(bytes(table.ports()) < 20_000 * 32, "{}", bytes(table.ports()));

    let before = table.ports().clone();
    table.apply(&update(UpdateBase::Since(1), &[location(20_000, 1)], &[port(777)]), |_, _| {});
    assert!(table.ports().blocks.unshared(&before.blocks).len() <= 32);
    let diff = table.ports().differences(&before);
    assert_eq!((diff.removed, diff.added), (vec![location(777, 27)], vec![location(20_000, 1)]));

    let most: Vec<_> = (0..20_000).filter(|number| number % 20 != 0).map(port).collect();
    table.apply(&update(UpdateBase::Since(1), &[], &most), |_, _| {});
    assert!(bytes(table.ports()) < 1001 * 50, "removed ports release their memory");
    assert!((0..=20_000).step_by(20).all(|number| table.get(port(number)).is_some()));
}

#[test]
fn ports_that_arrive_one_by_one_are_found() {
    let mut table = LocationTable::default();
    for number in 0..700 {
        let gone = if number % 3 == 2 { vec![port(number - 1)] } else { Vec::new() };
        let packed = update(UpdateBase::Since(1), &[location(number, 1)], &gone).into_message();
        table.apply(&LocationUpdate::decode(packed, "other").unwrap(), |_, _| {});
    }
    for number in 0..700 {
        assert_eq!(table.get(port(number)), (number % 3 != 1).then(|| location(number, 1)));
    }
}

#[test]
fn own_ports_count_as_removed() {
    let mut table = LocationTable::default();
    table.apply(&update(UpdateBase::Complete, &[location(1, 1), location(2, 1)], &[]), |_, _| {});
    let migrated = update(UpdateBase::Since(5), &[location(1, 2), location(3, 2), location(4, 3)], &[]);
    table.apply(&LocationUpdate::decode(migrated.into_message(), "node-2").unwrap(), |_, _| {});
    assert_eq!(by_port(table.ports().iter()), by_port([location(2, 1), location(4, 3)]));
}

#[test]
fn saved_locations_of_format_2_are_decoded() {
    let expected = location(1, 2);
    let saved = message::NetworkPortLocations {
        network: bytes(&Uuid::from_u128(1)),
        revision: 9,
        is_complete: true,
        ports: vec![message::PortLocation {
            port: bytes(expected.port.as_uuid()),
            node: "node-2".into(),
            mac: expected.mac.to_vec().into(),
            addresses: vec![vec![10_u8, 0, 0, 1].into()],
            host_name: expected.host_name.clone(),
            domain: expected.domain.clone(),
            project: expected.project.clone(),
        }],
        removed: Vec::new(),
    };
    let decoded = LocationUpdate::try_from(saved).unwrap();
    let mut table = LocationTable::default();
    table.apply(&decoded, |_, _| {});
    assert_eq!((decoded.base, decoded.revision, table.get(port(1))), (UpdateBase::Complete, 9, Some(expected)));
}

#[test]
fn table_survives_its_message_and_damage_is_refused() {
    let ports: PortTable = (0..50).map(|number| unusual(number, number % 3)).collect();
    let packed = LocationUpdate::of_table(NetworkId::from_uuid(Uuid::from_u128(1)), 9, &ports).into_message();
    let decoded = LocationUpdate::decode(packed.clone(), "other").unwrap();
    let mut table = LocationTable::default();
    table.apply(&decoded, |_, _| {});
    assert_eq!((decoded.base, decoded.revision, table.ports()), (UpdateBase::Complete, 9, &ports));
    let truncated = message::LocationUpdate { ports: packed.ports.slice(..packed.ports.len() - 1), ..packed };
    assert!(LocationUpdate::decode(truncated, "other").is_err());
}

#[test]
fn batches_have_the_effect_of_single_ports() {
    let mut tables: [(LocationTable, BTreeMap<String, u32>); 2] = Default::default();
    for step in 0..60_u32 {
        // Small and large updates overlap, and migrate ports to and from the receiver.
        let first = step * 131 % 500;
        let end = first + step * 37 % 170;
        let ports: Vec<_> = (first..end).map(|number| unusual(number, (number + step) % (step % 5 + 1))).collect();
        let removed: Vec<_> = (end..end + step * 17 % 300).map(port).collect();
        let single = update(UpdateBase::Since(1), &ports, &removed).into_message();
        let mut batched = single.clone();
        batch_ports(&mut batched);
        assert_eq!(batched.batch.is_some(), ports.len() >= 64);
        let [expected, found] = &mut tables;
        let results = [(expected, single), (found, batched)].map(|((table, counts), sent)| {
            let before = table.ports().clone();
            let receiver = format!("node-{}", step / 20);
            let has_changed =
                table.apply(&LocationUpdate::decode(sent, &receiver).unwrap(), |node, change| match change {
                    PortCount::Raised(ports) => *counts.entry(node.to_owned()).or_default() += ports,
                    PortCount::Lowered => *counts.get_mut(node).unwrap() -= 1,
                });
            assert!(has_changed || *table.ports() == before);
            let diff = table.ports().differences(&before);
            let located: Vec<_> = (0..700).map(|number| table.get(port(number))).collect();
            (table.ports().len(), counts.clone(), located, by_port(diff.added), diff.removed)
        });
        assert!(results[0] == results[1], "step {step}");
    }
}

#[test]
fn batch_is_smaller_and_damage_never_panics() {
    let ports: Vec<_> = (0..64).map(|number| location(number, number % 16)).collect();
    let mut sent = update(UpdateBase::Since(1), &ports, &[]).into_message();
    let single_bytes = prost::Message::encoded_len(&sent);
    batch_ports(&mut sent);
    assert!(prost::Message::encoded_len(&sent) * 4 < single_bytes * 3);

    let whole = sent.batch.clone().unwrap();
    let decode = |blocks: &[u8]| {
        let batch = Some(message::PortBatch { blocks: blocks.to_vec().into(), ..whole.clone() });
        LocationUpdate::decode(message::LocationUpdate { batch, ..sent.clone() }, "other")
    };
    for position in 0..whole.blocks.len() {
        assert!(decode(&whole.blocks[..position]).is_err());
        let mut damaged = whole.blocks.to_vec();
        damaged[position] ^= 0xa1;
        if let Ok(accepted) = decode(&damaged) {
            let mut table = LocationTable::default();
            table.apply(&accepted, |_, _| {});
            assert_eq!(table.ports().iter().count(), ports.len());
        }
    }
}
