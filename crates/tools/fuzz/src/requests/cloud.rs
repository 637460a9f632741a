//! All APIs over an in-memory store with one resource of each main type.
//!
//! Once these exist the store refuses every commit. So each request meets the same state, and a crash depends on one input.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use api::describe::DescribedRoute;
use api::{Authenticator, Platform, Site};
use async_trait::async_trait;
use auth::{AuthError, Caller};
use axum::Router;
use axum::body::{Body, Bytes};
use http::{HeaderValue, Request, Response};
use http_body_util::BodyExt;
use identity::{BootstrapParams, Identity, Passwords, REGION};
use images::Images;
use names::Directory;
use networks::Networks;
use pki::Role;
use rpc::{Channel, Peers, Wire};
use serde_json::Value;
use servers::Servers;
use store::port::Snapshot;
use store::{
    CommitError, Entry, Key, KeyRange, Page, ReadError, Record, Revision, Store, Txn, TxnError, View, Watch, WatchError,
};
use store_format::mark::Mark;
use telemetry::{Cx, Ring};
use tempfile::TempDir;
use tonic::Status;
use tower::ServiceExt;
use world::BoxFuture;

use super::seeds::{LOGIN, PASSWORD, RESOURCES};

/// The headers of a request that does not set them itself.
const DEFAULT_HEADERS: &str = "x-auth-token: administrator\ncontent-type: application/json\n\
                               openstack-api-version: compute latest, placement latest, volume latest";

/// The routes of all APIs, with their full paths.
pub(super) fn routes() -> Vec<DescribedRoute> {
    let families = [
        ("/identity/v3", api_identity::routes().described()),
        ("/compute/v2.1", api_compute::routes().described()),
        ("/image", api_image::routes().described()),
        ("/network", api_network::routes().described()),
        ("/load-balancer/v2", api_balancer::routes().described()),
        ("/key-manager", api_key_manager::routes().described()),
        ("/volume/v3", api_volume::routes().described()),
        ("/placement", api_placement::routes().described()),
        (api_recycle_bin::ROOT, api_recycle_bin::routes().described()),
    ];
    let under = |(prefix, routes): (&'static str, Vec<DescribedRoute>)| {
        routes.into_iter().map(move |route| DescribedRoute { path: format!("{prefix}{}", route.path), ..route })
    };
    families.into_iter().flat_map(under).collect()
}

/// The APIs and their resources.
pub(super) struct Cloud {
    router: Router,
    store: Arc<FreezableStore>,
    /// The id of one resource of each collection.
    ids: BTreeMap<&'static str, String>,
    _images: TempDir,
}

/// The result of a request.
pub(super) struct Exchange {
    pub(super) response: Response<Bytes>,
    /// Whether the handler sent a valid transaction to the store.
    pub(super) has_committed: bool,
}

