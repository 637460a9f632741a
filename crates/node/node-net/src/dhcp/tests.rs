//! DHCP requests and responses, byte by byte where it matters.

use super::*;

fn lease() -> Lease {
    Lease {
        mac: Mac([0xfa, 0x16, 0x3e, 0, 0, 5]),
        address: "10.1.0.5/24".parse().unwrap(),
        gateway: Some("10.1.0.1".parse().unwrap()),
        has_site_gateway: false,
        dns: vec!["192.0.2.53".parse().unwrap()],
        routes: vec![("10.9.0.0/20".parse().unwrap(), "10.1.0.9".parse().unwrap())],
        mtu: 1450,
        host_name: "vm".into(),
        domain: "a.b".into(),
        options: Vec::new(),
    }
}

fn request(kind: u8, client: [u8; 4], options: &[u8]) -> Vec<u8> {
    let mut bytes = vec![0u8; 240];
    bytes[..3].copy_from_slice(&[1, 1, 6]);
    bytes[4..8].copy_from_slice(&[1, 2, 3, 4]);
    bytes[12..16].copy_from_slice(&client);
    bytes[28..34].copy_from_slice(&lease().mac.0);
    bytes[236..].copy_from_slice(&[99, 130, 83, 99]);
    bytes.extend_from_slice(&[53, 1, kind, 0]);
    bytes.extend_from_slice(options);
    bytes.push(255);
    bytes
}

#[test]
fn offer_matches_expected_bytes() {
    let answer = answer(&lease(), &request(1, [0; 4], &[])).unwrap();
    assert_eq!(answer.to, None);
    let options: &[&[u8]] = &[
        &[53, 1, 2],
        &[51, 4, 0, 1, 0x51, 0x80, 58, 4, 0, 0, 0xa8, 0xc0, 59, 4, 0, 1, 0x27, 0x50],
        &[54, 4, 169, 254, 169, 254, 1, 4, 255, 255, 255, 0, 28, 4, 10, 1, 0, 255, 26, 2, 5, 0xaa],
        &[3, 4, 10, 1, 0, 1, 6, 4, 192, 0, 2, 53, 12, 2, b'v', b'm', 15, 3, b'a', b'.', b'b'],
        &[121, 22, 32, 169, 254, 169, 254, 10, 1, 0, 1, 20, 10, 9, 0, 10, 1, 0, 9, 0, 10, 1, 0, 1],
        &[255],
    ];
    let options = options.concat();
    assert_eq!(answer.bytes[..4], [2, 1, 6, 0]);
    assert_eq!(answer.bytes[4..8], [1, 2, 3, 4]);
    assert_eq!(answer.bytes[16..20], [10, 1, 0, 5]);
    assert_eq!(answer.bytes[240..240 + options.len()], options);
    assert!(answer.bytes.len() >= 300);
}

#[test]
fn each_request_gets_its_response() {
    let (own, other) = ([50, 4, 10, 1, 0, 5], [50, 4, 10, 1, 0, 6]);
    let us = [54, 4, 169, 254, 169, 254];
    let them = [54, 4, 10, 1, 0, 99];
    let cases: &[(&str, Vec<u8>, Option<MessageType>)] = &[
        ("selecting", request(3, [0; 4], &[own, us].concat()), Some(MessageType::Ack)),
        ("after a restart of the guest", request(3, [0; 4], &own), Some(MessageType::Ack)),
        ("renewing", request(3, [10, 1, 0, 5], &[]), Some(MessageType::Ack)),
        ("another address", request(3, [0; 4], &other), Some(MessageType::Nak)),
        ("renewing another address", request(3, [10, 1, 0, 6], &[]), Some(MessageType::Nak)),
        ("another server was chosen", request(3, [0; 4], &[own, them].concat()), None),
        ("no address wanted at all", request(3, [0; 4], &[]), None),
        ("only settings", request(8, [10, 1, 0, 5], &[]), Some(MessageType::Ack)),
        ("release", request(7, [10, 1, 0, 5], &us), None),
        ("decline", request(4, [0; 4], &own), None),
        ("an answer", request(5, [0; 4], &own), None),
        ("a truncated option", request(1, [0; 4], &[12, 200]), None),
    ];
    for (case, bytes, expected) in cases {
        let kind = answer(&lease(), bytes).map(|answer| answer.bytes[242]);
        let numbers = [(MessageType::Offer, 2), (MessageType::Ack, 5), (MessageType::Nak, 6)];
        let expected = expected.map(|kind| numbers.iter().find(|(known, _)| *known == kind).unwrap().1);
        assert_eq!(kind, expected, "{case}");
    }
    let inform = answer(&lease(), &request(8, [10, 1, 0, 7], &[])).unwrap();
    assert_eq!((inform.to, &inform.bytes[16..20]), (Some([10, 1, 0, 7].into()), &[0; 4][..]));
}

