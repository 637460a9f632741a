//! Assembles a process's part of a bundle, and the directory in which it retains diagnostics.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::Settings;
use diagnostics::Diagnostics;
use diagnostics::log::LogFiles;
use diagnostics::process::{ProcessFiles, ProcessNote, public_arguments};
use diagnostics::spans::{FailedTraces, SpanFiles};
use pki::Role;
use rpc::Health;
use telemetry::Ring;

use super::{RELEASE, logs};
use crate::home::Home;

/// The directory of control processes' directories in the home, and the directory of an agent process in its own.
pub const DIR: &str = "diagnostics";
/// The recorded operations in a control process's directory.
pub const RECORDINGS: &str = "recordings";

/// The directory of a control process.
pub fn control_dir(home: &Home, role: Role, name: &str) -> PathBuf {
    home.path(DIR).join(format!("{role}-{name}"))
}

/// The diagnostics that a process retains across restarts.
pub struct Retention {
    dir: PathBuf,
    pub failed: Arc<FailedTraces>,
}

impl Retention {
    /// Retains the log, and the failed traces of `ring`, in `dir`.
    pub fn start(dir: &Path, ring: &Arc<Ring>) -> Retention {
        logs::retain_in(dir);
        Retention { dir: dir.to_owned(), failed: FailedTraces::start(ring, dir) }
    }

    /// The providers of the process or node that `ring` names, which listens at `address`. Of the nodes of one process,
    /// only the first supplies the files that they share.
    pub fn part(
        &self,
        ring: &Arc<Ring>,
        address: SocketAddr,
        (health, settings): (&Health, &Arc<Settings>),
        is_first: bool,
    ) -> Diagnostics {
        let arguments = || std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
        let note = ProcessNote {
            process: ring.process().to_owned(),
            release: RELEASE.to_owned(),
            pid: std::process::id(),
            endpoint: address.to_string(),
            started: diagnostics::timestamp(ring.world().wall()),
            arguments: if is_first { public_arguments(arguments()) } else { Vec::new() },
        };
        if is_first && let Err(error) = note.write(&self.dir) {
            tracing::warn!(dir = %self.dir.display(), %error, "diagnostics cannot be saved; a restart loses them");
        }
        let part = Diagnostics::new(ring.world());
        part.add(Arc::new(ProcessFiles { note, running: Some((health.clone(), Arc::clone(settings))) }));
        if is_first {
            part.add(Arc::new(LogFiles { dir: self.dir.clone(), running: Some(logs::retained().clone()) }));
        }
        part.add(Arc::new(SpanFiles {
            failed: is_first.then(|| Arc::clone(&self.failed)),
            ring: Some(Arc::clone(ring)),
        }));
        part
    }
}
