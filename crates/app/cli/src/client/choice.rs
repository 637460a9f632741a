//! Decides which cell a command is for. It contacts none.
//!
//! An option wins, then a variable of this program, then a home on this machine, then OpenStack's variables, then a stored
//! login. A choice that fails never falls back to the next, and a conflict is reported.

use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};
use api_client::cloud::read_variable;
use daemon::home;

use crate::args::{ClientArgs, RemoteArgs};
use crate::remote::{Account, CellUrl, Cloud, logins};

pub enum Choice {
    /// This home, or else the usual one. It may not exist.
    Home(Option<PathBuf>),
    Remote(Account),
}

impl Choice {
    pub fn resolve(args: &ClientArgs) -> anyhow::Result<Choice> {
        let choice = Choice::find(args)?;
        ensure!(
            args.remote.os_region_name.is_none() || matches!(choice, Choice::Remote(Account::Cloud(_))),
            "--os-region-name selects a region of a cloud in clouds.yaml: add --os-cloud NAME"
        );
        Ok(choice)
    }

    fn find(args: &ClientArgs) -> anyhow::Result<Choice> {
        let RemoteArgs { os_cloud, os_region_name, cell_url } = &args.remote;
        let region = os_region_name.as_deref();
        match (args.has_home_option, os_cloud, cell_url) {
            (true, None, None) => return Ok(Choice::Home(args.home.clone())),
            (false, Some(name), None) => return Ok(Choice::Remote(Account::Cloud(Cloud::load(name, region)?))),
            (false, None, Some(url)) => return Ok(Choice::Remote(Account::Login(url.clone()))),
            (false, None, None) => {}
            _ => bail!("--home, --os-cloud and --cell-url each select a cell: pass only one"),
        }
        if let Some(url) = logins::read_selected()? {
            ensure!(args.home.is_none(), "MAINSTAY_HOME and MAINSTAY_CELL_URL each select a cell: unset one");
            return Ok(Choice::Remote(Account::Login(url)));
        }
        if let Some(dir) = args.home.clone().or_else(find_own_home) {
            warn_of_other_cell(&dir, args.home.is_some());
            return Ok(Choice::Home(args.home.clone()));
        }
        let stored = logins::list()?;
        let Some(cloud) = Cloud::find_in_environment(region)? else {
            return Ok(
                logins::choose_only(stored)?.map_or(Choice::Home(None), |url| Choice::Remote(Account::Login(url)))
            );
        };
        if let Some(login) = stored.first().filter(|_| !stored.contains(&cloud.url)) {
            bail!(
                "which cell? {} is at {}, but you are logged in to {login}. Pass --os-cloud NAME or --cell-url URL, or \
                 run `mainstay logout`",
                cloud.source,
                cloud.url
            );
        }
        Ok(Choice::Remote(Account::Cloud(cloud)))
    }
}

/// The usual home, if this user can use it. The package alone creates no cell, and root's cell is closed to other users.
pub fn find_own_home() -> Option<PathBuf> {
    home::which(None).ok().filter(|dir| std::fs::File::open(dir.join("cell.json")).is_ok())
}

/// Only a warning: scripts on control hosts rely on the home, whatever their environment has for other programs.
fn warn_of_other_cell(dir: &Path, is_named: bool) {
    let openrc = config::text_file::read(&dir.join("openrc")).unwrap_or_default();
    let is_other = |url: &CellUrl| !url.is_named_in(&openrc);
    let other = if let Some(name) = read_variable("OS_CLOUD") {
        let is_own = Cloud::load(&name, None).is_ok_and(|cloud| !is_other(&cloud.url));
        (!is_own).then(|| format!("the cloud {name:?} of OS_CLOUD, which --os-cloud selects"))
    } else if is_named {
        None
    } else if let Some(url) = logins::list().unwrap_or_default().into_iter().find(is_other) {
        Some(format!("your login to {url}, which --cell-url selects"))
    } else {
        let url = read_variable("OS_AUTH_URL").and_then(|url| url.parse().ok()).filter(is_other);
        url.map(|url| format!("{url} of OS_AUTH_URL, which `--os-cloud envvars` selects"))
    };
    if let Some(other) = other {
        eprintln!("mainstay: warning: using the cell in {}, not {other}", dir.display());
    }
}
