//! Fetches a published checksum, and the image that matches it.

use std::fs::File;
use std::io::{Read, Seek, Write};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use api_client::https::{Trust, is_untrusted, proxy};
use ureq::http::{Response, StatusCode};
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{ConnectProxyConnector, Connector as _, TcpConnector};
use ureq::{Agent, Body, Proxy, ProxyProtocol};
use url::Url;

use super::catalog::Source;
use super::checksum::{self, Checksum};
use super::signature::{SignatureError, Signers};

const REDIRECTS_MAX: usize = 10;
const CHECKSUM_FILE_BYTES_MAX: u64 = 4 << 20;
/// The suffixes of a checksum file's detached signature.
const SIGNATURE_SUFFIXES: [&str; 4] = [".gpg", ".asc", ".sig", ".sign"];
/// About ten times the size of the listed images. An endless response must not fill the disk.
const IMAGE_BYTES_MAX: u64 = 8 << 30;
/// Ends a download that trickles.
const DOWNLOAD_TIME_MAX: Duration = Duration::from_secs(12 * 3600);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const BUFFER_BYTES: usize = 256 << 10;

/// The newest build of a release.
pub struct Build {
    pub url: Url,
    pub checksum: Checksum,
    /// Whether the checksum's signature was verified.
    pub is_signed: bool,
}

/// The type of a requested file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FileType {
    /// TLS may be all that authenticates it, so no redirect may leave https.
    Checksums,
    /// Its checksum authenticates it.
    Image,
}

/// A web client for distributions' sites and their mirrors.
pub struct Downloader {
    /// The longest time without data.
    pub timeout: Duration,
    /// `None`: the checksums have no signature.
    pub signers: Option<Signers>,
}

impl Downloader {
    /// Reads the first checksum file in `directories` that lists the image.
    pub fn find_build(&self, source: &Source, directories: &[Url]) -> anyhow::Result<Build> {
        let mut attempts = Vec::new();
        for directory in directories {
            let url = directory.join(&source.checksum_file)?;
            let failure = || format!("cannot fetch {url} (check the network and https_proxy, or name a --mirror)");
            let mut response = self.get(&url, FileType::Checksums).with_context(failure)?;
            if response.status() != StatusCode::OK {
                attempts.push(format!("{url}: {}", response.status()));
                continue;
            }
            let bytes = self.read_small_file(&mut response).with_context(failure)?;
            match checksum::find(&String::from_utf8_lossy(&bytes), &source.image_file) {
                Some(checksum) => {
                    let is_signed = self.verify_signature(&url, &bytes)?;
                    return Ok(Build { url: directory.join(&source.image_file)?, checksum, is_signed });
                }
                None => attempts.push(format!("{url}: it has no SHA-256 or SHA-512 for this file")),
            }
        }
        let attempts = attempts.join("\n  ");
        bail!(
            "no checksum of {} was found. Name a directory that has one with --mirror\n  {attempts}",
            source.image_file
        )
    }

    /// Verifies the signature beside the checksum file at `url`. Returns false if none is required, and none can be verified.
    fn verify_signature(&self, url: &Url, checksums: &[u8]) -> anyhow::Result<bool> {
        let Some(signers) = &self.signers else { return Ok(false) };
        let Some(signature) = self.fetch_signature(url)? else {
            ensure!(!signers.is_required, "{url} has no signature ({})", SIGNATURE_SUFFIXES.join(", "));
            eprintln!("warning: {url} has no signature");
            return Ok(false);
        };
        match signers.verify(checksums, &signature) {
            Ok(()) => Ok(true),
            Err(error @ SignatureError::NoProgram) if !signers.is_required => {
                eprintln!("warning: the signature of {url} is not verified, because {error}");
                Ok(false)
            }
            Err(error) => Err(error).with_context(|| {
                format!(
                    "the signature of {url} cannot be verified. If it is by another key that you trust, pass --keyring"
                )
            }),
        }
    }

    fn fetch_signature(&self, signed: &Url) -> anyhow::Result<Option<Vec<u8>>> {
        for suffix in SIGNATURE_SUFFIXES {
            let mut url = signed.clone();
            url.set_path(&format!("{}{suffix}", signed.path()));
            let failure = || format!("cannot fetch {url}");
            let mut response = self.get(&url, FileType::Checksums).with_context(failure)?;
            match response.status() {
                StatusCode::OK => return self.read_small_file(&mut response).with_context(failure).map(Some),
                // A bucket answers 403 for a missing file.
                StatusCode::NOT_FOUND | StatusCode::FORBIDDEN => {}
                status => bail!("{}: {status}", failure()),
            }
        }
        Ok(None)
    }

    fn read_small_file(&self, response: &mut Response<Body>) -> anyhow::Result<Vec<u8>> {
        let bytes = response.body_mut().with_config().limit(CHECKSUM_FILE_BYTES_MAX).read_to_vec();
        bytes.map_err(|error| self.explain(error))
    }

