//! `mainstay login` and `logout`.
//!
//! The person logs in to the console and confirms there. The console returns a single-use code, which only this process can
//! exchange for a token, because only it has the PKCE verifier.

mod callback;

use std::process::{Command, Stdio};

use anyhow::{Context, bail};
use api_client::cloud::read_variable;
use api_client::https::{ApiResponse, Trust, read_pem};
use identity::login::code::derive_challenge;
use serde_json::json;
use telemetry::problems::printable;
use ureq::Agent;

use self::callback::Callback;
use super::args::login::{LoginArgs, LoginCell, LogoutArgs};
use super::client::choice::find_own_home;
use super::remote::{self, CellUrl, Session, logins};
use super::{oidc, stdout};

/// So much of the challenge appears both here and on the page, for the person to compare.
const COMPARED_CHARS: usize = 8;

/// `mainstay login`.
pub fn log_in(args: &LoginArgs) -> anyhow::Result<()> {
    let url = select_cell(&args.cell)?.context("which cell? run `mainstay login https://HOST:PORT`")?;
    let agent = match &args.cacert {
        Some(file) => remote::connect(&url, &Trust::load(file)?, logins::TRUST_FIX)?,
        None => logins::connect(&url)?,
    };
    Session::check_availability(&url, &agent)?;
    if let Some(file) = &args.cacert {
        // Only now, so that a wrong file does not replace a working one.
        logins::store_ca(&url, &read_pem(file)?)?;
    }
    let verifier = oidc::generate_verifier()?;
    let code = request_code(args, &url, &derive_challenge(&verifier))?;
    let response =
        agent.post(format!("{url}/console/cli-login/token")).send_json(json!({ "code": code, "verifier": verifier }));
    let response = ApiResponse::read(response.with_context(|| format!("cannot reach {url}"))?)?;
    let expires_at = printable(response.body["expires_at"].as_str().unwrap_or_default());
    let session = Session::open(&url, agent, response.into_token()?)?;

    // The earlier token is revoked first: after the next step, no file has it.
    if let Some(earlier) = logins::find_token(&url)? {
        revoke(&url, &session.agent, &earlier).context("cannot revoke the earlier login")?;
    }
    logins::store_token(&url, &session.token)?;
    let mut text = format!("logged in to {session} until {expires_at}\n");
    if !is_default(&url)? {
        text += &format!("commands use this login only with --cell-url {url}, or MAINSTAY_CELL_URL\n");
    }
    let mut value = serde_json::to_value(&session.operator)?;
    value["url"] = json!(url.to_string());
    value["expires_at"] = json!(expires_at);
    stdout::print(args.format.get(), &text, &value)
}

/// `mainstay logout`.
pub fn log_out(args: &LogoutArgs) -> anyhow::Result<()> {
    let Some(url) = select_cell(&args.cell)? else {
        return stdout::print(args.format.get(), "you are not logged in\n", &json!({ "url": null, "revoked": false }));
    };
    let token = logins::find_token(&url)?.with_context(|| format!("you are not logged in to {url}"))?;
    let revoked = logins::connect(&url).and_then(|agent| revoke(&url, &agent, &token));
    match &revoked {
        Ok(()) => {}
        Err(error) if args.force => eprintln!("mainstay: warning: the token stays valid until it expires: {error:#}"),
        Err(error) => bail!("you are still logged in (--force deletes the token without revoking it): {error:#}"),
    }
    logins::delete_token(&url)?;
    let value = json!({ "url": url.to_string(), "revoked": revoked.is_ok() });
    stdout::print(args.format.get(), &format!("logged out of {url}\n"), &value)
}

fn select_cell(args: &LoginCell) -> anyhow::Result<Option<CellUrl>> {
    match args.url.clone().or(args.cell_url.clone()).or(logins::read_selected()?) {
        Some(url) => Ok(Some(url)),
        None => logins::choose_only(logins::list()?),
    }
}

/// Whether a command without options uses the login to `url`.
fn is_default(url: &CellUrl) -> anyhow::Result<bool> {
    if let Some(selected) = logins::read_selected()? {
        return Ok(selected == *url);
    }
    let has_variable =
        ["MAINSTAY_HOME", "OS_CLOUD", "OS_AUTH_URL"].into_iter().any(|name| read_variable(name).is_some());
    Ok(!has_variable && find_own_home().is_none() && logins::list()?.len() == 1)
}

fn request_code(args: &LoginArgs, url: &CellUrl, challenge: &str) -> anyhow::Result<String> {
    let callback = Callback::new(challenge);
    let mut page = format!("{url}/cli-login?challenge={challenge}");
    if !args.no_browser {
        page += &format!("&port={}", callback.listen().context("cannot listen on 127.0.0.1: use --no-browser")?);
        open_browser(&page);
    }
    eprintln!("Open this page, log in, and allow the request {challenge:.COMPARED_CHARS$}:\n\n  {page}\n");
    eprintln!("If the page then shows a code, paste it here.");
    callback.wait()
}

/// A failure needs no message, because the address is printed anyway.
fn open_browser(page: &str) {
    // Without a display, xdg-open would start a text browser on this terminal.
    let desktop = || read_variable("DISPLAY").or(read_variable("WAYLAND_DISPLAY")).map(|_| "xdg-open".to_owned());
    if let Some(program) = read_variable("BROWSER").or_else(desktop) {
        drop(Command::new(program).arg(page).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn());
    }
}

/// Uses the console's logout, which also succeeds for a token that has ended.
fn revoke(url: &CellUrl, agent: &Agent, token: &str) -> anyhow::Result<()> {
    let request = agent.delete(format!("{url}/console/session")).header(remote::CONSOLE_HEADER, "1");
    ApiResponse::read(request.header("x-auth-token", token).call()?)?.into_result().map(drop)
}
