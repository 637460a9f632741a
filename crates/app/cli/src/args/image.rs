//! Arguments of `mainstay image`.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use daemon::flag_values::parse_timeout;

use super::ClientArgs;

#[derive(Debug, clap::Args)]
pub struct ImageArgs {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: ImageCommand,
}

#[derive(Debug, clap::Subcommand)]
pub enum ImageCommand {
    /// List the images that `add` can download. `openstack image list` shows those of the cell.
    List,
    /// Download an image, verify its published checksum and signature, and offer it to all projects.
    ///
    /// Run it again to fetch a newer build. The earlier build is then hidden, and its servers are not affected.
    /// The download follows https_proxy, http_proxy, no_proxy and SSL_CERT_FILE, and needs space in TMPDIR or /var/tmp.
    Add(AddImage),
}

#[derive(Debug, clap::Args)]
pub struct AddImage {
    /// A name from `mainstay image list`, such as debian-13.
    pub distribution: String,
    /// The name of the image in the cell [default: the distribution's].
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    pub name: Option<String>,
    /// A mirror of the distribution's site, or any web directory with the image and its checksum file.
    #[arg(long, value_name = "URL", env = "MAINSTAY_IMAGE_MIRROR")]
    pub mirror: Option<String>,
    /// Require a signature of the checksum file by one of the OpenPGP keys in this file [default: the distribution's keys].
    #[arg(long, value_name = "FILE")]
    pub keyring: Option<PathBuf>,
    /// Fail if the site sends no data for this time.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_timeout)]
    pub timeout: Duration,
    /// An administrator's credentials [default: openrc in the cell's home].
    #[arg(long, value_name = "FILE")]
    pub openrc: Option<PathBuf>,
}