    /// Streams a build into a temporary file, verifies it, and returns the file at its start.
    pub fn download(&self, build: &Build) -> anyhow::Result<File> {
        // /tmp is often in memory.
        let dir =
            std::env::var_os("TMPDIR").filter(|dir| !dir.is_empty()).map_or_else(|| "/var/tmp".into(), PathBuf::from);
        let unwritable = || format!("cannot write to {} (TMPDIR selects another directory)", dir.display());
        // The file has no name, so it disappears however this process ends.
        let mut file = tempfile::tempfile_in(&dir).with_context(unwritable)?;
        let response = self.get(&build.url, FileType::Image)?;
        ensure!(response.status() == StatusCode::OK, "the site responds with {}", response.status());
        let total = response.body().content_length().map(|bytes| format!(" of {}", bytes >> 20)).unwrap_or_default();
        let mut body = response.into_body().into_with_config().limit(IMAGE_BYTES_MAX).reader();
        let mut hasher = ring::digest::Context::new(build.checksum.algorithm);
        let mut buffer = vec![0; BUFFER_BYTES];
        let mut received: usize = 0;
        let mut last_report = steps::now();
        loop {
            let read = body.read(&mut buffer).map_err(|error| self.explain(error.into()));
            let length =
                read.with_context(|| format!("the transfer was interrupted after {}{total} MiB", received >> 20))?;
            if length == 0 {
                break;
            }
            hasher.update(&buffer[..length]);
            file.write_all(&buffer[..length]).with_context(unwritable)?;
            received += length;
            if last_report.elapsed() >= PROGRESS_INTERVAL {
                eprintln!("  {}{total} MiB", received >> 20);
                last_report = steps::now();
            }
        }
        let actual = Checksum { algorithm: build.checksum.algorithm, digest: hasher.finish().as_ref().to_vec() };
        ensure!(
            actual == build.checksum,
            "the data does not match its checksum. The site may be publishing a new build: try again later, or use \
             another --mirror\n  published {}\n  received  {actual}",
            build.checksum
        );
        file.rewind()?;
        Ok(file)
    }

    /// Follows redirects itself, because each URL may need another proxy.
    fn get(&self, url: &Url, file_type: FileType) -> anyhow::Result<Response<Body>> {
        let mut url = url.clone();
        for _ in 0..=REDIRECTS_MAX {
            let proxy = proxy::select(&url, |name| std::env::var(name).ok())?;
            let route = proxy.as_ref().map(|proxy| format!(" through the proxy {}:{}", proxy.host(), proxy.port()));
            let response = self.build_agent(&url, proxy)?.get(url.as_str()).call().map_err(|error| self.explain(error));
            let host = url.host_str().unwrap_or_default();
            let response =
                response.with_context(|| format!("the request to {host}{} failed", route.unwrap_or_default()))?;
            let location = response.headers().get("location").filter(|_| response.status().is_redirection());
            let Some(location) = location else { return Ok(response) };
            url = resolve_redirect(&url, &String::from_utf8_lossy(location.as_bytes()), file_type)?;
        }
        bail!("the site redirects more than {REDIRECTS_MAX} times")
    }

    fn build_agent(&self, url: &Url, proxy: Option<Proxy>) -> anyhow::Result<Agent> {
        let has_tls_proxy = proxy.as_ref().is_some_and(|proxy| proxy.protocol() == ProxyProtocol::Https);
        let config = Agent::config_builder()
            .proxy(proxy)
            .http_status_as_error(false)
            .max_redirects(0)
            .user_agent(concat!("mainstay/", env!("CARGO_PKG_VERSION")))
            .accept_encoding("identity")
            .timeout_resolve(Some(self.timeout))
            .timeout_connect(Some(self.timeout))
            .timeout_per_read(Some(self.timeout))
            .timeout_per_write(Some(self.timeout))
            .timeout_global(Some(DOWNLOAD_TIME_MAX))
            .build();
        let tcp = ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default());
        // A host without CA certificates can still use a mirror by http.
        if url.scheme() == "http" && !has_tls_proxy {
            return Ok(Agent::with_parts(config, tcp, DefaultResolver::default()));
        }
        Ok(Agent::with_parts(config, tcp.chain(Trust::system_and(&[])?), DefaultResolver::default()))
    }

    fn explain(&self, error: ureq::Error) -> anyhow::Error {
        if matches!(&error, ureq::Error::Timeout(reason) if *reason != ureq::Timeout::Global) {
            return anyhow!("no data arrived for {} s", self.timeout.as_secs());
        }
        let error = error.into_io();
        if is_untrusted(&error) {
            return anyhow!("its certificate is not trusted. For a private CA, set SSL_CERT_FILE");
        }
        error.into()
    }
}

fn resolve_redirect(from: &Url, location: &str, file_type: FileType) -> anyhow::Result<Url> {
    let target = from.join(location).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
    let target = target.with_context(|| format!("the site redirects to {location:?}, which is not a web address"))?;
    let leaves_tls = from.scheme() == "https" && target.scheme() != "https";
    ensure!(
        file_type == FileType::Image || !leaves_tls,
        "the site redirects to {target}, which is not protected by TLS"
    );
    Ok(target)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_image_may_be_redirected_to_http() {
        let from = "https://site/a/b".parse().unwrap();
        assert_eq!(resolve_redirect(&from, "../c", FileType::Checksums).unwrap().as_str(), "https://site/c");
        assert!(resolve_redirect(&from, "http://mirror/b", FileType::Checksums).is_err());
        assert!(resolve_redirect(&from, "http://mirror/b", FileType::Image).is_ok());
        assert!(resolve_redirect(&from, "ftp://mirror/b", FileType::Image).is_err());
    }
}
