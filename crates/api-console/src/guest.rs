//! A server's console: a page and a connection behind one address, which carries a ticket that is good once.
//!
//! `GET /console?token=…` is a page with the guest's screen (noVNC) or a terminal on its serial port (xterm.js). The same address as a
//! WebSocket leads to the guest: by way of a coordinator, since processes of the API may not call nodes. The ticket is used up by that.
//! Other programs, such as dashboards, use the WebSocket alone. The compute API says who gets a ticket.

use std::sync::Arc;

use axum::extract::ws::WebSocketUpgrade;
use axum::extract::{FromRequestParts, Query, Request, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde::Deserialize;
use servers::Seat;

use crate::visitor::Visitor;
use crate::{Console, assets, relay};

/// The only one of the protocols that dashboards ask for.
const PROTOCOL: &str = "binary";

const PAGE: &str = include_str!("../web/guest/page.html");

/// What the page may do: load what is here, and connect to here. Dashboards show it within their own.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; connect-src 'self'; \
                      img-src data: blob:; base-uri 'none'; form-action 'none'";

#[derive(Deserialize)]
pub(crate) struct Asked {
    #[serde(default)]
    token: String,
    /// Set by our own pages: the connection ends with their login.
    within: Option<String>,
}

/// `GET /console`
pub(crate) async fn open(
    State(console): State<Arc<Console>>,
    Query(asked): Query<Asked>,
    request: Request,
) -> Response {
    let (mut parts, _) = request.into_parts();
    let Ok(socket) = WebSocketUpgrade::from_request_parts(&mut parts, &()).await else {
        return match console.servers.console_seat(&asked.token, console.world.wall()).await {
            Ok(Some(Seat::Screen)) => assets::document(POLICY, PAGE.replace("SEAT", "screen")),
            Ok(Some(Seat::Serial)) => assets::document(POLICY, PAGE.replace("SEAT", "serial")),
            Ok(None) => used_up(),
            Err(error) => unavailable(&error),
        };
    };
    let visitor = match asked.within {
        Some(_) => Visitor::of_socket(&console, &parts).await.map(Some),
        None => Ok(None),
    };
    let visitor = match visitor {
        Ok(visitor) => visitor,
        Err(refusal) => return refusal.into_response(),
    };
    match console.servers.use_console_ticket(&asked.token, console.world.wall()).await {
        Ok(Some(ticket)) => {
            let socket = socket.protocols([PROTOCOL]);
            socket.on_upgrade(move |socket| async move { relay::relay(&console, ticket, visitor, socket).await })
        }
        Ok(None) => used_up(),
        Err(error) => unavailable(&error),
    }
}

fn used_up() -> Response {
    let text = "This address was used already, or is too old. Ask for a new one: openstack console url show SERVER\n";
    (StatusCode::FORBIDDEN, text).into_response()
}

fn unavailable(error: &servers::AcceptError) -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")).into_response()
}
