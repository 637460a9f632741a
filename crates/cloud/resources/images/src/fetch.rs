//! Runs imports: accepts them, downloads from the web, and takes over imports scope process has ended.
//!
//! ```text
//!   staged ──commit──▶ active
//!   queued ──commit──▶ importing(token) ── fetched, checked and copied, as an upload is ──commit──▶ active
//!      ▲                   │ refused, interrupted, too large, idle
//!      └───────────────────┘
//! ```
//! Staged data was checked when it was uploaded, so its import is one commit. An import from the web is an upload that the service
//! sends to itself: once it is accepted, it needs no client.
//!
//! After a crash at any point, the import is restarted by the next start under this name, or by another service that
//! sees that there is none. An import that was started too often is abandoned: it may be the cause of the crashes.

use std::sync::Arc;

use store::{Hookable, Reader, Txn};

use crate::error::ImageError;
use crate::image::{Image, ImageId, Project, Purpose, Status, Upload};
use crate::import::{Import, Outcome, Requester, Source, TaskId};
use crate::import_queue::{ImportPermit, QueueFull};
use crate::ingest::{IngestError, UploadClaim, claim_for_upload};
use crate::quota;
use crate::rules::{Change, Viewer};
use crate::service::Images;
use crate::state::ActiveUpload;
use crate::tasks::Task;
use crate::web::WebError;

