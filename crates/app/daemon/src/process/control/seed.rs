//! The initial resources of a new cell: users and roles, flavors, a shared network and the image `tiny`. Each is
//! created if missing, so the next start completes an interrupted one.

use anyhow::Context;
use auth::ProjectId;
use bytes::Bytes;
use futures_util::stream;
use identity::{BootstrapParams, Identity, REGION};
use images::{
    Change, ContainerFormat, DiskFormat, Image, ImageError, ImageId, Images, IngestError, Project, Status, Viewer,
    Visibility,
};
use networks::Networks;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::Process;
use crate::home::DriverKind;
use crate::process::tiny_image;

/// The image that every cell has.
const IMAGE: &str = "tiny";
/// How long a start waits for another process that is uploading the image.
const SEEDED_BY_ANOTHER_MAX: Duration = Duration::from_secs(120);
/// Bytes that are read from the guest image at a time.
const CHUNK_BYTES: usize = 1 << 20;

pub(super) async fn seed(
    process: &Process,
    identity: &Arc<Identity>,
    networks: &Networks,
    images: &Arc<Images>,
) -> anyhow::Result<()> {
    // Such a cell is not new, and its records must not be taken for missing.
    if process.view.peek_or_fetch(|reader| reader.has_unreadable()).await? {
        return Ok(());
    }
    let home = &process.base.plan.home;
    let params = BootstrapParams { admin_password: home.admin_password()?, region: REGION.into() };
    identity.bootstrap(&params).await.context("cannot set up identity")?;
    identity.publish_load_balancers(REGION).await.context("cannot complete the catalog")?;
    identity.publish_key_manager(REGION).await.context("cannot complete the catalog")?;
    if home.cell.preset.is_some() {
        // It has flavors, networks and an image of its own.
        return Ok(());
    }
    servers::bootstrap(&process.view).await.context("cannot set up flavors")?;
    let project = admin_project(identity).await.context("cannot find the project admin")?;
    shared_network(process, networks, &project).await.context("cannot set up the shared network")?;
    image(process, images, &project).await.context("cannot set up the image tiny")
}

async fn admin_project(identity: &Arc<Identity>) -> anyhow::Result<ProjectId> {
    let projects = identity.all::<identity::record::Project>().await?;
    // The manager of another domain may create a project with the same name.
    let admin =
        projects.into_iter().find(|project| identity::privilege::is_bootstrap_name(&project.domain, &project.name));
    Ok(admin.context("it was removed")?.id)
}

/// The network's ranges are chosen once, at the cell's first start, avoiding all ranges that this machine has routes
/// to.
async fn shared_network(process: &Process, networks: &Networks, project: &ProjectId) -> anyhow::Result<()> {
    if networks.has_shared_network().await? {
        return Ok(());
    }
    let elsewhere = match process.base.plan.home.cell.driver {
        // Blocks for milliseconds, once per cell and before it serves requests.
        DriverKind::Qemu => node_net::reached_by_host()?,
        // Fake guests have addresses but send no packets.
        DriverKind::Fake => Vec::new(),
    };
    Ok(networks.bootstrap(project, &elsewhere).await?)
}

/// The image id is derived from the cell, so the next start finds the image of an interrupted one.
async fn image(process: &Process, images: &Arc<Images>, owner: &ProjectId) -> anyhow::Result<()> {
    let cell = &process.base.plan.home.cell;
    let mut bits = [0x5a; 16];
    cell.tag.bytes().enumerate().for_each(|(at, byte)| bits[at % 16] ^= byte);
    let id = ImageId::from_uuid(world::ids::uuid::Builder::from_random_bytes(bits).into_uuid());
    let (content, format) = match cell.driver {
        DriverKind::Fake => (Content::Placeholder, DiskFormat::Raw),
        DriverKind::Qemu => match tiny_image::find() {
            Some(path) => (Content::File(path), DiskFormat::Qcow2),
            None => {
                tracing::info!("there is no guest image {} on this host: the cell begins without an image", IMAGE);
                return Ok(());
            }
        },
    };
    let world = &process.base.world;
    let until = world.now() + SEEDED_BY_ANOTHER_MAX;
    let mut has_created = false;
    loop {
        let seen = process.view.revision();
        match images.get(&Viewer::CLOUD, id).await.map(|image| image.status) {
            Ok(Status::StagedData(_) | Status::Active(_) | Status::Deactivated(_)) => return Ok(()),
            // It was deleted, and its id cannot be used again.
            Err(ImageError::NotFound) if has_created => return Ok(()),
            Err(_) => {
                create(images, owner, id, format).await?;
                has_created = true;
            }
            Ok(Status::Queued) => match fill(images, id, &content).await {
                Ok(_) | Err(IngestError::NotQueued { .. }) => {}
                Err(error) => return Err(error.into()),
            },
            // Another process of the cell is uploading it. If that process exits, the image is queued again.
            Ok(Status::Saving(_)) if world.timeout_at(until, process.view.advanced(seen)).await.is_err() => {
                tracing::warn!("the image tiny is still being uploaded by another process");
                return Ok(());
            }
            Ok(Status::Saving(_)) => {}
        }
    }
}

async fn create(images: &Images, owner: &ProjectId, id: ImageId, format: DiskFormat) -> anyhow::Result<()> {
    let changes = vec![
        Change::Name(Some(IMAGE.into())),
        Change::Visibility(Visibility::Public),
        Change::DiskFormat(Some(format)),
        Change::ContainerFormat(Some(ContainerFormat::Bare)),
    ];
    match images.create(&Viewer::CLOUD, Project::new(owner.as_str()), Some(id), changes).await {
        // Another process created it first.
        Ok(_) | Err(ImageError::Exists) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

async fn fill(images: &Arc<Images>, id: ImageId, content: &Content) -> Result<Image, IngestError> {
    match content {
        Content::Placeholder => {
            let body = stream::iter([Ok::<_, std::io::Error>(Bytes::from_static(&[0; 4096]))]);
            images.ingest(&Viewer::CLOUD, id, None, body).await
        }
        Content::File(path) => images.ingest(&Viewer::CLOUD, id, None, chunks(path)).await,
    }
}

enum Content {
    Placeholder,
    File(std::path::PathBuf),
}

/// Streams the file in chunks. If it cannot be opened, the upload fails.
fn chunks(path: &Path) -> impl futures_util::Stream<Item = Result<Bytes, std::io::Error>> + use<> {
    let opened = std::fs::File::open(path)
        .map_err(|error| std::io::Error::new(error.kind(), format!("cannot open {}: {error}", path.display())));
    stream::unfold(opened, |file| async move {
        let mut file = match file {
            Ok(file) => file,
            Err(error) => return Some((Err(error), Err(std::io::Error::other("it was not opened")))),
        };
        let mut chunk = vec![0; CHUNK_BYTES];
        match std::io::Read::read(&mut file, &mut chunk) {
            Ok(0) => None,
            Ok(length) => {
                chunk.truncate(length);
                Some((Ok(Bytes::from(chunk)), Ok(file)))
            }
            Err(error) => Some((Err(error), Ok(file))),
        }
    })
}
