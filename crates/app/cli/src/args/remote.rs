//! The options that select a cell through its API.

use std::fmt;
use std::str::FromStr;

use url::Url;

const HEADING: &str = "Remote cell";

// The variables are not declared here, because they rank below a home on this machine, and these options above it.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub struct RemoteArgs {
    /// Log in to this cloud of clouds.yaml [default without a cell on this machine: OS_CLOUD].
    #[arg(long, value_name = "NAME", global = true, help_heading = HEADING)]
    pub os_cloud: Option<String>,
    /// The region of that cloud [default: OS_REGION_NAME, or its first].
    #[arg(long, value_name = "NAME", global = true, help_heading = HEADING)]
    pub os_region_name: Option<String>,
    /// Use the `mainstay login` to this cell [default: MAINSTAY_CELL_URL].
    #[arg(long, value_name = "URL", global = true, help_heading = HEADING)]
    pub cell_url: Option<CellUrl>,
}

impl RemoteArgs {
    pub const FLAGS: [&str; 3] = ["--os-cloud", "--os-region-name", "--cell-url"];
}

/// A cell's public URL in one spelling, without a final slash.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CellUrl(String);

#[derive(Debug, thiserror::Error)]
#[error("write the cell's address as https://HOST:PORT")]
pub struct InvalidCellUrl;

impl CellUrl {
    /// Whether a home's `openrc` is for this cell.
    pub fn is_named_in(&self, openrc: &str) -> bool {
        let mut urls = openrc.lines().filter_map(|line| line.strip_prefix("export OS_AUTH_URL="));
        urls.any(|url| url.parse::<CellUrl>().is_ok_and(|url| url == *self))
    }
}

impl FromStr for CellUrl {
    type Err = InvalidCellUrl;

    /// Also accepts a bare host, an `auth_url`, and the address of a console page.
    fn from_str(text: &str) -> Result<CellUrl, InvalidCellUrl> {
        let text = text.trim();
        let scheme = if text.contains("://") { "" } else { "https://" };
        let url = Url::parse(&format!("{scheme}{text}")).map_err(|_| InvalidCellUrl)?;
        // A user name can make one host look like another.
        if url.scheme() != "https" || !url.username().is_empty() || url.password().is_some() {
            return Err(InvalidCellUrl);
        }
        // The console and the gateway exist only at a site's root, which could be another cell than one below a prefix.
        if url.path().split_once("/identity").is_some_and(|(prefix, _)| !prefix.trim_matches('/').is_empty()) {
            return Err(InvalidCellUrl);
        }
        Ok(CellUrl(url.origin().ascii_serialization()))
    }
}

impl fmt::Display for CellUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
