//! The bytes that a guest sends to its node: DHCP, DHCPv6, router solicitations and metadata requests.

use std::net::Ipv6Addr;
use std::sync::LazyLock;

use node_net::lab::samples;
use node_net::lab::services::PortServices;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{RUNTIME, Target, texts};

/// The services read datagrams into a buffer of this size.
const DATAGRAM_BYTES: usize = 1500;

pub(crate) const DHCP: Target = Target::new("dhcp", DATAGRAM_BYTES, dhcp_seeds, dhcp);
pub(crate) const DHCPV6: Target = Target::new("dhcpv6", DATAGRAM_BYTES, dhcpv6_seeds, dhcpv6);
pub(crate) const SOLICITATION: Target = Target::new("router-solicitation", 256, solicitation_seeds, solicitation);
pub(crate) const METADATA: Target = Target::new("metadata", 20 << 10, metadata_seeds, metadata);

/// The addresses of the port from which all input comes.
const MAC: [u8; 6] = [0xfa, 0x16, 0x3e, 0, 1, 5];
const ADDRESS: [u8; 4] = [198, 19, 1, 5];
const ADDRESS_V6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0x213, 1, 0, 0xf816, 0x3eff, 0xfe00, 0x105);
const COOKIE: [u8; 4] = [99, 130, 83, 99];
/// A part of the other port's metadata.
const OTHER_METADATA: &str = "{\"port\":6}";

/// The services of a network whose second port belongs to another project.
pub(crate) static SERVICES: LazyLock<PortServices> = LazyLock::new(|| {
    let mut network = samples::network(1);
    samples::spec(&mut network).subnets[1].leased = true;
    samples::edit(&mut network, 1).project = "another".into();
    PortServices::new(&network)
});

fn dhcp_seeds() -> Vec<Vec<u8>> {
    let message = |kind: u8, client: [u8; 4], options: &[u8]| {
        let head = [&[1, 1, 6, 0, 1, 2, 3, 4, 0, 0, 0x80, 0][..], &client, &[0; 12], &MAC, &[0; 202]].concat();
        [&head[..], &COOKIE, &[53, 1, kind], options, &[255]].concat()
    };
    let (discover, request, inform) = (1, 3, 8);
    vec![
        message(discover, [0; 4], &[55, 3, 1, 3, 6, 0, 0]),
        message(request, [0; 4], &[50, 4, 198, 19, 1, 5, 54, 4, 169, 254, 169, 254]),
        message(request, [0; 4], &[50, 4, 198, 19, 1, 6]),
        message(request, ADDRESS, &[]),
        message(inform, ADDRESS, &[]),
    ]
}

fn dhcp(request: &[u8]) -> bool {
    let Some(reply) = SERVICES.dhcp(request) else { return false };
    assert!((300..=576).contains(&reply.len()), "every client accepts a reply of this size");
    assert_eq!((reply[0], &reply[4..8], &reply[236..240]), (2, &request[4..8], &COOKIE[..]), "a reply to this request");
    assert_eq!([&request[28..34], &reply[28..34]], [&MAC[..]; 2], "only the port's MAC address is served");
    assert!(reply[16..20] == ADDRESS || reply[16..20] == [0; 4], "only the port's address is granted");
    let mut options = &reply[240..];
    while options[0] != 255 {
        options = &options[2 + usize::from(options[1])..];
    }
    assert!(options[1..].iter().all(|byte| *byte == 0), "only padding follows the options");
    true
}

fn option(code: u16, value: &[u8]) -> Vec<u8> {
    [&code.to_be_bytes()[..], &(value.len() as u16).to_be_bytes(), value].concat()
}

/// The options in `bytes`, which must be complete.
fn options(mut bytes: &[u8]) -> Vec<(u16, &[u8])> {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        let (value, rest) = bytes[4..].split_at(u16::from_be_bytes([bytes[2], bytes[3]]).into());
        all.push((u16::from_be_bytes([bytes[0], bytes[1]]), value));
        bytes = rest;
    }
    all
}

