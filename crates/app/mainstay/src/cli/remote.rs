//! A person's access to a cell through its API: from `clouds.yaml`, from `OS_*` variables, or from `mainstay login`.

mod authenticate;
pub mod logins;
mod session;
#[cfg(test)]
mod tests;

use std::io::IsTerminal;

use anyhow::{Context, ensure};
use api_client::https::Trust;

pub use self::session::{CONSOLE_HEADER, Session, Unreachable, connect};
pub use super::args::CellUrl;

/// The settings for one cell.
pub type Cloud = api_client::cloud::Cloud<CellUrl>;

/// A remote cell, and the source of the credentials for it.
pub enum Account {
    Cloud(Cloud),
    /// The stored login to this cell.
    Login(CellUrl),
}

impl Account {
    /// Fails unless the user is an operator.
    pub fn log_in(&self) -> anyhow::Result<Session> {
        let session = match self {
            Account::Cloud(cloud) => log_in_to_cloud(cloud).with_context(|| format!("cannot use {}", cloud.source))?,
            Account::Login(url) => {
                let token = logins::read_token(url)?;
                Session::open(url, logins::connect(url)?, token)?
            }
        };
        if std::io::stderr().is_terminal() {
            eprintln!("mainstay: {session}");
        }
        Ok(session)
    }
}

fn log_in_to_cloud(cloud: &Cloud) -> anyhow::Result<Session> {
    let trust = cloud.find_cacert().map_or_else(|| Trust::system_and(&[]), |file| Trust::load(&file))?;
    let fix = "name it as cacert or OS_CACERT. Operator commands verify it even with `verify: false`";
    let agent = connect(&cloud.url, &trust, fix)?;
    let token = authenticate::fetch_token(cloud, &agent)?;
    let session = Session::open(&cloud.url, agent, token)?;
    // Each region is a cell of its own. With one auth_url for several, the command would act on the wrong one.
    if let Some(expected) = cloud.get("region_name") {
        let actual = &session.fetch_scope()?["region"];
        ensure!(
            actual == expected,
            "the cell at {} is the region {actual}, not {expected:?}: correct region_name or that region's auth_url",
            cloud.url
        );
    }
    Ok(session)
}
