//! A server's console: a page and a WebSocket at one URL, which carries a single-use ticket.
//!
//! `GET /console?token=…` is a page with the guest's screen (noVNC) or a terminal on its serial port (xterm.js). A
//! WebSocket to the same URL connects to the guest through a coordinator, since API processes may not call nodes, and
//! consumes the ticket. Other clients, such as dashboards, use only the WebSocket. The compute API issues tickets, and
//! [`rights`] ties each to its user.

mod rights;

use std::pin::pin;
use std::sync::Arc;

use auth::AuthError;
use axum::extract::ws::WebSocketUpgrade;
use axum::extract::{FromRequestParts, Query, Request, State};
use axum::response::{IntoResponse, Response};
use futures_util::future::select;
use http::{StatusCode, header};
use serde::Deserialize;
use servers::ConsoleType;

use crate::visitor::Visitor;
use crate::{Console, assets, relay};

/// The only supported WebSocket subprotocol of those that dashboards request.
const PROTOCOL: &str = "binary";

const PAGE: &str = include_str!("../web/guest/page.html");

/// The CSP: the page may load from and connect to this origin only. Dashboards may frame it.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; connect-src 'self'; \
                      img-src data: blob:; base-uri 'none'; form-action 'none'";

#[derive(Deserialize)]
pub(crate) struct ConsoleQuery {
    #[serde(default)]
    token: String,
    /// Set by the console's own pages: the connection ends with their login.
    within: Option<String>,
}

/// `GET /console`
pub(crate) async fn open(
    State(console): State<Arc<Console>>,
    Query(query): Query<ConsoleQuery>,
    request: Request,
) -> Response {
    let (mut parts, _) = request.into_parts();
    let Ok(socket) = WebSocketUpgrade::from_request_parts(&mut parts, &()).await else {
        return match console.servers.ticket_console_type(&query.token, console.world.time().latest()).await {
            Ok(Some(ConsoleType::Screen)) => assets::document(POLICY, PAGE.replace("CONSOLE_TYPE", "screen")),
            Ok(Some(ConsoleType::Serial)) => assets::document(POLICY, PAGE.replace("CONSOLE_TYPE", "serial")),
            Ok(None) => used_up(),
            Err(error) => unavailable(&error),
        };
    };
    let visitor = match query.within {
        Some(_) => Visitor::of_socket(&console, &parts).await.map(Some),
        None => Ok(None),
    };
    let visitor = match visitor {
        Ok(visitor) => visitor,
        Err(refusal) => return refusal.into_response(),
    };
    let ticket = match console.servers.use_console_ticket(&query.token, console.world.time().latest()).await {
        Ok(Some(ticket)) => ticket,
        // Some WebSocket clients read the body of a failed handshake as frames, and wait for the connection to end.
        Ok(None) => return (StatusCode::FORBIDDEN, [(header::CONNECTION, "close")]).into_response(),
        Err(error) => return unavailable(&error),
    };
    let requester = rights::requester(&console, &ticket).await;
    crate::audit::guest_session(&ticket, requester.as_ref().ok().and_then(Option::as_deref));
    match requester {
        Ok(_) => {}
        Err(AuthError::Invalid(_)) => return revoked(),
        Err(error @ AuthError::Unavailable(_)) => return unavailable(&error),
    }
    socket.protocols([PROTOCOL]).on_upgrade(move |socket| async move {
        let (lost, relay) = (rights::lost(&console, &ticket), relay::relay(&console, ticket.clone(), visitor, socket));
        let (lost, relay) = (pin!(lost), pin!(relay));
        let _each_ends_both = select(lost, relay).await;
    })
}

fn revoked() -> Response {
    let text =
        "The user that requested this URL has lost access to the server, or has logged out. Request a new URL.\n";
    (StatusCode::FORBIDDEN, text).into_response()
}

fn used_up() -> Response {
    let text = "This URL was used already, or has expired. Request a new one: openstack console url show SERVER\n";
    (StatusCode::FORBIDDEN, text).into_response()
}

fn unavailable(error: &impl std::fmt::Display) -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")).into_response()
}
