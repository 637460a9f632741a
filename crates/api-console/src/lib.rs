//! The console in a browser: pages for tenants and operators, and the screens and serial ports of their servers.
//!
//! The pages are a client like any other. They call the OpenStack APIs through the `gate`, which adds the token that a cookie holds
//! (`session`, `visitor`). What only the cell knows they ask of a coordinator, as the operator's commands do (`cell`). One stream (`live`)
//! says what has changed (`news`), and a page then asks for that again. `guest` and `relay` lead to servers.
//!
//! What browsers load is in `assets`, which `npm run build` in `web` makes. Nothing comes from elsewhere.
//!
//! Deliberately absent: who may see or do what with a resource, which its API says; any state that another process would miss.

mod assets;
mod audience;
mod cell;
mod gate;
mod guest;
mod live;
mod news;
mod refusal;
mod relay;
mod session;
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

/// The most bytes of a body that is read here, and not by an API.
const BODY_BYTES_MAX: usize = 16 << 10;

/// What the console needs.
pub struct Console {
    /// The OpenStack APIs. They also answer whatever is not for the console.
    pub site: Router,
    /// The cell's name.
    pub cell: String,
    /// Where clients reach the APIs.
    pub public_url: String,
    /// The certificate of the cell's authority, for clients' configurations.
    pub authority: String,
    /// Knows tokens, and who is an operator.
    pub identity: Arc<Identity>,
    /// Knows tickets for servers.
    pub servers: Servers,
    /// How coordinators are reached.
    pub peers: Arc<dyn Peers>,
    /// Those that are there.
    pub coordinator: Target,
    /// Who is alive.
    pub directory: Arc<Directory>,
    /// Changes when this process stops: streams end then, and go on at another one.
    pub stopping: watch::Receiver<()>,
    /// Where spans go.
    pub ring: Arc<Ring>,
    /// Its time.
    pub world: World,
}

/// The console in front of its site.
pub fn router(console: Console) -> Router {
    let (site, console) = (console.site.clone(), Arc::new(console));
    let pages = assets::PAGES.iter().fold(Router::new(), |pages, path| pages.route(path, any(assets::page)));
    pages
        .route("/console", get(guest::open))
        .route("/console/{asset}", get(assets::asset))
        .route("/console/authority.crt", get(assets::authority))
        .route("/console/session", get(session::show).post(session::begin).delete(session::end))
        .route("/console/api/{*path}", any(gate::pass))
        .nest("/console/cell", cell::routes())
        .merge(live::routes(&console))
        .route_layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .with_state(console)
        .fallback_service(site)
}

/// The address at which an operator logs in with `ticket`. Browsers send nobody what stands behind `#`.
pub fn login_address(public_url: &str, ticket: &str) -> String {
    format!("{public_url}/#ticket={ticket}")
}
