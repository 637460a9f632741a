//! The whole API over an in-memory store, called without sockets.

use std::path::Path;
use std::sync::Arc;

use api::{Authenticator, Site};
use async_trait::async_trait;
use auth::{AuthError, Caller, ProjectScope};
use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use dispatch::Owners;
use http::{Request, StatusCode};
use http_body_util::BodyExt;
use identity::{BootstrapParams, Identity, Passwords};
use images::Images;
use networks::Networks;
use nodes::Hosts;
use pki::Role;
use placement::Placement;
use rpc::{Channel, Peers, Target};
use servers::{Server, Servers};
use store::port::LIMITS;
use store::{Index, Record, Store, Txn, View};
use telemetry::{Cx, Ring};
use tower::ServiceExt;
use volumes::Volumes;

use super::records;
use crate::serve;

/// The token of an administrator.
pub(super) const ADMINISTRATOR: &str = "administrator";
/// The token of a member of the project that owns every second record.
pub(super) const TENANT: &str = "tenant";

const REGION: &str = "RegionOne";
const VERSIONS: &str = "compute latest, placement latest";

/// A cloud with `size` records of each kind.
pub(super) struct Cloud {
    size: usize,
    router: Router,
}

impl Cloud {
    /// `dir` is for image content, of which there is none.
    pub(super) async fn new(size: usize, dir: &Path) -> anyhow::Result<Cloud> {
        let world = serve::world();
        let store = store::memory::open(&world);
        fill(&store, size).await?;
        let view = View::open(&world, Arc::new(store), indexes()).await?;
        let identity = Identity::new(&world, Arc::clone(&view), Passwords::start(1)?);
        let params = BootstrapParams { admin_password: "Secret-0".to_owned(), region: REGION.to_owned() };
        identity.bootstrap(&params).await?;
        let images = Images::open(&world, Arc::clone(&view), dir, images::Limits::default()).await?;
        let networks = Networks::new(&world, Arc::clone(&view));
        let owners = Owners::new(Vec::new);
        let compute = Arc::new(api_compute::Compute {
            undos: None,
            servers: Servers::new(&view, &owners),
            hosts: Hosts::new(&view, servers::location::has_servers),
            images: Arc::clone(&images),
            networks: networks.clone(),
            volumes: Volumes::new(&world, &view, &owners, Arc::new(servers::ServerRecords)),
            migrations: migration::Migrations::new(&view, &owners),
            key_pairs: keypairs::KeyPairs::new(&view),
            identity: Arc::clone(&identity),
            view: Arc::clone(&view),
            world: world.clone(),
            ring: Ring::new(&world, "bench"),
            peers: Arc::new(NoPeers),
            coordinator: Target::any(Role::Coordinator),
            directory: names::Directory::new(),
        });
        let networking = api_network::Networking {
            networks,
            directory: names::Directory::new(),
            statuses: <_>::default(),
            servers: compute.servers.clone(),
            ring: Arc::clone(&compute.ring),
        };
        let platform = api::fixture::platform(&world, &view, Arc::new(Callers::new()));
        let (router, _) = Site::new(&platform)
            .nest("/identity/v3", api_identity::routes(), identity)
            .nest("/compute/v2.1", api_compute::routes(), compute)
            .nest("/image", api_image::routes(), images)
            .nest("/network", api_network::routes(), networking)
            .nest("/placement", api_placement::routes(), Placement::new(&view, &[Server::TABLE]))
            .build();
        Ok(Cloud { size, router })
    }

    /// Fills in the placeholders of `path`: `{id}`, `{name}` and `{number}` of the record in the middle, which the
    /// tenant owns, and the `{offset}` of a page that is full in the tenant's list too.
    pub(super) fn path(&self, path: &str) -> String {
        let middle = self.size / 2;
        let known = [
            ("{id}", records::id(middle).to_string()),
            ("{name}", records::name(middle)),
            ("{number}", middle.to_string()),
            ("{offset}", (middle / 2).to_string()),
        ];
        known.iter().fold(path.to_owned(), |path, (open, value)| path.replace(open, value))
    }

    /// The response to `GET path`, which must have status 200.
    pub(super) async fn get(&self, token: &str, path: &str) -> anyhow::Result<Bytes> {
        let request = Request::get(path).header("x-auth-token", token).header("openstack-api-version", VERSIONS);
        let (head, body) = self.router.clone().oneshot(request.body(Body::empty())?).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        if head.status != StatusCode::OK {
            anyhow::bail!("GET {path} as {token}: {} {}", head.status, String::from_utf8_lossy(&body));
        }
        Ok(body)
    }
}

/// The indexes of a process that serves the API.
fn indexes() -> Vec<Index> {
    let all = [
        identity::indexes(),
        images::indexes(),
        networks::indexes(),
        placement::indexes(),
        candidates::indexes(),
        servers::indexes(),
        volumes::indexes(),
        idempotency::indexes(),
    ];
    all.into_iter().flatten().collect()
}

/// Writes `size` records of each kind into an empty store, in transactions of maximum size.
async fn fill(store: &impl Store, size: usize) -> anyhow::Result<()> {
    let mut txn = Txn::new();
    for (key, value) in (0..size).flat_map(records::with_number) {
        if txn.ops.is_empty() {
            // One precondition covers the whole transaction.
            txn.absent(key.clone());
        }
        txn.put(key, value);
        if txn.operations() == LIMITS.operations {
            store.commit(std::mem::take(&mut txn)).await?;
        }
    }
    if !txn.ops.is_empty() {
        store.commit(txn).await?;
    }
    Ok(())
}

/// An authenticator that accepts two fixed tokens.
struct Callers {
    administrator: Arc<Caller>,
    tenant: Arc<Caller>,
}

impl Callers {
    fn new() -> Callers {
        Callers { administrator: caller(&["admin", "member", "reader"]), tenant: caller(&["member", "reader"]) }
    }
}

#[async_trait]
impl Authenticator for Callers {
    async fn authenticate(&self, token: &str) -> Result<Arc<Caller>, AuthError> {
        match token {
            ADMINISTRATOR => Ok(Arc::clone(&self.administrator)),
            TENANT => Ok(Arc::clone(&self.tenant)),
            _ => Err(AuthError::Invalid("no such token")),
        }
    }
}

/// The owner of every second record, with these roles.
fn caller(roles: &[&str]) -> Arc<Caller> {
    let domain = (records::domain(), "Default".to_owned());
    Arc::new(Caller {
        user_id: records::user(0),
        user_name: records::name(0),
        user_domain: domain.clone(),
        project: Some(ProjectScope { id: records::project(0), name: records::name(0), domain }),
        ..Caller::for_test("owner", "owner", roles)
    })
}

/// Lists need no other process.
struct NoPeers;

impl Peers for NoPeers {
    fn channel(&self, target: &Target, _cx: &Cx) -> Channel {
        unreachable!("no list needs {target}")
    }
}