fn dhcpv6_seeds() -> Vec<Vec<u8>> {
    let address = option(5, &[&ADDRESS_V6.octets()[..], &[0; 8]].concat());
    let association = option(3, &[&[0; 12][..], &address].concat());
    let message = |kind: u8, server: &[u8]| [&[kind, 1, 2, 3][..], &option(1, &[9; 10]), &association, server].concat();
    let advertisement = SERVICES.dhcpv6(&message(1, &[])).expect("a solicitation is answered");
    let server = options(&advertisement[4..]).into_iter().find(|(code, _)| *code == 2).expect("the server's id");
    let server = option(server.0, server.1);
    let to_any = [1, 4, 6, 11].map(|kind| message(kind, &[]));
    to_any.into_iter().chain([3, 5, 8, 9].map(|kind| message(kind, &server))).collect()
}

fn dhcpv6(request: &[u8]) -> bool {
    let Some(reply) = SERVICES.dhcpv6(request) else { return false };
    assert!(matches!(reply[0], 2 | 7) && reply[1..4] == request[1..4], "a reply to this request");
    assert!(reply.len() <= 2 * request.len() + 200, "a reply of {} bytes", reply.len());
    for (_, association) in options(&reply[4..]).into_iter().filter(|(code, _)| *code == 3) {
        for (_, address) in options(&association[12..]).into_iter().filter(|(code, _)| *code == 5) {
            let is_expired = address[16..] == [0; 8];
            assert!(is_expired || address[..16] == ADDRESS_V6.octets(), "only the port's address is granted");
        }
    }
    true
}

fn solicitation_seeds() -> Vec<Vec<u8>> {
    let bare = vec![133, 0, 0, 0, 0, 0, 0, 0];
    vec![[&bare[..], &[1, 1], &MAC].concat(), bare]
}

fn solicitation(message: &[u8]) -> bool {
    static EXPECTED: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| SERVICES.advertisements(&solicitation_seeds()[0]));
    let frames = SERVICES.advertisements(message);
    if frames.is_empty() {
        return false;
    }
    assert!(message.len() >= 8 && message[0] == 133, "only a solicitation is answered");
    assert_eq!(frames, *EXPECTED, "all guests receive the advertisements, so no guest may influence them");
    true
}

fn metadata_seeds() -> Vec<Vec<u8>> {
    let post = "POST /openstack/latest/password HTTP/1.1\r\nHost: a\r\n";
    texts([
        "GET /openstack/latest/meta_data.json HTTP/1.1\r\nHost: 169.254.169.254\r\n\r\n".to_owned(),
        "GET /openstack/2018-08-27/ HTTP/1.0\r\n\r\n".to_owned(),
        "HEAD /ec2/ HTTP/1.1\r\nHost: a\r\n\r\nGET /openstack/content/0000 HTTP/1.1\r\nHost: a\r\n\r\n".to_owned(),
        format!("{post}Content-Length: 6\r\n\r\nsecret"),
        format!("{post}Transfer-Encoding: chunked\r\n\r\n6\r\nsecret\r\n0\r\n\r\n"),
    ])
}

fn metadata(request: &[u8]) -> bool {
    let (mut guest, node) = tokio::io::duplex(1 << 20);
    let mut response = Vec::new();
    let exchange = async {
        // The service may close the connection at any time.
        let _closed = guest.write_all(request).await;
        // It abandons a request whose sender has shut down, so it gets its turns first.
        for _ in 0..4 {
            tokio::task::yield_now().await;
        }
        let _closed = guest.shutdown().await;
        let _closed = guest.read_to_end(&mut response).await;
    };
    RUNTIME.block_on(async { tokio::join!(SERVICES.metadata(node), exchange) });
    let response = String::from_utf8(response).expect("all documents are text");
    assert!(response.is_empty() || response.starts_with("HTTP/1."), "{response}");
    assert!(!response.contains(OTHER_METADATA) && !response.contains(" 500 "), "{response}");
    // No agent is there to store a password.
    matches!(response.get(9..12), Some("200" | "503"))
}
