//! What a new cell begins with: people and roles, flavors, a shared network, the image `tiny`. Every part is made if it
//! is missing, so that a start that was cut short is completed by the next one.

use anyhow::Context;
use bytes::Bytes;
use futures_util::stream;
use identity::{BootstrapParams, Identity, ProjectId};
use images::{
    Change, ContainerFormat, DiskFormat, Image, ImageError, ImageId, Images, IngestError, Project, Status, Viewer,
    Visibility,
};
use networks::Networks;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::Process;
use crate::home::{DriverKind, REGION};
use crate::process::tiny_image;

/// The image that every cell has.
const IMAGE: &str = "tiny";
/// How long a start waits for another process that is making it.
const SEEDED_BY_ANOTHER_MAX: Duration = Duration::from_secs(120);
/// Bytes that are read from the guest image at a time.
const PIECE_BYTES: usize = 1 << 20;

pub(super) async fn seed(
    process: &Process,
    identity: &Arc<Identity>,
    networks: &Networks,
    images: &Arc<Images>,
) -> anyhow::Result<()> {
    // Such a cell is not new, and its records must not be taken for missing.
    if process.view.peek(|reader| reader.has_unreadable()) {
        return Ok(());
    }
    let home = &process.base.plan.home;
    let params = BootstrapParams { admin_password: home.admin_password()?, region: REGION.into() };
    identity.bootstrap(&params).await.context("cannot set up identity")?;
    servers::bootstrap(&process.view).await.context("cannot set up flavors")?;
    let project = admin_project(identity).await?;
    shared_network(process, networks, &project).await.context("cannot set up the shared network")?;
    image(process, images, &project).await.context("cannot set up the image tiny")
}

async fn admin_project(identity: &Arc<Identity>) -> anyhow::Result<ProjectId> {
    let projects = identity.all::<identity::record::Project>().await?;
    // Whoever manages another domain may call a project so as well.
    let admin = projects.into_iter().find(|project| identity::beyond::is_clouds_own(&project.domain, &project.name));
    Ok(admin.context("the project admin was removed")?.id)
}

/// The network's ranges are drawn once, at the cell's first start, beside all that this machine reaches then.
async fn shared_network(process: &Process, networks: &Networks, project: &ProjectId) -> anyhow::Result<()> {
    if networks.has_shared_network().await? {
        return Ok(());
    }
    let elsewhere = match process.base.plan.home.cell.driver {
        // This blocks for milliseconds, once in the cell's life and before it answers anybody.
        DriverKind::Qemu => node_net::reached_by_host()?,
        // Its guests have addresses and no packets.
        DriverKind::Fake => Vec::new(),
    };
    Ok(networks.bootstrap(project, &elsewhere).await?)
}

/// The id of the image is derived from the cell, so that a start that was cut short finds what it had begun.
async fn image(process: &Process, images: &Arc<Images>, owner: &ProjectId) -> anyhow::Result<()> {
    let cell = &process.base.plan.home.cell;
    let mut bits = [0x5a; 16];
    cell.tag.bytes().enumerate().for_each(|(at, byte)| bits[at % 16] ^= byte);
    let id = ImageId::from_uuid(ids::uuid::Builder::from_random_bytes(bits).into_uuid());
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
            Ok(Status::Staged(_) | Status::Active(_) | Status::Deactivated(_)) => return Ok(()),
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
            // Another process of the cell starts too, and does this. If it ends, somebody puts the image back.
            Ok(Status::Saving(_)) if world.timeout_at(until, process.view.advanced(seen)).await.is_err() => {
                tracing::warn!("the image tiny is still being made by another process");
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
        // Another was quicker.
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
        Content::File(path) => images.ingest(&Viewer::CLOUD, id, None, pieces(path)).await,
    }
}

enum Content {
    Placeholder,
    File(std::path::PathBuf),
}

/// What the file holds; an upload of one that cannot be opened breaks off.
fn pieces(path: &Path) -> impl futures_util::Stream<Item = Result<Bytes, std::io::Error>> + use<> {
    let opened = std::fs::File::open(path)
        .map_err(|error| std::io::Error::new(error.kind(), format!("cannot open {}: {error}", path.display())));
    stream::unfold(opened, |file| async move {
        let mut file = match file {
            Ok(file) => file,
            Err(error) => return Some((Err(error), Err(std::io::Error::other("it was not opened")))),
        };
        let mut piece = vec![0; PIECE_BYTES];
        match std::io::Read::read(&mut file, &mut piece) {
            Ok(0) => None,
            Ok(length) => {
                piece.truncate(length);
                Some((Ok(Bytes::from(piece)), Ok(file)))
            }
            Err(error) => Some((Err(error), Ok(file))),
        }
    })
}