impl Cloud {
    pub(super) async fn new() -> Cloud {
        let (world, dir) = (crate::world(), tempfile::tempdir().expect("a temporary directory"));
        let inner = Box::new(store::memory::open(&world));
        let store = Arc::new(FreezableStore { inner, is_frozen: false.into(), has_refused: false.into() });
        let view = View::open(&world, Arc::clone(&store) as Arc<dyn Store>, records::indexes()).await.expect("a view");
        let mut marked = Txn::new();
        marked.create(Mark::KEY, Mark::of_new_cell(view.revision().generation(), world.wall()).encode());
        store.commit(marked).await.expect("the store is empty");
        let identity = Identity::new(&world, Arc::clone(&view), Passwords::start(1).expect("a thread"));
        let identity = identity.with_ledgers(&[&servers::ComputeQuotas, &networks::NetworkQuotas]);
        let params = BootstrapParams { admin_password: PASSWORD.into(), region: REGION.into() };
        identity.bootstrap(&params).await.expect("the first user");
        servers::bootstrap(&view).await.expect("the first flavors");
        let images = Images::open(&world, Arc::clone(&view), dir.path(), images::Limits::default()).await;
        let images = images.expect("the image service");
        let (networks, ring) = (Networks::new(&world, Arc::clone(&view)), Ring::new(&world, "fuzz"));
        let owners = dispatch::Owners::new(|| vec!["main".to_owned()]);
        let volumes = volumes::Volumes::new(&world, &view, &owners, Arc::new(servers::ServerRecords));
        let compute = api_compute::Compute {
            undos: None,
            servers: Servers::new(&view, &owners),
            hosts: nodes::Hosts::new(&view, servers::location::has_servers),
            images: Arc::clone(&images),
            networks: networks.clone(),
            volumes: volumes.clone(),
            migrations: migration::Migrations::new(&view, &owners),
            key_pairs: keypairs::KeyPairs::new(&view),
            identity: Arc::clone(&identity),
            view: Arc::clone(&view),
            world: world.clone(),
            ring: Arc::clone(&ring),
            peers: Arc::new(NoPeers),
            coordinator: rpc::Target::any(Role::Coordinator),
            directory: Directory::new(),
        };
        let vault = secrets::Vault::in_memory(&world);
        let keys = key_manager::KeyManager::new(&world, &view, vault.clone());
        let balancing = api_balancer::LoadBalancing {
            balancers: balancer_workflows::Balancers::new(&view, networks.picks(), &owners, vault),
            certificates: api_balancer::CertificateSource::new(&world, keys.clone()),
            ring: Arc::clone(&ring),
        };
        let storage = api_volume::BlockStorage {
            volumes,
            servers: Servers::new(&view, &owners),
            images: Arc::clone(&images),
            directory: Directory::new(),
            ring,
        };
        let networking = api_network::Networking {
            networks,
            directory: Directory::new(),
            statuses: <_>::default(),
            servers: compute.servers.clone(),
            ring: Arc::clone(&compute.ring),
        };
        let services = importer::Services {
            world: world.clone(),
            view: store::Writer::new(&view),
            settings: config::Settings::defaults(),
            identity: Arc::clone(&identity),
            images: Arc::clone(&images),
            networks: compute.networks.clone(),
            statuses: <_>::default(),
            volumes: compute.volumes.clone(),
            servers: compute.servers.clone(),
            migrations: compute.migrations.clone(),
            balancers: balancing.balancers.clone(),
            key_pairs: compute.key_pairs.clone(),
            is_rehearsal: false,
        };
        let undos = undo::Undos::new(services, &compute.ring, "main", &compute.directory);
        let auth = Arc::new(Administrator { identity: Arc::clone(&identity), caller: Default::default() });
        let platform = Platform {
            public_url: "https://cloud.example".into(),
            ..api::fixture::platform(&world, &view, Arc::clone(&auth) as Arc<dyn Authenticator>)
        };
        let (router, _) = Site::new(&platform)
            .nest("/identity/v3", api_identity::routes(), Arc::clone(&identity))
            .nest("/compute/v2.1", api_compute::routes(), Arc::new(compute))
            .nest("/image", api_image::routes(), images)
            .nest("/network", api_network::routes(), networking)
            .nest("/load-balancer/v2", api_balancer::routes(), balancing)
            .nest("/key-manager", api_key_manager::routes(), keys)
            .nest("/volume/v3", api_volume::routes(), Arc::new(storage))
            .nest("/placement", api_placement::routes(), placement::Placement::new(&view, &[]))
            .nest(api_recycle_bin::ROOT, api_recycle_bin::routes(), undos)
            .build();
        let mut cloud = Cloud { router, store, ids: BTreeMap::new(), _images: dir };

        let login = cloud.send(LOGIN.as_bytes()).await.expect("a request").response;
        let token = login.headers().get("x-subject-token").and_then(|token| token.to_str().ok()).expect("a token");
        let caller = identity.authenticate(token).await.expect("the token is valid");
        cloud.ids.insert("tokens", token.to_owned());
        cloud.ids.insert("projects", caller.project.as_ref().expect("a project").id.to_string());
        auth.caller.get_or_init(|| caller);
        for (collection, request) in RESOURCES {
            let response = cloud.send(request.as_bytes()).await.expect("a request").response;
            assert!(response.status().is_success(), "{request}: {response:?}");
            let document = serde_json::from_slice(response.body()).unwrap_or_default();
            cloud.ids.extend(id_in(&document).map(|id| (*collection, id)));
        }
        cloud.store.is_frozen.store(true, Ordering::Relaxed);
        cloud
    }

