//! `mainstay image`: adds the official cloud images of distributions.
//!
//! The command downloads and verifies an image, and then uploads it like any client, so unverified data never reaches
//! the cell. The cell's own web import serves tenants: it refuses proxies and private mirrors, and takes no checksum.

pub mod catalog;
mod checksum;
mod download;
mod series;
mod signature;

use anyhow::Context;
use serde_json::{Value, json};

use super::args::image::{AddImage, ImageArgs, ImageCommand};
use super::args::{ClientArgs, Output};
use super::up::api::{AdminAccess, Api, Service};
use super::{stdout, table};

use catalog::{RELEASES, Release};
use download::Downloader;
use series::{Image, Selection, Series};
use signature::Signers;

/// `mainstay image`.
pub fn run(args: &ImageArgs) -> anyhow::Result<()> {
    match &args.command {
        ImageCommand::List => list(args.ask.output),
        ImageCommand::Add(options) => add(&args.ask, options),
    }
}

fn list(output: Output) -> anyhow::Result<()> {
    let mut rows = Vec::new();
    let mut values = Vec::new();
    for release in RELEASES {
        let source = release.source();
        let url = format!("{}{}", source.directory, source.image_file);
        let checksum_url = format!("{}{}", source.directory, source.checksum_file);
        values.push(
            json!({ "name": release.name(), "user": release.login_user(), "url": url, "checksum_url": checksum_url }),
        );
        rows.push(vec![release.name(), release.login_user().to_owned(), url]);
    }
    let hint = "\n`mainstay image add NAME` adds one of these. `openstack image list` shows the images of the cell.\n";
    stdout::print(output, &(table::columns(&["NAME", "USER", "SOURCE"], &rows) + hint), &Value::Array(values))
}

fn add(client: &ClientArgs, args: &AddImage) -> anyhow::Result<()> {
    let release = Release::find(&args.distribution)?;
    let source = release.source();
    let directories = source.list_directories(args.mirror.as_deref())?;
    let signers = match &args.keyring {
        Some(file) => Some(Signers::read(file)?),
        None => release.find_signers(args.mirror.as_ref().is_some_and(|mirror| !mirror.trim().is_empty())),
    };
    let name = args.name.clone().unwrap_or_else(|| release.name());
    let access = AdminAccess::select(client, args.openrc.as_deref())?;
    let mut series = Series { api: access.log_in()?, name: &name, release };
    series.delete_pending()?;

    let downloader = Downloader { timeout: args.timeout, signers };
    eprintln!("fetching the checksum of {}", source.image_file);
    let build = downloader.find_build(&source, &directories)?;
    let is_new = series.lacks(&build.checksum)?;
    if is_new {
        eprintln!("downloading {}", build.url);
        let file = downloader.download(&build).with_context(|| format!("{name} was not added from {}", build.url))?;
        // A slow download outlasts a token.
        series.api = access.log_in()?;
        eprintln!("the {}checksum matches; uploading to the cell", if build.is_signed { "signed " } else { "" });
        series.add(&build.checksum, file)?;
    }
    let Selection { current, hidden } = series.hide_others(&build.checksum)?;

    let user = release.login_user();
    let flavor = find_flavor(&series.api, &current)?;
    let next = format!(
        "openstack server create --image {} --flavor {} --key-name KEY --wait NAME",
        stdout::quote(&name),
        stdout::quote(flavor.as_deref().unwrap_or("FLAVOR"))
    );
    let mut text = format!("{name} {}: image {}\n", if is_new { "was added" } else { "is up to date" }, current.id);
    for id in &hidden {
        text += &format!("The earlier build is hidden. Once no server needs it: openstack image delete {id}\n");
    }
    if release.needs_avx2() {
        text += "Its servers need a node with KVM and AVX2 (x86-64-v3).\n";
    }
    text += &format!("\nCreate a server, and log in as the user {user}:\n  {next}\n  ssh {user}@ADDRESS\n");
    let value = json!({
        "id": current.id, "name": name, "changed": is_new || !hidden.is_empty(), "replaced": hidden, "user": user,
        "checksum": build.checksum.to_string(), "url": build.url.as_str(), "flavor": flavor, "next": next,
        "signed": build.is_signed,
    });
    stdout::print(client.output, &text, &value)
}

/// The name of the smallest flavor that fits the image.
fn find_flavor(api: &Api, image: &Image) -> anyhow::Result<Option<String>> {
    let found =
        api.get(Service::Compute, &format!("/flavors/detail?minRam={}&minDisk={}", image.min_ram, image.disk_gib()))?;
    let flavors = found["flavors"].as_array().into_iter().flatten();
    let smallest = flavors.min_by_key(|flavor| ["ram", "vcpus", "disk"].map(|size| flavor[size].as_u64()));
    Ok(smallest.and_then(|flavor| flavor["name"].as_str()).map(str::to_owned))
}
