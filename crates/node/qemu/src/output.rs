//! Gives a failure code to the error output of another program, where it is read.

use driver::{Failure, FailureCode};

/// The failure that QEMU, one of its tools or a tool of Ceph describes in `output`. They report no codes.
pub fn classify_output(output: &str) -> Failure {
    const PATTERNS: [(FailureCode, &[&str]); 4] = [
        (FailureCode::ImageDataDamaged, &["is corrupt"]),
        (FailureCode::NoSpace, &["No space left", "Disk quota exceeded"]),
        (FailureCode::HostUnreachable, &["is unreachable"]),
        (FailureCode::StorageBackendFailed, &["rbd", "Ceph", "ceph", "keyring", "qemu-img"]),
    ];
    let found = PATTERNS.iter().find(|(_, patterns)| patterns.iter().any(|pattern| output.contains(pattern)));
    Failure::new(found.map_or(FailureCode::General, |(code, _)| *code), output)
}

/// The same, prefixed with the operation that failed.
pub fn tool_failure(context: &str, output: &str) -> Failure {
    classify_output(output).reworded(format!("{context}: {output}"))
}
