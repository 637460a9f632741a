//! Reads the references of a request with the caller's rights, and validates their content.
//!
//! Only the id in a reference counts, so a tenant cannot direct a request to another host. The built-in key manager is asked first,
//! then the Barbican of the catalog: secrets that were stored before its registration remain usable.

mod barbican;
mod error;
mod session;

use std::sync::Arc;
use std::time::Duration;

use api::Fault;
use api_tls::bundle::{Bundle, Parts};
use balancers::tls::{Content, ContentKind, Contents, Lookup, PemSource, PendingLookups, Summary};
use futures_util::future::try_join_all;
use identity::Identity;
use identity_backends::WaitLimit;
use key_manager::KeyManager;
use world::World;

use self::barbican::Barbican;
use self::error::{ReadError, explain, explain_foreign_list};
pub(crate) use self::session::Credentials;
use self::session::Session;

/// The time for all references of a request. The rest of its deadline is for the commit.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The references that are read at once.
const CONCURRENT_READS: usize = 4;
/// The most PEM text of one reference, which must fit into a record. The key counts twice, as it does when encrypted.
const CONTENT_BYTES_MAX: usize = 200 * 1024;
/// The same for all references of a request.
const REQUEST_BYTES_MAX: usize = 4 << 20;

/// The key managers of the cell. Cloning is cheap.
#[derive(Clone)]
pub struct CertificateSource {
    world: World,
    built_in: KeyManager,
    catalog: Option<Arc<Identity>>,
    waiting: Arc<WaitLimit>,
}

impl CertificateSource {
    /// Reads from the built-in key manager.
    pub fn new(world: &World, built_in: KeyManager) -> CertificateSource {
        CertificateSource { world: world.clone(), built_in, catalog: None, waiting: Arc::default() }
    }

    /// Also reads from a Barbican in the catalog.
    #[must_use]
    pub fn with_catalog(self, identity: &Arc<Identity>) -> CertificateSource {
        CertificateSource { catalog: Some(Arc::clone(identity)), ..self }
    }

    pub(crate) async fn resolve(
        &self,
        credentials: Credentials<'_>,
        unresolved: &PendingLookups,
    ) -> Result<Contents, Fault> {
        let started = self.world.now();
        let barbican =
            self.find_barbican().await.map_err(|error| Fault::unavailable(format!("The key manager {error}.")))?;
        // A Barbican that hangs must not occupy the admission slots of other requests.
        let permit = barbican.as_ref().map(|_| self.waiting.enter()).transpose();
        let _permit =
            permit.map_err(|_| Fault::unavailable("Too many requests wait for the key manager. Try again later."))?;
        let session = Session { built_in: &self.built_in, barbican, credentials };
        // Key derivations and signature checks take long.
        api::serve::offload().await;
        // Not a timer, which cannot interrupt a computation.
        let check_time = || {
            let text = "Reading the certificates took too long. Try again, or name fewer in one request.";
            if self.world.now().since(started) < TIMEOUT { Ok(()) } else { Err(Fault::unavailable(text)) }
        };

        let mut contents = Contents::new();
        let mut bytes = 0;
        let lookups: Vec<Lookup> = unresolved.lookups.iter().cloned().collect();
        for batch in lookups.chunks(CONCURRENT_READS) {
            check_time()?;
            let reads: Vec<_> = batch.iter().map(|lookup| Box::pin(self.read(&session, lookup))).collect();
            let read = try_join_all(reads).await?;
            bytes += read.iter().map(measure).sum::<usize>();
            if bytes > REQUEST_BYTES_MAX {
                let limit = REQUEST_BYTES_MAX >> 20;
                return Err(Fault::bad_request(format!(
                    "The certificates of the request exceed {limit} MiB. Name fewer."
                )));
            }
            contents.extend(batch.iter().cloned().zip(read.into_iter().map(Arc::new)));
        }
        for check in &unresolved.checks {
            check_time()?;
            let authorities = select_pem(&contents, &check.authorities);
            select_pem(&contents, &check.revocations).verify_revocations(&authorities).map_err(explain_foreign_list)?;
        }
        Ok(contents)
    }

    async fn find_barbican(&self) -> Result<Option<Barbican>, ReadError> {
        let Some(identity) = &self.catalog else { return Ok(None) };
        let url =
            identity.find_external_key_manager().await.map_err(|error| ReadError::Unavailable(error.to_string()))?;
        url.map(|url| Barbican::new(&self.world, &url)).transpose()
    }

    async fn read(&self, session: &Session<'_>, lookup: &Lookup) -> Result<Content, Fault> {
        let parts = session.read_parts(lookup).await;
        parts.and_then(|parts| self.parse(lookup.kind, &parts)).map_err(|error| explain(lookup, &error))
    }

    fn parse(&self, kind: ContentKind, parts: &Parts) -> Result<Content, ReadError> {
        let content = convert(match kind {
            ContentKind::Certificate => parts.parse_certificate(self.world.wall())?,
            ContentKind::Authorities => parts.parse_authorities()?,
            ContentKind::Revocations => parts.parse_revocations()?,
        });
        if measure(&content) > CONTENT_BYTES_MAX { Err(ReadError::TooLarge(CONTENT_BYTES_MAX)) } else { Ok(content) }
    }
}

fn convert(bundle: Bundle) -> Content {
    let summary =
        Summary { subject: bundle.summary.subject, names: bundle.summary.names, expires: bundle.summary.expires };
    Content { public_pem: bundle.public_pem, key_pem: bundle.key_pem, summary }
}

fn measure(content: &Content) -> usize {
    content.public_pem.len() + 2 * content.key_pem.as_ref().map_or(0, String::len)
}

fn select_pem(contents: &Contents, source: &PemSource) -> Parts {
    Parts::single(match source {
        PemSource::Requested(lookup) => contents[lookup].public_pem.as_str(),
        PemSource::Stored(pem) => pem.as_str(),
    })
}
