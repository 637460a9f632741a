//! Messages round-trip, and invalid messages are rejected.

use proptest::prelude::*;
use proto::agent::v1 as message;

use crate::{GroupId, GroupState, GuestSpec, Protocol, Remote, Rule, VersionedState};

fn protocols() -> impl Strategy<Value = Protocol> {
    prop_oneof![
        Just(Protocol::Any),
        any::<(u16, u16)>().prop_map(|(from, to)| Protocol::Tcp(from, to)),
        any::<(u16, u16)>().prop_map(|(from, to)| Protocol::Udp(from, to)),
        any::<(Option<u8>, Option<u8>)>().prop_map(|(kind, code)| Protocol::Icmp(kind, code)),
        any::<u8>().prop_map(Protocol::Number),
        any::<(u8, u16, u16)>().prop_map(|(number, from, to)| Protocol::Transport { number, from, to }),
    ]
}

proptest! {
    #[test]
    fn rules_round_trip(protocol in protocols(), out in any::<bool>(), ipv6 in any::<bool>()) {
        let direction = if out { crate::Direction::Egress } else { crate::Direction::Ingress };
        let rule = Rule { direction, ipv6, protocol, remote: Remote::Any };
        prop_assert_eq!(Rule::try_from(message::Rule::from(&rule)), Ok(rule));
    }
}

/// The message has a marker in its hardware properties, so that nodes without support for injected files reject it.
#[test]
fn old_nodes_reject_a_guest_with_injected_files() {
    let image = message::ImageRef { sha256: "ab".repeat(32), ..message::ImageRef::default() };
    let mut sent = message::GuestSpec { id: vec![7; 16].into(), image: Some(image), ..message::GuestSpec::default() };
    sent.image.as_mut().unwrap().set_format(message::ImageFormat::Raw);
    let plain = GuestSpec::try_from(sent.clone()).unwrap();
    assert_eq!(message::GuestSpec::from(&plain), sent);
    let full = GuestSpec { contents: vec![b"one".to_vec()], ..plain };
    let sent = message::GuestSpec::from(&full);
    assert!(crate::Hardware::from_properties(&sent.hardware).unwrap_err().contains("not supported"));
    assert_eq!(GuestSpec::try_from(sent), Ok(full));
}

#[test]
fn group_members_are_sorted_and_deduplicated() {
    let id = GroupId::from_uuid(world::ids::uuid::Uuid::from_u128(4));
    let members = ["10.0.0.5/32", "10.1.0.0/16", "fd00::/64", "fd00::1/128"].map(|net| net.parse().unwrap());
    let group = VersionedState::new(9, GroupState { id, members: members.into_iter().collect() });
    let mut sent = message::GroupState::from(&group);
    sent.ranges.push("10.1.0.0/16".into());
    assert_eq!(VersionedState::try_from(sent.clone()), Ok(group));
    sent.hosts_v4 = vec![10, 0, 0].into();
    assert!(VersionedState::<GroupState>::try_from(sent).is_err());
}

#[test]
fn out_of_range_numbers_are_rejected() {
    let wide = message::PortRange { from: 1, to: 65536 };
    let rule = message::Rule { protocol: Some(message::rule::Protocol::Tcp(wide)), ..message::Rule::default() };
    assert_eq!(Rule::try_from(rule).unwrap_err().to_string(), "65536 is above 65535");
}