/// Why an import was not accepted, or did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// As with an upload.
    #[error(transparent)]
    Upload(#[from] IngestError),
    /// There is no staged data to import.
    #[error("the image is {status}: data must be staged before it can be imported")]
    NotStaged {
        /// Its status.
        status: &'static str,
    },
    /// This service has no web import.
    #[error("this cloud does not import images from the web")]
    NoWeb,
    /// The data cannot be fetched.
    #[error(transparent)]
    Web(#[from] WebError),
    /// More imports than this service accepts at once.
    #[error("{max} imports of {scope} have not ended yet: retry when one has finished")]
    Busy {
        /// The limit.
        max: usize,
        /// The scope of the limit.
        scope: &'static str,
    },
}

impl From<QueueFull> for ImportError {
    fn from(QueueFull { max, scope }: QueueFull) -> ImportError {
        ImportError::Busy { max, scope }
    }
}

impl From<ImageError> for ImportError {
    fn from(error: ImageError) -> ImportError {
        ImportError::Upload(error.into())
    }
}

impl Images {
    /// Whether this service can fetch images from the web.
    pub fn has_web(&self) -> bool {
        self.context.web.is_some()
    }

    /// Accepts an import into an image. A staged import is complete on return. A web import continues in the
    /// background, and succeeds or fails even if this process ends.
    pub async fn import(
        self: &Arc<Self>,
        viewer: &Viewer,
        id: ImageId,
        source: Source,
        by: Requester,
    ) -> Result<(), ImportError> {
        let import = self.new_import(source, by);
        match import.source.clone() {
            Source::Staged => self.import_staged(viewer, id, &import).await.map(drop),
            Source::Web(url) => {
                let permit = self.admit(&url, &import.by.project)?;
                let claim =
                    self.claim(viewer, id, (Purpose::Import, None), |image| image.with_import(import.clone())).await?;
                self.begin_import(claim, url, import.by.project, Some(permit));
                Ok(())
            }
        }
    }

    /// Atomically creates an image of `owner` and accepts a web import into it.
    pub async fn import_new(
        self: &Arc<Self>,
        viewer: &Viewer,
        owner: Project,
        changes: Vec<Change>,
        url: &str,
        by: Requester,
    ) -> Result<Task, ImportError> {
        self.register().await.map_err(ImageError::from)?;
        let permit = self.admit(url, &by.project)?;
        let import = Import { created_image: true, ..self.new_import(Source::Web(url.to_owned()), by) };
        let (upload, live) = self.new_upload(Purpose::Import);
        let queued = self.new_image(viewer, owner, None, changes)?;
        let image = claim_for_upload(&queued, &upload, queued.created)?.with_import(import.clone());
        self.insert(viewer, &image).await?;
        if let Some(claim) = UploadClaim::of(&image, live) {
            self.begin_import(claim, url.to_owned(), import.by.project.clone(), Some(permit));
        }
        Ok(Task { import, image })
    }

    fn new_import(&self, source: Source, by: Requester) -> Import {
        let (id, now) = (TaskId::random(&self.world), self.world.wall());
        let outcome = Outcome::Running;
        Import { id, source, by, created_image: false, attempts: 1, created: now, updated: now, outcome }
    }

    /// Validates the URL, without contacting it, and admits the import.
    fn admit(&self, url: &str, project: &Project) -> Result<ImportPermit, ImportError> {
        self.context.web.as_ref().ok_or(ImportError::NoWeb)?.check(url)?;
        Ok(self.imports.accept(project)?)
    }

    async fn import_staged(&self, viewer: &Viewer, id: ImageId, import: &Import) -> Result<Image, ImportError> {
        let import_into = |image: &Image| {
            viewer.may_change(image).map_err(ImageError::Change)?;
            match &image.status {
                Status::StagedData(staged) => {
                    let active = Status::Active(staged.content.clone());
                    Ok(image.clone().with_import(import.clone()).ended(active, Outcome::Succeeded, import.created))
                }
                Status::Queued | Status::Saving(_) | Status::Active(_) | Status::Deactivated(_) => {
                    Err(ImportError::NotStaged { status: image.status.name() })
                }
            }
        };
        let within_limit = |reader: &Reader<'_>, _: &mut Txn, image: &Image| {
            let bytes = image.content().map_or(0, |content| content.size_bytes);
            let checked = if viewer.is_limited() { quota::check_import(reader, &image.owner, bytes) } else { Ok(()) };
            checked.map_err(ImportError::from)
        };
        self.rewrite_with(viewer, id, import_into, within_limit).await
    }

    /// Queues the download for a claimed image.
    fn begin_import(self: &Arc<Self>, claim: UploadClaim, url: String, project: Project, permit: Option<ImportPermit>) {
        // The download is independent of the request that started it.
        let images = Arc::new(self.with_commit_hook(None));
        self.world.spawn("image import", async move {
            let _permit = permit;
            let _permit = images.imports.acquire_running(&project).await;
            if let Err(error) = images.fetch(&claim, &url).await {
                let reason = error.to_string();
                tracing::info!(image = %claim.id, reason, "import refused or interrupted");
                images.release(&claim, &reason).await;
            }
        });
    }

    async fn fetch(self: &Arc<Self>, claim: &UploadClaim, url: &str) -> Result<Image, ImportError> {
        let web = self.context.web.as_ref().ok_or(ImportError::NoWeb)?;
        let download = web.open(url).await?;
        self.check_size(download.size_bytes)?;
        Ok(self.upload(claim, download.size_bytes, download.body).await?)
    }

    /// Resolves an upload scope process has ended, if it is still the current one: this service restarts an import, and
    /// any other image is queued again.
    pub(crate) async fn take_over(self: &Arc<Self>, id: ImageId, token: &str) -> Result<(), ImageError> {
        let ((upload, live), now) = (self.new_upload(Purpose::Import), self.world.wall());
        let settled = self.rewrite::<ImageError>(&Viewer::CLOUD, id, |image| match &image.status {
            Status::Saving(dead) if dead.token == token => Ok(image.resumed(&upload, now)),
            // Another process has resolved it.
            Status::Saving(_) | Status::Queued | Status::StagedData(_) | Status::Active(_) | Status::Deactivated(_) => {
                Err(ImageError::NotFound)
            }
        });
        let image = match settled.await {
            Ok(image) => image,
            Err(ImageError::NotFound) => return Ok(()),
            Err(error) => return Err(error),
        };
        match (image.importing(), UploadClaim::of(&image, live)) {
            (Some(Import { source: Source::Web(url), by, .. }), Some(claim)) => {
                tracing::info!(image = %id, "an import was interrupted by the end of its process: restarting it");
                // It was already admitted once, so it needs no permit; it takes one if available.
                self.begin_import(claim, url.clone(), by.project.clone(), self.imports.accept(&by.project).ok());
            }
            _ => tracing::info!(
                image = %id,
                "an upload was interrupted by the end of its process: the image is queued again, upload it once more"
            ),
        }
        Ok(())
    }

    /// Registers an upload to this run of the service.
    pub(crate) fn new_upload(&self, purpose: Purpose) -> (Upload, ActiveUpload) {
        let token = world::ids::random_uuid(&self.world).simple().to_string();
        let live = ActiveUpload::new(&self.state, &token);
        (Upload { token, holder: self.context.name.clone(), run: self.run.clone(), purpose }, live)
    }
}
