//! DNS queries: from guests to their node, and from anywhere to the cell's name server.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use dns::{Transport, Zone};
use hickory_proto::op::{Edns, Message, Query};
use hickory_proto::rr::{Name, RecordType};
use names::{Listing, Version};
use pki::{Identity, Role};

use crate::Target;
use crate::guest::SERVICES;

pub(crate) const NODE: Target = Target::new("node-dns", 4096, node_seeds, node);
pub(crate) const CELL: Target = Target::new("cell-dns", 4096, cell_seeds, cell);

/// A zone with more processes than one datagram can list.
static ZONE: LazyLock<Zone> = LazyLock::new(|| {
    let listing = |number: u8| {
        let (role, parts) =
            if number < 3 { (Role::Control, &Role::PARTS[..]) } else { (Role::Agent, &[Role::Agent][..]) };
        let identity = Identity { cell: "cell.example".into(), role, name: format!("host-{number}") };
        Arc::new(Listing::new(identity, parts.iter().copied(), format!("192.0.2.{number}:5000")))
    };
    Zone::new(&name("cell.example."), Version { instance: 1, number: 1 }, &(1..24).map(listing).collect::<Vec<_>>())
});

fn name(text: &str) -> Name {
    Name::from_ascii(text).expect("a DNS name")
}

/// Each question without EDNS, and with it.
fn queries(questions: &[(&str, RecordType)]) -> Vec<Vec<u8>> {
    let both = |(text, kind): &(&str, RecordType)| {
        [None, Some(Edns::new())].map(|edns| {
            let mut message = Message::query();
            message.add_query(Query::query(name(text), *kind));
            message.edns = edns;
            message.to_vec().expect("a query can be encoded")
        })
    };
    questions.iter().flat_map(both).collect()
}

/// Decodes `reply`, which must answer `query` within `bytes_max`.
fn decode_reply(query: &[u8], reply: &[u8], bytes_max: usize) -> Message {
    assert!(reply.len() <= bytes_max, "a reply of {} bytes", reply.len());
    assert_eq!((&reply[..2], reply[2] & 0x80), (&query[..2], 0x80), "a reply to this query");
    assert_eq!(query[2] & 0x80, 0, "a reply is never answered");
    Message::from_vec(reply).expect("the reply is well-formed")
}

fn node_seeds() -> Vec<Vec<u8>> {
    queries(&[
        ("guest5.", RecordType::A),
        ("guest5.example.org.", RecordType::ANY),
        ("guest6.example.org.", RecordType::AAAA),
        ("5.1.19.198.in-addr.arpa.", RecordType::PTR),
    ])
}

fn node(query: &[u8]) -> bool {
    let Some(reply) = SERVICES.dns(query) else { return false };
    for record in decode_reply(query, &reply, 512).answers {
        let data = record.data.to_string();
        assert!(data != "198.19.1.6" && !data.starts_with("guest6"), "another project's port is visible: {data}");
    }
    true
}

fn cell_seeds() -> Vec<Vec<u8>> {
    queries(&[
        ("cell.example.", RecordType::ANY),
        ("_agent._tcp.cell.example.", RecordType::SRV),
        ("api.cell.example.", RecordType::A),
        ("host-7.node.cell.example.", RecordType::A),
        ("none.cell.example.", RecordType::AAAA),
    ])
}

fn cell(query: &[u8]) -> bool {
    let replies = [(Transport::Udp, 1232), (Transport::Tcp, 65_535)].map(|(transport, bytes_max)| {
        let reply = dns::respond(&ZONE, Duration::from_secs(1), query, transport)?;
        Some(decode_reply(query, &reply, bytes_max).metadata)
    });
    let [Some(udp), Some(tcp)] = &replies else {
        assert!(replies.iter().all(Option::is_none), "only one transport answers");
        return false;
    };
    assert!(udp.response_code == tcp.response_code && !tcp.truncation, "{udp:?} differs from {tcp:?}");
    udp.authoritative
}
