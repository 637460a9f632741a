//! Chooses the small files of a control host for a snapshot.

use std::fs;
use std::path::{Path, PathBuf};

use cell_backup::encryption::HostKey;
use cell_backup::files::{ArchiveBuilder, ArchiveKind, EncryptedFiles};
use cell_backup::manifest::checksum;
use daemon::home::{Home, INSTALLED};
use world::World;

use crate::env_file::EnvFile;

/// The files of the home, apart from those that its processes create again.
const IN_HOME: [&str; 6] = ["cell.json", "admin-password", "pki", "fence", "shared", "offers"];
/// The settings of an installed cell.
const SETTINGS: &str = "/etc/mainstay";
/// The keys of this host's etcd member and NATS server, which are issued again.
const REISSUED: [&str; 2] = ["quorum", "bus"];
/// The options of `serve` that name the API's certificate.
const CERTIFICATE_OPTIONS: [&str; 3] = ["--tls-cert", "--tls-key", "--tls-ca"];

/// The control process of `home`.
pub(super) fn host_name(home: &Home) -> String {
    let running = home.processes().unwrap_or_default().into_iter().find(|process| process.role == pki::Role::Control);
    running.map_or_else(|| format!("control/{}", home.name_or(None, "main")), |process| process.to_string())
}

/// Reads and encrypts the files, and those in `included`.
pub(super) fn collect(
    world: &World,
    home: &Home,
    included: &[PathBuf],
    host_key: Option<&HostKey>,
) -> anyhow::Result<EncryptedFiles> {
    let (root, settings) = (home.path(""), Path::new(SETTINGS));
    let mut outside = included.iter().map(std::path::absolute).collect::<Result<Vec<_>, _>>()?;
    if fs::canonicalize(INSTALLED).is_ok_and(|installed| installed == root) && settings.exists() {
        let environment = fs::read(settings.join("control.env")).unwrap_or_default();
        let is_elsewhere = |file: &PathBuf| !file.starts_with(settings) && !file.starts_with(home.path("shared"));
        outside.extend(certificate_files(&environment).into_iter().filter(is_elsewhere));
        outside.push(settings.to_owned());
    }
    let excluded = REISSUED.map(|name| settings.join(name));
    home.with_keys_locked(world, |key| {
        let mut keys = ArchiveBuilder::new(ArchiveKind::Keys, &root, key, &[]);
        IN_HOME.iter().map(|name| home.path(name)).filter(|path| path.exists()).for_each(|path| keys.add(&path));
        let mut others = ArchiveBuilder::new(ArchiveKind::Settings, Path::new("/"), key, &excluded);
        outside.iter().for_each(|path| others.add(path));
        let ((keys, omitted_keys), (settings, omitted_settings)) = (keys.finish(world)?, others.finish(world)?);
        let authorities = home.read_pki("authority.crt")? + &home.read_pki("quorum.crt").unwrap_or_default();
        Ok(EncryptedFiles {
            host: host_name(home),
            authorities: checksum(authorities.as_bytes()),
            keys,
            settings,
            unlock_key: host_key.map(|host_key| host_key.encrypt_unlock_key(&key.write())).transpose()?,
            omissions: [omitted_keys, omitted_settings].concat(),
        })
    })
}

/// The files of the API's certificate in the options that `environment`, a file of systemd, gives to the service.
pub(crate) fn certificate_files(environment: &[u8]) -> Vec<PathBuf> {
    let file = EnvFile::parse(Path::new("control.env"), environment);
    let options = file.ok().and_then(|file| file.get("OPTIONS")).unwrap_or_default();
    let is_separator = |char: char| char.is_whitespace() || ['=', '"', '\''].contains(&char);
    let words: Vec<&str> = options.split(is_separator).filter(|word| !word.is_empty()).collect();
    words.windows(2).filter(|pair| CERTIFICATE_OPTIONS.contains(&pair[0])).map(|pair| PathBuf::from(pair[1])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_files_come_from_the_effective_options() {
        let environment =
            "OPTIONS=--tls-cert /old\n# OPTIONS=--tls-ca /x\nOPTIONS=\"--tls-cert=/a.pem \\\n --tls-key /b.pem\"\r\n";
        assert_eq!(certificate_files(b"# M\xfcller\n OPTIONS = --tls-ca /c.pem"), [Path::new("/c.pem")]);
        assert_eq!(certificate_files(environment.as_bytes()), [Path::new("/a.pem"), Path::new("/b.pem")]);
    }
}
