//! HTTP headers: the client addresses that proxies forward, the context of an RPC, and calls to the gateway.

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use api::serve::ProxyHeader;
use http::{HeaderMap, HeaderName, HeaderValue, Request};
use pki::{Identity, Role};
use rpc::gateway::{Call, PREFIX};
use rpc::{Server, Wire};
use telemetry::Ring;
use telemetry::metrics::Metrics;
use tonic::service::Routes;
use tonic::{Code, Status};

use crate::{RUNTIME, Target, texts, world};

pub(crate) const FORWARDED: Target = Target::new("forwarded", 1024, forwarded_seeds, forwarded);
pub(crate) const RPC: Target = Target::new("rpc-headers", 1024, rpc_seeds, rpc);
pub(crate) const GATEWAY: Target = Target::new("gateway-call", 1024, gateway_seeds, gateway);

const PROXY: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(203, 0, 113, 7));

/// The lines of `input` that are headers: `name: value`.
pub(crate) fn parse(input: &[u8]) -> HeaderMap {
    let header = |line: &[u8]| {
        let (name, value) = line.split_at(line.iter().position(|byte| *byte == b':')?);
        Some((HeaderName::from_bytes(name).ok()?, HeaderValue::from_bytes(value[1..].trim_ascii()).ok()?))
    };
    input.split(|byte| *byte == b'\n').filter_map(header).collect()
}

/// The path, then the headers.
fn parse_request(input: &[u8]) -> Option<Request<tonic::body::Body>> {
    let (uri, headers) = input.split_at(input.iter().position(|byte| *byte == b'\n').unwrap_or(input.len()));
    let mut request = Request::post(uri).body(tonic::body::Body::empty()).ok()?;
    *request.headers_mut() = parse(headers);
    Some(request)
}

fn forwarded_seeds() -> Vec<Vec<u8>> {
    texts(["203.0.113.7, [2001:db8::1]:443, 10.0.0.1", "for=\"[2001:db8::1]:443\";proto=https, For=10.0.0.1"])
}

/// The input is the header's value.
fn forwarded(input: &[u8]) -> bool {
    let kinds = [(ProxyHeader::XForwardedFor, "x-forwarded-for", ""), (ProxyHeader::Forwarded, "forwarded", "for=")];
    let names_client = kinds.map(|(kind, name, parameter)| {
        let client = |peer, appended: &str| {
            let value = HeaderValue::from_bytes(&[input, appended.as_bytes()].concat()).ok()?;
            let headers = HeaderMap::from_iter([(HeaderName::from_static(name), value)]);
            Some(kind.client(peer, &headers, &|address| address == PROXY))
        };
        let Some(direct) = client(CLIENT, "") else { return false };
        assert_eq!(direct, CLIENT, "a client chooses its address");
        let appended = client(PROXY, &format!(", {parameter}{CLIENT}"));
        assert_eq!(appended, Some(CLIENT), "a client hides the address that the proxy appends");
        client(PROXY, "") != Some(PROXY)
    });
    names_client.contains(&true)
}

/// The method, then the headers.
fn rpc_seeds() -> Vec<Vec<u8>> {
    let trace = "traceparent: 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let context = "x-openstack-request-id: req-1\nmainstay-subject: a\nmainstay-work: b\nmainstay-format: 3";
    texts([format!("/mainstay.coordinator.v1.NodesService/Report\ngrpc-timeout: 5000m\n{trace}\n{context}")])
}

/// Calls a guard as an agent. There are no services behind it, so a call that passes is unimplemented.
fn rpc(input: &[u8]) -> bool {
    static WIRE: LazyLock<Arc<dyn Wire>> = LazyLock::new(|| {
        let ring = Ring::new(&world(), "fuzz");
        let server = Server::new(&ring, &Metrics::default(), rpc::Limits::default(), Routes::default());
        server.local(Identity { cell: "cell.example".into(), role: Role::Agent, name: "one".into() })
    });
    let Some(request) = parse_request(input) else { return false };
    let is_allowed = rpc::authz::may(Role::Agent, request.uri().path());
    let response = RUNTIME.block_on(async { WIRE.send(request).await }).expect("a local call is answered");
    let code = Status::from_header_map(response.headers()).expect("a refusal has a status").code();
    assert_eq!(code != Code::PermissionDenied, is_allowed, "headers change the authorization: {code}");
    code == Code::Unimplemented
}

fn gateway_seeds() -> Vec<Vec<u8>> {
    let methods = ["mainstay.health.v1.HealthService/Check", "mainstay.coordinator.v1.NodesService/Report"];
    texts(methods.map(|method| format!("{PREFIX}/{method}\nmainstay-target: api/one\ngrpc-timeout: 99999999H")))
}

fn gateway(input: &[u8]) -> bool {
    let Some(request) = parse_request(input) else { return false };
    let (mut head, _) = request.into_parts();
    let Ok(call) = Call::parse(&head) else { return false };
    assert!(head.uri.path().ends_with(call.action()), "the audit log names another method");
    head.headers = parse(b"mainstay-target: api/");
    let plain = Call::parse(&head).expect("its method is known");
    assert_eq!(call.required_access(), plain.required_access(), "headers change the authorization");
    true
}
