//! Arguments of `mainstay login` and `logout`.

use std::path::PathBuf;

use super::output::OutputArgs;
use super::remote::CellUrl;

#[derive(Debug, clap::Args)]
pub struct LoginArgs {
    #[command(flatten)]
    pub cell: LoginCell,
    /// The cell's CA, if this machine does not trust it. It is stored for this cell only.
    #[arg(long, value_name = "FILE", alias = "os-cacert", alias = "ca")]
    pub cacert: Option<PathBuf>,
    /// Only print the address to open, and read the code from standard input.
    #[arg(long)]
    pub no_browser: bool,
    #[command(flatten)]
    pub format: OutputArgs,
}

#[derive(Debug, clap::Args)]
pub struct LogoutArgs {
    #[command(flatten)]
    pub cell: LoginCell,
    /// Delete the stored token even if the cell cannot revoke it. It then stays valid until it expires.
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub format: OutputArgs,
}

#[derive(Debug, clap::Args)]
pub struct LoginCell {
    /// The address of the cell's console [default: MAINSTAY_CELL_URL, or that of the only stored login].
    pub url: Option<CellUrl>,
    /// The same, as other commands name it.
    #[arg(long, value_name = "URL", conflicts_with = "url")]
    pub cell_url: Option<CellUrl>,
}