    /// The collections that have a resource.
    pub(super) fn collections(&self) -> Vec<&'static str> {
        self.ids.keys().copied().collect()
    }

    /// Sends the request in `input`; `None` if HTTP cannot express it.
    pub(super) async fn send(&self, input: &[u8]) -> Option<Exchange> {
        let input = self.with_ids(input);
        let (head, body) = super::split(&input);
        let (line, headers) = head.split_at(head.iter().position(|byte| *byte == b'\n').unwrap_or(head.len()));
        let (method, uri) = line.split_at(line.iter().position(|byte| *byte == b' ')?);
        let mut request = Request::builder().method(method).uri(&uri[1..]).body(Body::from(body.to_vec())).ok()?;
        *request.headers_mut() = crate::headers::parse(DEFAULT_HEADERS.as_bytes());
        request.headers_mut().extend(crate::headers::parse(headers));
        request.headers_mut().insert(http::header::CONTENT_LENGTH, HeaderValue::from(body.len()));
        self.store.has_refused.store(false, Ordering::Relaxed);
        let Ok(response) = self.router.clone().oneshot(request).await;
        let (head, body) = response.into_parts();
        let response = Response::from_parts(head, body.collect().await.expect("the body is complete").to_bytes());
        Some(Exchange { response, has_committed: self.store.has_refused.load(Ordering::Relaxed) })
    }

    /// Replaces each `@collection@`.
    fn with_ids(&self, input: &[u8]) -> Vec<u8> {
        let (mut output, mut follows_id) = (Vec::new(), false);
        for (number, part) in input.split(|byte| *byte == b'@').enumerate() {
            let id =
                str::from_utf8(part).ok().and_then(|name| self.ids.get(name)).filter(|_| number > 0 && !follows_id);
            if id.is_none() && number > 0 && !follows_id {
                output.push(b'@');
            }
            output.extend_from_slice(id.map_or(part, |id| id.as_bytes()));
            follows_id = id.is_some();
        }
        output
    }
}

/// The id of the resource that a response shows, with or without a wrapper.
fn id_in(document: &Value) -> Option<String> {
    if let Some(url) = document.get("secret_ref").or(document.get("container_ref")) {
        return url.as_str()?.rsplit('/').next().map(str::to_owned);
    }
    match document.get("id").or(document.get("uuid")) {
        Some(id) => Some(id.as_str().map_or_else(|| id.to_string(), str::to_owned)),
        None => document.as_object()?.values().find_map(id_in),
    }
}

/// Accepts real tokens, and one that outlasts any run.
struct Administrator {
    identity: Arc<Identity>,
    caller: std::sync::OnceLock<Arc<Caller>>,
}

#[async_trait]
impl Authenticator for Administrator {
    async fn authenticate(&self, token: &str) -> Result<Arc<Caller>, AuthError> {
        match self.caller.get().filter(|_| token == "administrator") {
            Some(caller) => Ok(Arc::clone(caller)),
            None => self.identity.authenticate(token).await,
        }
    }
}

/// A store that can be made to refuse all commits.
struct FreezableStore {
    inner: Box<dyn Store>,
    is_frozen: AtomicBool,
    has_refused: AtomicBool,
}

#[async_trait]
impl Store for FreezableStore {
    async fn get(&self, key: &Key) -> Result<Option<Entry>, ReadError> {
        self.inner.get(key).await
    }

    async fn range(&self, range: &KeyRange, limit: usize) -> Result<Page, ReadError> {
        self.inner.range(range, limit).await
    }

    async fn watch(&self, range: &KeyRange, after: Revision) -> Result<Box<dyn Watch>, WatchError> {
        self.inner.watch(range, after).await
    }

    async fn snapshot(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        self.inner.snapshot().await
    }

    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        if !self.is_frozen.load(Ordering::Relaxed) {
            return self.inner.commit(txn).await;
        }
        txn.check().map_err(CommitError::Invalid)?;
        self.has_refused.store(true, Ordering::Relaxed);
        // A refusal that is not retried.
        Err(CommitError::Invalid(TxnError::TooLarge { bytes: 0 }))
    }
}

/// A cell without other processes.
struct NoPeers;

impl Peers for NoPeers {
    fn channel(&self, _: &rpc::Target, cx: &Cx) -> Channel {
        Channel::new(Arc::new(NoPeers), cx)
    }
}

impl Wire for NoPeers {
    fn send(&self, _: Request<tonic::body::Body>) -> BoxFuture<'static, Result<Response<tonic::body::Body>, Status>> {
        Box::pin(std::future::ready(Err(rpc::Error::not_now("there is no other process").into())))
    }
}
