//! The web console: pages for tenants and operators, and the screens and serial ports of their servers.
//!
//! The pages are an ordinary API client. They call the OpenStack APIs through `gate`, which adds the token from a
//! cookie (`session`, `visitor`). They fetch cell-internal information from a coordinator, as the operator CLI does
//! (`cell`). One stream (`live`) reports changes (`notification`), and a page then refetches the affected data. `guest`
//! and `relay` connect to server consoles. `elevation` gives operators their rights in the APIs, and `gateway` serves
//! their commands from other machines.
//!
//! The static files are in `assets`, built by `npm run build` in `web`. Nothing is loaded from other origins.
//!
//! Deliberately absent: authorization of resources, which their APIs do, and any state that other processes would need.

mod account;
mod admission;
mod assets;
mod audience;
mod audit;
mod cell;
mod cli_login;
mod elevation;
mod error;
mod gate;
mod gateway;
mod guest;
mod live;
mod load;
mod manual;
mod notification;
mod relay;
mod server_document;
mod server_facts;
mod session;
mod sso;
mod streams;
mod visitor;

use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::routing::{any, get};
use identity::Identity;
use names::Directory;
use rpc::{Peers, Target};
use servers::Servers;
use telemetry::Ring;
use tokio::sync::watch;
use world::World;

pub use api::PublicUrl;
pub use cell::bundle::{BundleCollector, BundleDownload, BundleError, BundleOptions, BundleResult};
pub use gateway::OperatorPeers;
pub use visitor::session_cookie;

/// The maximum size of a body that the console itself reads, rather than an API.
const BODY_BYTES_MAX: usize = 16 << 10;

/// The console's dependencies.
pub struct Console {
    /// The OpenStack APIs. They also serve all requests that are not for the console.
    pub site: Router,
    /// The admission control that the APIs use.
    pub admission: api_admission::Admission,
    /// The cell's name.
    pub cell: String,
    /// Where clients reach the APIs.
    pub public_url: PublicUrl,
    /// The file with the CA certificates that clients of the APIs must trust. Its content can change.
    pub authority: std::path::PathBuf,
    /// Verifies tokens and identifies operators.
    pub identity: Arc<Identity>,
    /// Sets up identity providers and directories.
    pub setup: identity_backends::setup::Setup,
    /// Resolves console tickets of servers.
    pub servers: Servers,
    /// How coordinators are reached.
    pub peers: Arc<dyn Peers>,
    /// How the gateway reaches the cell's processes.
    pub operator_peers: OperatorPeers,
    /// The available coordinators.
    pub coordinator: Target,
    /// The liveness directory.
    pub directory: Arc<Directory>,
    /// Collects support bundles.
    pub bundles: BundleCollector,
    /// Changes when this process stops. Streams then end, and reconnect to another process.
    pub stopping: watch::Receiver<()>,
    /// The buffer for trace spans.
    pub ring: Arc<Ring>,
    /// Records logins, sessions and refusals.
    pub audit: audit_log::AuditLog,
    /// The clock.
    pub world: World,
}

/// The console's router, in front of the APIs.
pub fn router(console: Console) -> Router {
    let (site, console) = (console.site.clone(), Arc::new(console));
    let pages = assets::page_routes().fold(Router::new(), |pages, path| pages.route(&path, any(assets::page)));
    pages
        .route("/console", get(guest::open))
        .route("/console/{asset}", get(assets::asset))
        .route("/console/authority.crt", get(assets::authority))
        .route("/console/manual/{*path}", get(manual::serve))
        .route("/console/session", get(session::show).post(session::begin).delete(session::end))
        .route("/console/sso", get(sso::list_providers))
        .route("/console/api/{*path}", any(gate::proxy))
        .nest("/console/cell", cell::routes())
        .merge(account::routes())
        .merge(live::routes(&console))
        .merge(load::routes())
        .merge(cli_login::routes())
        .merge(gateway::routes())
        .route_layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .route_layer(axum::middleware::from_fn_with_state(Arc::clone(&console), audit::layer))
        .route_layer(axum::middleware::from_fn_with_state(Arc::clone(&console), admission::layer))
        .with_state(console)
        .fallback_service(site)
}

/// The URL at which an operator logs in with `ticket`. Browsers never send the fragment to a server.
pub fn login_address(public_url: &str, ticket: &str) -> String {
    format!("{public_url}/#ticket={ticket}")
}
