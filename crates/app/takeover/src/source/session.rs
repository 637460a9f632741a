//! The token for the source, and its renewal.
//!
//! A token is replaced when a service refuses it. Its time of expiry is not read, so the two clocks need not agree.

use std::time::{Duration, Instant};

use api_client::https::ApiResponse;
use http::Method;
use parking_lot::Mutex;
use serde_json::Value;

use super::catalog::append;
use super::error::SourceError;
use super::settings::Settings;
use super::transport::{Request, TOKEN_HEADER, Transport};

/// The pause before each renewal for one request. A revocation also covers the tokens of the rest of its second.
const RENEWAL_PAUSES: [Duration; 3] = [Duration::ZERO, Duration::ZERO, Duration::from_secs(1)];
/// The oldest token for a request that creates a resource. Nova and Cinder use it until their upload to Glance ends.
const CREATION_TOKEN_AGE_MAX: Duration = Duration::from_secs(60);

#[derive(Clone)]
struct Token {
    text: String,
    received: Instant,
}

pub(super) struct Session {
    login: Request,
    /// The origin of the credentials, for messages.
    origin: String,
    /// A refused login is final: one for each waiting thread would lock the account.
    token: Mutex<Result<Token, SourceError>>,
    /// Keystone's description of the first token.
    pub(super) description: Value,
}

impl Session {
    pub(super) fn open(transport: &Transport, settings: &Settings) -> Result<Session, SourceError> {
        let origin = settings.cloud.source.clone();
        let mut login = Request::get(append(&settings.cloud.url.0, "/v3/auth/tokens"));
        login.method = Method::POST;
        login.set_body(&settings.credentials);
        login.has_secret_body = true;
        // A mistyped address is reported at once.
        let response = log_in(transport, &Request { is_probe: true, ..login.clone() }, &origin)?;
        if is_cell(transport, settings) {
            return Err(SourceError::IsCell { settings: origin });
        }
        let token = Mutex::new(Ok(read_token(&login, &response)?));
        Ok(Session { login, origin, token, description: response.body["token"].clone() })
    }

    /// A session at the same Keystone with other `credentials`.
    pub(super) fn reopen(
        &self,
        transport: &Transport,
        credentials: &Value,
        origin: String,
    ) -> Result<Session, SourceError> {
        let mut login = self.login.clone();
        login.set_body(credentials);
        let response = log_in(transport, &login, &origin)?;
        let token = Mutex::new(Ok(read_token(&login, &response)?));
        Ok(Session { login, origin, token, description: response.body["token"].clone() })
    }

    /// Returns the project of the token.
    pub(super) fn require_administrator(&self) -> Result<&str, SourceError> {
        let refuse = |cause: &str| Err(SourceError::NotAdministrator { cause: cause.to_owned() });
        let Some(project_id) = self.description["project"]["id"].as_str() else {
            return refuse("Nova and Cinder need a token for a project, not for a domain or the system");
        };
        let roles = self.description["roles"].as_array().into_iter().flatten();
        if !roles.filter_map(|role| role["name"].as_str()).any(|name| name.eq_ignore_ascii_case("admin")) {
            return refuse("the token lacks the role admin");
        }
        if self.description["is_admin_project"] == false {
            return refuse("the token is not for the project of Keystone's admin_project_name");
        }
        Ok(project_id)
    }

    /// Calls `send` with a valid token. A service checks the token first, so any request can be repeated after a 401.
    pub(super) fn authorize<T>(
        &self,
        transport: &Transport,
        request: &Request,
        send: impl Fn(&Request) -> Result<T, SourceError>,
    ) -> Result<T, SourceError> {
        let mut request = request.clone();
        let mut token = self.token.lock().clone()?;
        if !request.is_repeatable && token.received.elapsed() > CREATION_TOKEN_AGE_MAX {
            token = self.renew(transport, &token)?;
        }
        let mut pauses = RENEWAL_PAUSES.into_iter();
        loop {
            request.headers.insert(TOKEN_HEADER, token.text.clone());
            match send(&request) {
                Err(error) if error.status() == Some(401) => steps::pause(pauses.next().ok_or(error)?),
                result => return result,
            }
            token = self.renew(transport, &token)?;
        }
    }

    /// Replaces `stale`, unless another thread has done so.
    fn renew(&self, transport: &Transport, stale: &Token) -> Result<Token, SourceError> {
        let mut token = self.token.lock();
        if token.as_ref().is_ok_and(|token| token.text == stale.text) {
            *token = match log_in(transport, &self.login, &self.origin) {
                Err(error @ SourceError::LoginRefused { .. }) => Err(error),
                response => Ok(read_token(&self.login, &response?)?),
            };
        }
        token.clone()
    }
}

fn log_in(transport: &Transport, login: &Request, origin: &str) -> Result<ApiResponse, SourceError> {
    transport.fetch(login).map_err(|error| match error.status() {
        // Never `Refused`: callers would read a 404 as the absence of their resource.
        Some(status) => SourceError::LoginRefused { settings: origin.to_owned(), status },
        None => error,
    })
}

fn read_token(login: &Request, response: &ApiResponse) -> Result<Token, SourceError> {
    let text = response.header("x-subject-token");
    let text =
        text.ok_or_else(|| SourceError::malformed(login, "it has no token. Set auth_url to Keystone's address"))?;
    Ok(Token { text, received: steps::now() })
}

/// A cell has its identity API below `/identity`, and the gateway for operators beside it.
fn is_cell(transport: &Transport, settings: &Settings) -> bool {
    let mut probe = Request { is_probe: true, ..Request::get(settings.cloud.url.0.clone()) };
    if probe.url.path() != "/identity" {
        return false;
    }
    probe.url.set_path("/operator/v1/availability");
    transport.fetch(&probe).is_ok_and(|response| response.status == 204)
}
