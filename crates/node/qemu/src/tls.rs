//! TLS with a pre-shared key between two nodes, for volume exports and migrations.
//!
//! QEMU reads the key from a directory. It gets that as a descriptor, since it can reach no path below the agent's own directory.

use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use rustix::fs::{Gid, Uid};
use serde_json::{Value, json};

use crate::error::{Context, Result};
use crate::files::write_atomic;

const DIR: &str = "tls";
const USER: &str = "mainstay";
/// AES-GCM with TLS 1.2. Under TLS 1.3, GnuTLS changes an AES key after 2^24 records, about 64 GB of guest memory. That is not
/// thread-safe, and crashes a QEMU whose other thread reads the return path. A peer that also offers TLS 1.3 negotiates this.
const PRIORITY: &str = "NORMAL:-VERS-ALL:+VERS-TLS1.2:-CIPHER-ALL:+AES-256-GCM:+AES-128-GCM";
/// The group ffdhe2048 of RFC 7919. QEMU would otherwise spend a second generating its own at each start.
const GROUP: &str = "-----BEGIN DH PARAMETERS-----
MIIBCAKCAQEA//////////+t+FRYortKmq/cViAnPTzx2LnFg84tNpWp4TZBFGQz
+8yTnc4kmz75fS/jY2MMddj2gbICrsRhetPfHtXV/WVhJDP1H18GbtCFY2VVPe0a
87VXE15/V8k1mE8McODmi3fipona8+/och3xWKE2rec1MKzKT0g6eXq8CrGCsyT7
YdEIqUuyyOP7uWrat2DX9GgdT0Kj3jlN9K5W7edjcrsZCwenyO4KbXCeAvzhzffi
7MA0BM0oNC9hkXL+nOmFg/+OTxIy7vKBg8P+OxtMb61zO7X8vC7CIAXFjvGDfRaD
ssbzSibBsu/6iGtCOGEoXJf//////////wIBAg==
-----END DH PARAMETERS-----
";

/// Which end of a connection it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The listening end.
    Server,
    /// The connecting end.
    Client,
}

/// Writes `key` to a subdirectory of `dir` that only `user` can read, and opens that directory.
pub fn write_key(dir: &Path, key: &str, user: Option<u32>) -> Result<File> {
    let dir = dir.join(DIR);
    let write = || {
        std::fs::create_dir_all(&dir)?;
        std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(0o700))?;
        for (name, text) in [("keys.psk", format!("{USER}:{key}\n")), ("dh-params.pem", GROUP.to_owned())] {
            let path = dir.join(name);
            if std::fs::read(&path).ok().as_deref() != Some(text.as_bytes()) {
                write_atomic(&path, text.as_bytes())?;
            }
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o400))?;
            chown(&path, user)?;
        }
        chown(&dir, user)?;
        File::open(&dir)
    };
    write().context("cannot store a key")
}

fn chown(path: &Path, user: Option<u32>) -> std::io::Result<()> {
    let owner = user.map(|user| (Uid::from_raw(user), Gid::from_raw(user)));
    let (user, group) = owner.unzip();
    Ok(rustix::fs::chown(path, user, group)?)
}

/// The QEMU credentials object with this name, for the key directory at this descriptor.
pub fn credentials(name: &str, end: End, descriptor: i64) -> Value {
    let dir = format!("/proc/self/fd/{descriptor}");
    let mut credentials = json!({"qom-type": "tls-creds-psk", "id": name, "dir": dir, "priority": PRIORITY});
    credentials["endpoint"] = match end {
        End::Server => "server".into(),
        End::Client => "client".into(),
    };
    if end == End::Client {
        credentials["username"] = USER.into();
    }
    credentials
}

/// The same for `qemu-img` as a client, with the key stored in `dir`.
pub fn credentials_in(name: &str, dir: &str) -> String {
    let mut credentials = credentials(name, End::Client, 0);
    credentials["dir"] = format!("{dir}/{DIR}").into();
    credentials.to_string()
}
