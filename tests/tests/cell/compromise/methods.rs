//! Calls every RPC method that the protocols declare.
//!
//! The message cannot be decoded. So a call that passes the guard fails in its service, and changes nothing.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use pki::Role;
use proto::release::Format;
use rpc::{Channel, Target};
use tonic::codegen::http::Request;
use tonic::{Code, Status};
use world::World;

use super::keys::{StolenKeys, channel};

/// The roles whose keys reach each method, by service and method.
pub(super) type Callers = BTreeMap<String, BTreeMap<String, Vec<Role>>>;

/// One gRPC frame, whose only byte is no protobuf tag.
const UNDECODABLE: &str = "\0\0\0\0\x01\x07";
/// Hosts join and rejoin at endpoints that grant no role, and policy programs are outside the cell.
const UNREACHABLE: [&str; 3] = ["JoinService", "RejoinService", "PolicyService"];

/// Calls each method on all `servers` with the keys of each thief.
pub(super) async fn try_all(world: &World, thieves: &[StolenKeys], servers: &[Target]) -> Callers {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto");
    let descriptors = protox::compile(protocols(&root), [&root]).expect("the protocols compile");
    let channels = |thief: &StolenKeys| -> (Role, Vec<Channel>) {
        let clients = thief.clients(world);
        let all = clients.iter().flat_map(|client| servers.iter().map(|server| channel(world, client, server)));
        (thief.role, all.collect())
    };
    let thieves: Vec<_> = thieves.iter().map(channels).collect();
    let mut callers = Callers::new();
    for (file, service) in descriptors.file.iter().flat_map(|file| file.service.iter().map(move |it| (file, it))) {
        for method in &service.method {
            let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
            let mut roles = Vec::new();
            for (role, channels) in &thieves {
                for channel in channels {
                    if reaches(channel, &path).await {
                        roles.push(*role);
                        break;
                    }
                }
            }
            callers.entry(service.name().to_owned()).or_default().insert(method.name().to_owned(), roles);
        }
    }
    callers
}

/// The callers in either of two cells, without the services that must have none. Every other method must have one.
pub(super) fn merge(mut callers: Callers, other: &Callers) -> Callers {
    for (service, methods) in &mut callers {
        for (method, roles) in methods {
            let further = other[service][method].iter().filter(|role| !roles.contains(role));
            roles.extend(further.copied().collect::<Vec<_>>());
            let is_unreachable = UNREACHABLE.contains(&service.as_str());
            assert_eq!(roles.is_empty(), is_unreachable, "{service}/{method} is reached by {roles:?}");
        }
    }
    callers.retain(|service, _| !UNREACHABLE.contains(&service.as_str()));
    callers
}

fn protocols(dir: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("a file").path());
    let all = paths.flat_map(|path| if path.is_dir() { protocols(&path) } else { vec![path] });
    all.filter(|path| path.extension().is_some_and(|extension| extension == "proto")).collect()
}

/// Whether the call gets to the method.
async fn reaches(channel: &Channel, path: &str) -> bool {
    let request = Request::post(path).header("content-type", "application/grpc");
    let request = request.header("mainstay-format", Format::CURRENT.number());
    let request = request.body(tonic::body::Body::new(UNDECODABLE.to_owned())).expect("a request");
    let response = channel.wire().send(request).await.unwrap_or_else(|status| panic!("{path}: {status}"));
    assert!(!rpc::may_fail_over(response.headers()), "{path}: {:?}", response.headers());
    let refusals = [Code::PermissionDenied, Code::Unauthenticated, Code::Unimplemented];
    Status::from_header_map(response.headers()).is_none_or(|status| !refusals.contains(&status.code()))
}
