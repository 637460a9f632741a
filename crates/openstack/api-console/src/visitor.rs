//! Authentication of console requests: a same-origin page, with a token in a cookie that scripts cannot read.

use std::sync::Arc;
use std::time::Duration;

use auth::{AuthError, Caller, OperatorAccess};
use axum::extract::FromRequestParts;
use http::request::Parts;
use http::{HeaderMap, HeaderValue};
use identity::record::OperatorPass;

use crate::Console;
use crate::error::ConsoleError;

/// The CSRF header: other sites' forms and links cannot send it, and their scripts are never allowed to.
const CSRF_HEADER: &str = "x-mainstay-console";
/// The minimum interval between revalidations of a login while the store changes.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Cookies belong to a host regardless of port, and a host may have several cells.
fn cookie_name(cell: &str) -> String {
    format!("__Host-mainstay-{}", cell.replace(|it: char| !it.is_ascii_alphanumeric(), "-"))
}

/// The `Set-Cookie` value that stores `token`, or clears the cookie.
pub fn session_cookie(cell: &str, token: Option<&str>) -> String {
    let end = if token.is_some() { "" } else { "; Max-Age=0" };
    format!("{}={}; Path=/; Secure; HttpOnly; SameSite=Strict{end}", cookie_name(cell), token.unwrap_or_default())
}

impl Console {
    pub(crate) fn cookie(&self, token: Option<&str>) -> String {
        session_cookie(&self.cell, token)
    }

    /// The token of a page is in the cookie, and that of a `mainstay` command in the usual header.
    pub(crate) fn token_in(&self, headers: &HeaderMap) -> Option<String> {
        let name = cookie_name(&self.cell);
        let mut pairs = api::browser::list_cookies(headers);
        let in_cookie = pairs.find(|(found, _)| *found == name).map(|(_, token)| token);
        in_cookie.or_else(|| api::extract::token_in(headers)).map(str::to_owned)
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
    pub(crate) operator: Option<OperatorLogin>,
}

/// The source of a visitor's rights as an operator.
#[derive(Clone)]
pub(crate) enum OperatorLogin {
    /// The user's operator role.
    Named(OperatorAccess),
    /// `mainstay console login`.
    Emergency(OperatorPass),
}

impl Visitor {
    pub(crate) async fn with(console: &Console, token: Option<String>) -> Result<Visitor, ConsoleError> {
        let token = token.ok_or_else(ConsoleError::logged_out)?;
        let caller = Arc::clone(&console.identity.authorize(&token).await?.caller);
        api::serve::identify(&caller);
        let pass = console.identity.find_operator_pass(&caller).await.map_err(ConsoleError::unavailable)?;
        let operator = pass.map(OperatorLogin::Emergency).or(caller.operator.map(OperatorLogin::Named));
        let visitor = Visitor { token, caller, operator };
        if let Some(origin) = world::origin::current() {
            origin.actor.get_or_init(|| crate::audit::actor_of(&visitor));
            origin.operator_access.get_or_init(|| visitor.access());
        }
        Ok(visitor)
    }

    /// The extent of its rights as an operator in the console.
    pub(crate) fn access(&self) -> Option<OperatorAccess> {
        self.operator.as_ref().map(|login| match login {
            OperatorLogin::Named(access) => *access,
            OperatorLogin::Emergency(_) => OperatorAccess::Full,
        })
    }

    /// Fails unless it is an operator with at least the `required` access.
    pub(crate) fn require(&self, required: OperatorAccess) -> Result<(), ConsoleError> {
        let problem = match self.access() {
            Some(access) if access >= required => return Ok(()),
            Some(_) => "is a read-only operator, and this needs a full one. Ask a full operator.",
            None if self.caller.is_delegated() => {
                "uses an application credential or a trust, which never has the operator role. Log in as the user."
            }
            None => {
                "does not have the operator role in this login; the role admin is not sufficient. An operator assigns it \
                 with `mainstay operator add`."
            }
        };
        let Caller { user_name, user_domain, .. } = &*self.caller;
        Err(ConsoleError::forbidden(&format!("The user {user_name}@{} {problem}", user_domain.1)))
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
                Ok(caller) if caller.roles == self.caller.roles && caller.operator == self.caller.operator => true,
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

/// Checks the request's rights in the store's newest state, before another process executes it. That process may reach the
/// store while this one has an old view. Call it after the body has arrived, which a client can delay.
pub(crate) async fn confirm_rights(console: &Console) -> Result<(), ConsoleError> {
    // Every read checks the rights of its request.
    console.servers.view().read(|_| ()).await.map_err(ConsoleError::unavailable)
}

/// Any operator, also a read-only one. The role `admin` is not sufficient.
pub(crate) struct Operator;

impl FromRequestParts<Arc<Console>> for Operator {
    type Rejection = ConsoleError;

    async fn from_request_parts(parts: &mut Parts, console: &Arc<Console>) -> Result<Operator, ConsoleError> {
        Visitor::from_request_parts(parts, console).await?.require(OperatorAccess::ReadOnly).map(|()| Operator)
    }
}

/// An operator that may change the cell.
pub(crate) struct FullOperator;

impl FromRequestParts<Arc<Console>> for FullOperator {
    type Rejection = ConsoleError;

    async fn from_request_parts(parts: &mut Parts, console: &Arc<Console>) -> Result<FullOperator, ConsoleError> {
        Visitor::from_request_parts(parts, console).await?.require(OperatorAccess::Full)?;
        confirm_rights(console).await.map(|()| FullOperator)
    }
}
