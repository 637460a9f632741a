//! Browser logins: Keystone's WebSSO routes, which the console uses too, and the provider's callback.

use api::{Dialect, Param, Parameters, Path, QueryParams, RequestCx, Routes};
use axum::extract::State;
use axum::response::{AppendHeaders, IntoResponse, Response};
use config::keys;
use http::header::{HOST, SET_COOKIE};
use http::{HeaderMap, Uri};
use identity::federation::Assertion;
use identity::record::IdentityProvider;
use identity_backends::oidc::{CodeFlow, CodeResponse, find_browser_protocol, start_url};

use super::failure::{SsoError, begin_audit};
use super::pending::{self, PendingLogin, Target};
use super::{SingleSignOn, page};
use crate::params::get;

pub(super) fn routes() -> Routes<SingleSignOn> {
    Routes::new(Dialect::Keystone)
        .get("/auth/OS-FEDERATION/websso/{protocol_id}", choose_provider)
        .get("/auth/OS-FEDERATION/identity_providers/{idp_id}/protocols/{protocol_id}/websso", start)
        .get("/auth/OS-FEDERATION/callback/{idp_id}", finish)
}

struct StartParams;

impl Parameters for StartParams {
    const ALL: &'static [Param] = &[
        Param::new("origin", "The trusted dashboard to which the token is posted."),
        Param::new("console", "Instead of `origin`: the path that the console shows after the login."),
        Param::new("redirected", "Marks a request that was already redirected to the public URL."),
    ];
}

struct CallbackParams;

impl Parameters for CallbackParams {
    const ALL: &'static [Param] = &[
        Param::new("state", "Identifies the browser's login."),
        Param::new("code", "The authorization code."),
        Param::new("iss", "The issuer."),
        Param::new("error", "The provider's error code."),
        Param::new("error_description", "Its description."),
    ];
}

/// Sends the browser to the only provider with this protocol, or lets the person choose.
async fn choose_provider(
    State(sso): State<SingleSignOn>,
    cx: RequestCx,
    Path(protocol): Path<String>,
    params: QueryParams<StartParams>,
) -> Response {
    let chosen = async {
        read_target(&sso, &params)?;
        let mut records = sso.identity.all::<IdentityProvider>().await?;
        records.retain(|record| find_browser_protocol(record).is_some() && record.protocols.contains_key(&protocol));
        let link = |record: &IdentityProvider| build_public_url(&cx, &record.id, &protocol, &params);
        match records.as_slice() {
            [] => Err(SsoError::UnknownProvider),
            [only] => Ok(page::redirect(&link(only))),
            all => {
                let links: String = all.iter().map(|record| page::render_link(&link(record), &record.id)).collect();
                Ok(page::offer_providers(&links))
            }
        }
    };
    chosen.await.unwrap_or_else(|error| refuse_start(&cx, "", error))
}

async fn start(
    State(sso): State<SingleSignOn>,
    cx: RequestCx,
    Path((provider_id, protocol)): Path<(String, String)>,
    uri: Uri,
    headers: HeaderMap,
    params: QueryParams<StartParams>,
) -> Response {
    let started = async {
        let target = read_target(&sso, &params)?;
        let record = sso.find_provider(&provider_id, &protocol).await?;
        let public_url = cx.platform.public_url.as_str();
        let host = uri.authority().map(|it| it.as_str()).or_else(|| headers.get(HOST)?.to_str().ok());
        // The cookie must belong to the callback's host. A proxy may rewrite the header, so this happens only once.
        if host != public_url.strip_prefix("https://") && get(&params.pairs, "redirected").is_none() {
            return Ok(page::redirect(&build_public_url(&cx, &provider_id, &protocol, &params)));
        }
        let provider = sso.providers.open(&record)?;
        let secret =
            PendingLogin { random: cx.platform.world.random(), provider: record.id, protocol, target }.encode();
        let url = CodeFlow { provider: &provider, public_url, secret: &secret }.start().await?;
        Ok(set_cookies(pending::store_cookie(&headers, &secret), page::redirect(&url)))
    };
    started.await.unwrap_or_else(|error| refuse_start(&cx, &provider_id, error))
}

async fn finish(
    State(sso): State<SingleSignOn>,
    cx: RequestCx,
    Path(provider_id): Path<String>,
    headers: HeaderMap,
    params: QueryParams<CallbackParams>,
) -> Response {
    begin_audit(&provider_id, "");
    let secret = get(&params.pairs, "state").and_then(|state| pending::find_secret(&headers, state));
    let finished = async {
        let secret = secret.ok_or(SsoError::State)?;
        // A code that arrives at another provider's URI must not be sent to this login's provider.
        let login =
            PendingLogin::decode(secret).filter(|login| login.provider == provider_id).ok_or(SsoError::State)?;
        login.target.check(&sso.settings.get(&keys::TRUSTED_DASHBOARDS))?;
        let record = sso.find_provider(&provider_id, &login.protocol).await?;
        let provider = sso.providers.open(&record)?;
        let public_url = cx.platform.public_url.as_str();
        let response = CodeResponse {
            code: get(&params.pairs, "code"),
            issuer: get(&params.pairs, "iss"),
            error: get(&params.pairs, "error"),
            error_description: get(&params.pairs, "error_description"),
        };
        let claims = CodeFlow { provider: &provider, public_url, secret }.finish(response).await?;
        let (token, _) = sso
            .issue(Assertion { provider: &record, protocol: &login.protocol, claims: &claims, is_partial: false })
            .await?;
        Ok(match &login.target {
            Target::Dashboard(url) => page::post_token(url, &token),
            Target::Console(path) => {
                set_cookies([(sso.console_cookie)(&token)], page::redirect(&format!("{public_url}{path}")))
            }
        })
    };
    let response =
        finished.await.unwrap_or_else(|error: SsoError| page::show_failure(&cx, &error.report(&cx, &provider_id)));
    set_cookies(secret.map(pending::clear_cookie), response)
}

fn read_target(sso: &SingleSignOn, params: &QueryParams<StartParams>) -> Result<Target, SsoError> {
    let target = match (get(&params.pairs, "origin"), get(&params.pairs, "console")) {
        (Some(url), _) => Target::Dashboard(url.to_owned()),
        (None, Some("")) => Target::Console("/".to_owned()),
        (None, Some(path)) => Target::Console(path.to_owned()),
        (None, None) => return Err(SsoError::NoTarget),
    };
    target.check(&sso.settings.get(&keys::TRUSTED_DASHBOARDS))?;
    Ok(target)
}

/// The URL that starts the requested login on the callback's host.
fn build_public_url(cx: &RequestCx, provider: &str, protocol: &str, params: &QueryParams<StartParams>) -> String {
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(&params.pairs).finish();
    format!("{}?{query}&redirected=1", start_url(&cx.platform.public_url, provider, protocol))
}

/// A start counts as a login only if it fails: a successful one has authenticated no user yet.
fn refuse_start(cx: &RequestCx, provider: &str, error: SsoError) -> Response {
    begin_audit(provider, "");
    page::show_failure(cx, &error.report(cx, provider))
}

fn set_cookies(cookies: impl IntoIterator<Item = String>, response: Response) -> Response {
    (AppendHeaders(cookies.into_iter().map(|cookie| (SET_COOKIE, cookie))), response).into_response()
}
