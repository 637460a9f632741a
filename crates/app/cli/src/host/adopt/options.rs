//! Carries the options of `mainstay up` over to the settings files of the services.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::Command;

use anyhow::Context;
use daemon::home::{Home, make_dir, write_private};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;

use super::files::run;
use crate::env_file::EnvFile;
use crate::host::local::SETTINGS_DIR;
use crate::up::daemons::Invocation;

/// The port of the control service's API.
const API_PORT: u16 = 8774;
/// The options that name the API's certificate, each with the name of its copy.
const TLS_FILES: [(&str, &str); 3] =
    [("--tls-cert", "fullchain.pem"), ("--tls-key", "privkey.pem"), ("--tls-ca", "root.pem")];
/// The variables that the agent has inherited from `up`.
const AGENT_VARIABLES: [&str; 4] =
    ["MAINSTAY_ACCELERATION", "MAINSTAY_PROCESSOR", "MAINSTAY_DEDICATED_CPUS", "MAINSTAY_RESERVED_MEMORY_MIB"];

/// Writes the settings for a host at `address`. Those that the operator has already made there stay.
pub(super) fn save(home: &Home, daemon: &Invocation, address: IpAddr) -> anyhow::Result<()> {
    let mut agent = EnvFile::open("agent.env")?;
    for name in AGENT_VARIABLES {
        if let Some(value) = daemon.find_variable(name).filter(|_| agent.get(name).is_none()) {
            agent.set(name, value);
        }
    }
    if home.cell.resume_guests_after_boot && !has_option(&agent, "--resume-guests-after-boot") {
        add_option(&mut agent, "--resume-guests-after-boot");
    }
    agent.save()?;
    save_api_options(home, daemon, address)
}

fn save_api_options(home: &Home, daemon: &Invocation, address: IpAddr) -> anyhow::Result<()> {
    let mut control = EnvFile::open("control.env")?;
    if has_option(&control, "--public-url") || has_option(&control, "--tls-cert") {
        return Ok(());
    }
    let listen = SocketAddr::new(address, API_PORT);
    // The service does not listen on loopback.
    let url = daemon.find_option("--public-url").filter(|url| !is_loopback(url));
    if let Some(url) = url {
        add_option(&mut control, &format!("--public-url {url}"));
        eprintln!("mainstay: note: the API moves to {listen}: make sure that {url} reaches it there");
    }
    match daemon.find_path("--tls-cert") {
        Some(chain) if url.is_some() || covers_address(&read(&chain)?, address) => {
            copy_certificate(daemon, &mut control)?
        }
        Some(chain) => eprintln!(
            "mainstay: note: {} is not valid for {address}, so the API gets a certificate of the cell's CA",
            chain.display()
        ),
        None if home.path("api-ca.crt").exists() => eprintln!(
            "mainstay: note: the API gets a certificate of the cell's CA. For your own, add --tls-cert to OPTIONS in \
             {SETTINGS_DIR}/control.env"
        ),
        None => {}
    }
    control.save()
}

/// The service is not root, and cannot see `/root`, `/home` and `/tmp`.
fn copy_certificate(daemon: &Invocation, control: &mut EnvFile) -> anyhow::Result<()> {
    let share = |path: &Path| -> anyhow::Result<()> {
        run(Command::new("chgrp").arg("mainstay").arg(path))?;
        run(Command::new("chmod").arg("g+rX").arg(path))
    };
    let dir = Path::new(SETTINGS_DIR).join("tls");
    make_dir(&dir)?;
    share(&dir)?;
    for (option, name) in TLS_FILES {
        let Some(original) = daemon.find_path(option) else { continue };
        let copy = dir.join(name);
        write_private(&copy, &read(&original)?)?;
        share(&copy)?;
        add_option(control, &format!("{option} {}", copy.display()));
    }
    eprintln!("mainstay: note: the API's certificate was copied to {}: put renewed files there", dir.display());
    Ok(())
}

fn read(file: &Path) -> anyhow::Result<Vec<u8>> {
    fs::read(file).with_context(|| {
        format!(
            "cannot read {}, a file of the API's certificate: restore it, or name another with --tls-cert in OPTIONS of \
             {SETTINGS_DIR}/control.env",
            file.display()
        )
    })
}

fn has_option(settings: &EnvFile, option: &str) -> bool {
    settings.get("OPTIONS").is_some_and(|options| options.contains(option))
}

fn add_option(settings: &mut EnvFile, words: &str) {
    let options = format!("{} {words}", settings.get("OPTIONS").unwrap_or_default());
    settings.set("OPTIONS", options.trim());
}

fn is_loopback(url: &str) -> bool {
    let url = url.parse::<http::Uri>().unwrap_or_default();
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

fn covers_address(pem: &[u8], address: IpAddr) -> bool {
    let name = ServerName::from(address);
    let pem = config::text_file::decode_or_latin1(pem).unwrap_or_default();
    CertificateDer::pem_slice_iter(pem.as_bytes()).filter_map(Result::ok).any(|certificate| {
        ParsedCertificate::try_from(&certificate)
            .is_ok_and(|parsed| rustls::client::verify_server_name(&parsed, &name).is_ok())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_urls_are_recognized() {
        let urls = ["https://localhost:8774", "https://127.0.0.1", "https://[::1]:8774", "https://cloud.example:8774"];
        assert_eq!(urls.map(is_loopback), [true, true, true, false]);
    }
}
