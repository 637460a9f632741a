//! Authentication of console requests: a same-origin page, with a token in a cookie that scripts cannot read.

use std::sync::Arc;
use std::time::Duration;

use auth::{AuthError, Caller};
use axum::extract::FromRequestParts;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, header};

use crate::Console;
use crate::error::ConsoleError;

/// The CSRF header: other sites' forms and links cannot send it, and their scripts are never allowed to.
const CSRF_HEADER: &str = "x-mainstay-console";
/// The minimum interval between revalidations of a login while the store changes.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

impl Console {
    /// Cookies belong to a host regardless of port, and a host may have several cells.
    fn cookie_name(&self) -> String {
        format!("__Host-mainstay-{}", self.cell.replace(|it: char| !it.is_ascii_alphanumeric(), "-"))
    }

    /// The `Set-Cookie` value that stores `token`, or clears the cookie.
    pub(crate) fn cookie(&self, token: Option<&str>) -> String {
        let (value, end) = token.map_or(("", "; Max-Age=0"), |token| (token, ""));
        format!("{}={value}; Path=/; Secure; HttpOnly; SameSite=Strict{end}", self.cookie_name())
    }

    pub(crate) fn token_in(&self, headers: &HeaderMap) -> Option<String> {
        let name = self.cookie_name();
        let lines = headers.get_all(header::COOKIE).into_iter().filter_map(|line| line.to_str().ok());
        let mut pairs = lines.flat_map(|line| line.split(';')).filter_map(|pair| pair.trim().split_once('='));
        pairs.find(|(found, _)| *found == name).map(|(_, token)| token.to_owned())
    }

    /// Rejects cross-origin requests. Browsers also send the cookie for other ports and subdomains.
    fn check_origin(&self, parts: &Parts) -> Result<(), ConsoleError> {
        let text = |name| parts.headers.get(name).map(HeaderValue::as_bytes);
        let host = parts.uri.authority().map(|it| it.as_str().as_bytes()).or_else(|| text("host"));
        let is_own = |origin: &[u8]| {
            origin == self.public_url.as_bytes()
                || host.is_some_and(|host| origin.strip_prefix(b"https://") == Some(host))
        };
        if text("origin").is_none_or(is_own) && text("sec-fetch-site").is_none_or(|site| site == b"same-origin") {
            return Ok(());
        }
        Err(ConsoleError::forbidden("This comes from a page of another origin. Behind a proxy, set --public-url."))
    }
}

/// A request from a console page, with the still unverified token from its cookie.
pub(crate) struct FromPage(pub(crate) Option<String>);

impl FromRequestParts<Arc<Console>> for FromPage {
    type Rejection = ConsoleError;

    async fn from_request_parts(parts: &mut Parts, console: &Arc<Console>) -> Result<FromPage, ConsoleError> {
        if !parts.headers.contains_key(CSRF_HEADER) {
            return Err(ConsoleError::forbidden(
                "Only the console's pages may use this path. Other clients use the APIs, with a token.",
            ));
        }
        console.check_origin(parts)?;
        Ok(FromPage(console.token_in(&parts.headers)))
    }
}

/// A logged-in user.
#[derive(Clone)]
pub(crate) struct Visitor {
    pub(crate) token: String,
    pub(crate) caller: Arc<Caller>,
    /// The name in the certificate, for a login by `mainstay console login`.
    pub(crate) operator: Option<String>,
}

impl Visitor {
    pub(crate) async fn with(console: &Console, token: Option<String>) -> Result<Visitor, ConsoleError> {
        let token = token.ok_or_else(ConsoleError::logged_out)?;
        let caller = console.identity.authenticate(&token).await?;
        api::serve::identify(&caller);
        let operator = console.identity.operator_of(&caller).await.map_err(ConsoleError::unavailable)?;
        if let Some(origin) = world::origin::current() {
            origin.actor.get_or_init(|| crate::audit::actor_of(&caller, operator.as_deref()));
        }
        Ok(Visitor { token, caller, operator })
    }

    /// Authenticates a WebSocket request, to which pages cannot add headers.
    pub(crate) async fn of_socket(console: &Console, parts: &Parts) -> Result<Visitor, ConsoleError> {
        console.check_origin(parts)?;
        Visitor::with(console, console.token_in(&parts.headers)).await
    }

    /// Completes when the login has ended, or its roles have changed.
    pub(crate) async fn session_ended(&self, console: &Console) {
        let (world, view) = (&console.world, console.servers.view());
        loop {
            let seen = view.revision();
            let is_verified = match console.identity.authenticate(&self.token).await {
                Ok(caller) if caller.roles == self.caller.roles => true,
                Err(AuthError::Unavailable(_)) => false,
                Ok(_) | Err(AuthError::Invalid(_)) => return,
            };
            let changed = async {
                match is_verified {
                    true => console.identity.rights_changed(seen).await,
                    false => drop(view.advanced(seen).await),
                }
            };
            // The clock may jump meanwhile.
            let left = self.caller.expires.apparent_since(world.time().latest()).min(world::CLOCK_CHECK_INTERVAL);
            let _either_is_a_reason_to_look = world.timeout(left, changed).await;
            world.sleep(RECHECK_INTERVAL).await;
        }
    }
}

impl FromRequestParts<Arc<Console>> for Visitor {
    type Rejection = ConsoleError;

    async fn from_request_parts(parts: &mut Parts, console: &Arc<Console>) -> Result<Visitor, ConsoleError> {
        let FromPage(token) = FromPage::from_request_parts(parts, console).await?;
        Visitor::with(console, token).await
    }
}

/// An operator. The role `admin` is not sufficient.
pub(crate) struct Operator(pub(crate) String);

impl FromRequestParts<Arc<Console>> for Operator {
    type Rejection = ConsoleError;

    async fn from_request_parts(parts: &mut Parts, console: &Arc<Console>) -> Result<Operator, ConsoleError> {
        let operator = Visitor::from_request_parts(parts, console).await?.operator.map(Operator);
        operator
            .ok_or_else(|| ConsoleError::forbidden("This is for operators. They log in with `mainstay console login`."))
    }
}
