//! DHCPv6 requests and responses, byte by byte where it matters.

use super::*;

const CLIENT: [u8; 6] = [0, 1, 0, 2, 9, 9];
const SERVER: [u8; 14] = [0, 2, 0, 10, 0, 3, 0, 1, 2, 0, 0, 0, 0, 1];

fn settings() -> Settings {
    Settings { server: identity(Mac([2, 0, 0, 0, 0, 1])), dns: vec!["fd00:5::53".parse().unwrap()] }
}

fn own() -> [Ipv6Addr; 1] {
    ["fd00:5::7".parse().unwrap()]
}

/// An association with number 1 and these addresses.
fn association(addresses: &[Ipv6Addr]) -> Vec<u8> {
    let mut value = vec![0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0];
    for address in addresses {
        put(&mut value, ADDRESS, &[&address.octets()[..], &[0; 8]].concat());
    }
    let mut out = Vec::new();
    put(&mut out, ASSOCIATION, &value);
    out
}

fn request(kind: u8, parts: &[&[u8]]) -> Vec<u8> {
    [&[kind, 1, 2, 3][..], &CLIENT, &parts.concat()].concat()
}

#[test]
fn information_request_is_answered_in_full() {
    let request = request(INFORMATION_REQUEST, &[&[0, 6, 0, 2, 0, 23]]);
    let expected: &[&[u8]] = &[
        &[7, 1, 2, 3],
        &SERVER,
        &CLIENT,
        &[0, 23, 0, 16, 0xfd, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x53],
        &[0, 32, 0, 4, 0, 1, 0x51, 0x80],
    ];
    assert_eq!(settings().answer(&[], &[], &request), Some(expected.concat()));
    let to_another = [&request[..], &[0, 2, 0, 1, 7]].concat();
    let (solicit, cut) = ([&[SOLICIT][..], &request[1..]].concat(), &request[..request.len() - 1]);
    for ignored in [&to_another[..], &solicit, cut, &[]] {
        assert_eq!(settings().answer(&[], &[], ignored), None);
    }
}

#[test]
fn address_of_the_port_is_offered_in_full() {
    let answer = settings().answer(&own(), &[], &request(SOLICIT, &[&association(&[])])).unwrap();
    let expected: &[&[u8]] = &[
        &[2, 1, 2, 3],
        &SERVER,
        &CLIENT,
        &[0, 23, 0, 16, 0xfd, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x53],
        &[0, 7, 0, 1, 255],
        &[0, 3, 0, 40, 0, 0, 0, 1, 0, 0, 0xa8, 0xc0, 0, 1, 0x27, 0x50],
        &[0, 5, 0, 24, 0xfd, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 7, 0, 1, 0x51, 0x80, 0, 1, 0x51, 0x80],
    ];
    assert_eq!(answer, expected.concat());
}

/// Checks the response's type, and its status if it has one outside the associations.
#[track_caller]
fn check(case: &str, request: &[u8], expected: Option<(u8, Option<u16>)>) {
    let answer = settings().answer(&own(), &[], request);
    let found = answer.map(|answer| {
        let status = options(&answer[4..]).unwrap().into_iter().find(|(code, _)| *code == STATUS);
        (answer[0], status.map(|(_, value)| u16::from_be_bytes([value[0], value[1]])))
    });
    assert_eq!(found, expected, "{case}");
}

#[test]
fn address_requests_get_their_responses() {
    let (mine, other) = (association(&own()), association(&["fd00:5::8".parse().unwrap()]));
    let them = [0, 2, 0, 1, 7];
    check("request", &request(REQUEST, &[&SERVER, &mine]), Some((REPLY, None)));
    check("request without a server", &request(REQUEST, &[&mine]), None);
    check("request to another server", &request(REQUEST, &[&them, &mine]), None);
    check("renew", &request(RENEW, &[&SERVER, &mine]), Some((REPLY, None)));
    check("rebind", &request(REBIND, &[&mine]), Some((REPLY, None)));
    check("confirm", &request(CONFIRM, &[&mine]), Some((REPLY, Some(SUCCESS))));
    check("confirm of another address", &request(CONFIRM, &[&other]), Some((REPLY, Some(NOT_ON_LINK))));
    check("confirm of nothing", &request(CONFIRM, &[]), None);
    check("release", &request(RELEASE, &[&SERVER, &mine]), Some((REPLY, Some(SUCCESS))));
    check("an answer", &request(REPLY, &[&SERVER, &mine]), None);
    check("no client id", &[&[SOLICIT, 1, 2, 3][..], &mine].concat(), None);
}

#[test]
fn address_of_another_port_expires_at_once() {
    let stale: Ipv6Addr = "fd00:5::8".parse().unwrap();
    let answer = settings().answer(&own(), &[], &request(RENEW, &[&SERVER, &association(&[stale])])).unwrap();
    let (_, given) = options(&answer[4..]).unwrap().into_iter().find(|(code, _)| *code == ASSOCIATION).unwrap();
    let lasts = options(&given[12..]).unwrap().into_iter().map(|(_, value)| (value[15], value[16..20] != [0; 4]));
    assert_eq!(lasts.collect::<Vec<_>>(), [(7, true), (8, false)]);
}

#[test]
fn extra_options_replace_those_of_the_network() {
    let extra = [("dns-server", "fd00::9"), ("information-refresh-time", "600"), ("bootfile-url", "tftp://b")];
    let extra = extra.map(|(name, value)| Dhcpv6Option::parse(name, value).unwrap().unwrap());
    let sent = |request: Vec<u8>| {
        let answer = settings().answer(&own(), &extra, &request).unwrap();
        let settings = options(&answer[4..]).unwrap().into_iter().filter(|(code, _)| *code >= NAME_SERVERS);
        settings.map(|(code, value)| Dhcpv6Option { code, value: value.to_vec() }).collect::<Vec<_>>()
    };
    let [dns, refresh, url] = extra.clone();
    assert_eq!(sent(request(INFORMATION_REQUEST, &[])), [dns.clone(), url.clone(), refresh]);
    assert_eq!(sent(request(SOLICIT, &[&association(&[])])), [dns.clone(), url.clone()]);
    assert_eq!(sent(request(RENEW, &[&SERVER, &association(&own())])), [dns, url]);
}
