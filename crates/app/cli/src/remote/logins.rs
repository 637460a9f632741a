//! The files of `mainstay login`: for each cell a token, and the CA that the user has chosen to trust.
//!
//! A file's name is the cell's address, so a token is never sent to another one.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use api_client::cloud::{find_config_dir, read_variable};
use api_client::https::Trust;
use daemon::home::{make_dir, write_private};
use url::form_urlencoded;

use super::session;
use crate::args::CellUrl;

const TOKEN_SUFFIX: &str = ".token";
const CA_SUFFIX: &str = ".crt";
pub const TRUST_FIX: &str = "pass it to `mainstay login URL --cacert FILE`";

fn find_dir() -> anyhow::Result<PathBuf> {
    Ok(find_config_dir().context("logins are stored in ~/.config, but HOME is not set")?.join("mainstay"))
}

fn locate(url: &CellUrl, suffix: &str) -> anyhow::Result<PathBuf> {
    let name: String = form_urlencoded::byte_serialize(url.to_string().as_bytes()).collect();
    Ok(find_dir()?.join(name + suffix))
}

/// The cells with a stored login. An expired one counts: its end must not direct commands to another cell.
pub fn list() -> anyhow::Result<Vec<CellUrl>> {
    let Some(dir) = find_dir().ok().filter(|dir| dir.is_dir()) else { return Ok(Vec::new()) };
    let mut urls = Vec::new();
    for entry in std::fs::read_dir(&dir).with_context(|| format!("cannot read {}", dir.display()))? {
        let name = entry?.file_name();
        let encoded = name.as_encoded_bytes().strip_suffix(TOKEN_SUFFIX.as_bytes()).unwrap_or_default();
        urls.extend(form_urlencoded::parse(encoded).filter_map(|(url, _)| url.parse::<CellUrl>().ok()));
    }
    urls.sort();
    Ok(urls)
}

/// The cell that the environment selects.
pub fn read_selected() -> anyhow::Result<Option<CellUrl>> {
    read_variable("MAINSTAY_CELL_URL").map(|url| url.parse::<CellUrl>()).transpose().context("MAINSTAY_CELL_URL")
}

/// There is no "current" login among several, because another terminal could change it.
pub fn choose_only(mut stored: Vec<CellUrl>) -> anyhow::Result<Option<CellUrl>> {
    let names = stored.iter().map(CellUrl::to_string).collect::<Vec<_>>().join(" and ");
    ensure!(
        stored.len() < 2,
        "which cell? you are logged in to {names}. Pass --cell-url URL, or set MAINSTAY_CELL_URL"
    );
    Ok(stored.pop())
}

/// The token for commands. Fails if other users could have read it.
pub fn read_token(url: &CellUrl) -> anyhow::Result<String> {
    let token =
        find_token(url)?.with_context(|| format!("you are not logged in to {url}: run `mainstay login {url}`"))?;
    let file = locate(url, TOKEN_SUFFIX)?;
    let is_private = file.metadata()?.mode() & 0o077 == 0;
    ensure!(is_private, "other users have access to {}: replace it with `mainstay login {url}`", file.display());
    Ok(token)
}

pub fn find_token(url: &CellUrl) -> anyhow::Result<Option<String>> {
    let file = locate(url, TOKEN_SUFFIX)?;
    match std::fs::read(&file) {
        // A damaged file becomes a token that the cell refuses, so that a login or logout can replace it.
        Ok(bytes) => Ok(Some(bytes.into_iter().filter(u8::is_ascii_graphic).map(char::from).collect())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", file.display())),
    }
}

/// A client that trusts the stored CA, or else the system's.
pub fn connect(url: &CellUrl) -> anyhow::Result<ureq::Agent> {
    let file = locate(url, CA_SUFFIX)?;
    if !file.exists() {
        return session::connect(url, &Trust::system_and(&[])?, TRUST_FIX);
    }
    let fix = format!("{TRUST_FIX}. To trust the system's CAs instead, delete {}", file.display());
    session::connect(url, &Trust::load(&file)?, &fix)
}

pub fn store_ca(url: &CellUrl, pem: &[u8]) -> anyhow::Result<()> {
    make_dir(&find_dir()?)?;
    write_private(&locate(url, CA_SUFFIX)?, pem)
}

pub fn store_token(url: &CellUrl, token: &str) -> anyhow::Result<()> {
    make_dir(&find_dir()?)?;
    write_private(&locate(url, TOKEN_SUFFIX)?, token.as_bytes())
}

/// The CA remains for the next login.
pub fn delete_token(url: &CellUrl) -> anyhow::Result<()> {
    let file = locate(url, TOKEN_SUFFIX)?;
    std::fs::remove_file(&file).with_context(|| format!("cannot delete {}", file.display()))
}
