//! Follows the operator's files while the API runs.
//!
//! The files are read periodically, which works with every way of replacing them. Content counts only when two checks in a
//! row have found it, so a file that is half written, or a new certificate whose key follows at once, has no effect.

use std::time::Duration;

use telemetry::problems::ProblemKind;
use world::Wall;

use crate::files::{CertificateError, CertificateFiles, Content, OperatorCertificate};

/// The interval at which to call [`Reloader::check`].
pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Unchanged files with a problem are evaluated again after this many checks: the time or the host's roots may have changed.
pub(crate) const RETRY_CHECKS: u32 = 30;

/// The certificate in use, and the state of its files.
pub struct Reloader {
    files: CertificateFiles,
    system_roots: Box<dyn Fn() -> Vec<u8> + Send>,
    current: OperatorCertificate,
    /// The result of the last read, and the number of checks that have found it again.
    seen: (Result<Content, CertificateError>, u32),
    /// The reason why the files' present content is not in use.
    refusal: Option<String>,
}

impl Reloader {
    /// Reads the first certificate.
    pub fn open(files: CertificateFiles, now: Wall) -> Result<Reloader, CertificateError> {
        Reloader::with_roots(files, || rpc::authorities::system_bundle().unwrap_or_default(), now)
    }

    pub(crate) fn with_roots(
        files: CertificateFiles,
        system_roots: impl Fn() -> Vec<u8> + Send + 'static,
        now: Wall,
    ) -> Result<Reloader, CertificateError> {
        let content = files.read()?;
        let current = files.check(&content, &system_roots(), None, now)?;
        Ok(Reloader { files, system_roots: Box::new(system_roots), current, seen: (Ok(content), 1), refusal: None })
    }

    /// The certificate in use.
    pub fn current(&self) -> &OperatorCertificate {
        &self.current
    }

    /// Reads the files, and calls `install` if they have another acceptable certificate. If that fails, it is tried again.
    pub fn check(&mut self, now: Wall, install: impl FnOnce(&OperatorCertificate) -> Result<(), String>) {
        let read = self.files.read();
        if read != self.seen.0 {
            self.seen = (read, 0);
            return;
        }
        self.seen.1 = self.seen.1.wrapping_add(1);
        let has_problem = self.refusal.is_some() || self.current.unknown_issuer.is_some();
        let is_due = self.seen.1 == 1 || (has_problem && self.seen.1.is_multiple_of(RETRY_CHECKS));
        // With a wrong clock, the wrong one of several certificates in the file may have been chosen.
        let may_choose_another = !self.current.is_valid_at(now) && self.seen.1.is_multiple_of(RETRY_CHECKS);
        if !is_due && !may_choose_another {
            return;
        }
        let checked =
            read.and_then(|content| self.files.check(&content, &(self.system_roots)(), Some(&self.current), now));
        if !is_due && checked.is_err() {
            return;
        }
        let installed = checked.map_err(|error| error.to_string()).and_then(|next| {
            if next.certified.cert != self.current.certified.cert || next.client_trust != self.current.client_trust {
                install(&next)?;
                tracing::info!(file = %self.files.chain.display(), "the API's certificate was reloaded");
            }
            self.current = next;
            Ok(())
        });
        let refusal = installed.err();
        if let Some(error) = refusal.as_ref().filter(|_| refusal != self.refusal) {
            tracing::error!(error, "the API's certificate was not reloaded");
        }
        self.refusal = refusal;
    }

    /// The problems that need an operator, each with its fix.
    pub fn problems(&self, now: Wall) -> Vec<(ProblemKind, String)> {
        let file = &self.files.chain;
        let refusal = self.refusal.iter().map(|cause| format!("the API still uses its previous certificate: {cause}"));
        let unknown = self.current.unknown_issuer.iter().map(|issuer| {
            format!(
                "{} may lack an intermediate certificate: its issuer {issuer:?} is unknown on this host. If that is an \
                 intermediate, append it to the file. If it is a root, name its file with --tls-ca, which the `openstack` \
                 client needs too",
                file.display()
            )
        });
        let invalid = |text| (ProblemKind::ApiCertificateInvalid, text);
        let has_expired = self.current.expiry().is_before(now);
        let kind = if has_expired { ProblemKind::CertificateExpired } else { ProblemKind::CertificateExpiring };
        let expiry = self.current.expiry_warning(file, now).map(|text| (kind, text));
        refusal.map(invalid).chain(expiry).chain(unknown.map(invalid)).collect()
    }
}