#[test]
fn without_a_gateway_metadata_is_on_the_link() {
    let lease = Lease { gateway: None, routes: vec![], ..lease() };
    assert_eq!(routes(&lease), [32, 169, 254, 169, 254, 0, 0, 0, 0]);
}

#[test]
fn malformed_requests_are_ignored() {
    let whole = request(1, [0; 4], &[50, 4, 10, 1, 0, 5]);
    for length in 0..243 {
        assert_eq!(answer(&lease(), &whole[..length]), None, "{length}");
    }
    let foreign = Lease { mac: Mac([2, 0, 0, 0, 0, 1]), ..lease() };
    assert_eq!(answer(&foreign, &whole), None);
}

#[test]
fn long_options_are_continued() {
    let message = Message::parse(&request(1, [0; 4], &[])).unwrap();
    let bytes = message.reply(MessageType::Ack, Ipv4Addr::UNSPECIFIED).option(121, &[7; 300]).finish();
    assert_eq!((bytes[243], bytes[244], bytes[500], bytes[501]), (121, 255, 121, 45));
}

#[test]
fn options_of_the_owner_replace_those_of_the_node() {
    let set = [
        ("dns-server", "10.1.0.9"),
        ("router", "10.1.0.3"),
        ("bootfile-name", "ipxe"),
        ("server-ip-address", "10.1.0.7"),
    ];
    let options = set.map(|(name, value)| DhcpOption::parse(name, value).unwrap().unwrap()).to_vec();
    let answer = answer(&Lease { options, ..lease() }, &request(1, [0; 4], &[])).unwrap().bytes;
    let has = |option: &[u8]| answer.windows(option.len()).any(|part| part == option);
    assert_eq!(answer[20..24], [10, 1, 0, 7]);
    assert!(has(&[6, 4, 10, 1, 0, 9]) && has(&[67, 4, b'i', b'p', b'x', b'e']));
    // The default route, as the last of the classless ones.
    assert!(has(&[3, 4, 10, 1, 0, 3]) && has(&[10, 1, 0, 9, 0, 10, 1, 0, 3]));
    assert!(!has(&[6, 4, 192, 0, 2, 53]) && has(&[12, 2, b'v', b'm']));
}

#[test]
fn empty_options_remove_routes() {
    let without = |name: &str| Lease { options: vec![DhcpOption::parse(name, "").unwrap().unwrap()], ..lease() };
    let has = |lease: &Lease, option: &[u8]| {
        answer(lease, &request(1, [0; 4], &[])).unwrap().bytes.windows(option.len()).any(|part| part == option)
    };
    let all = super::routes(&lease());
    // The default route is the last one, and has five octets.
    assert_eq!(super::routes(&without("router")), all[..all.len() - 5]);
    assert!(has(&lease(), &[3, 4, 10, 1]) && !has(&without("router"), &[3, 4, 10, 1]));
    assert!(has(&lease(), &all) && !has(&without("classless-static-route"), &all));
}

#[test]
fn gateway_outside_the_subnet_is_on_the_link() {
    let lease = Lease { gateway: Some([192, 0, 2, 254].into()), ..lease() };
    let all = routes(&lease);
    assert!(all.starts_with(&[32, 192, 0, 2, 254, 0, 0, 0, 0]) && all.ends_with(&[0, 192, 0, 2, 254]));
}
