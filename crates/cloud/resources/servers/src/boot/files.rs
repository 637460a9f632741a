//! Injected files of a new server, limited by the project's quota and by the size of a guest's specification.

use placement::quota::EffectiveLimits;

use crate::accept::error::AcceptError;
use crate::user_data::File;

/// Maximum total size of one server's files: the same as for user data.
const BYTES_MAX: usize = 65_535;

/// Rejects too many or too large files.
pub(crate) fn check(files: &[File], quota: &EffectiveLimits) -> Result<(), AcceptError> {
    let longest = |size: fn(&File) -> usize| files.iter().map(size).max().unwrap_or_default();
    for (resource, wanted) in [
        ("injected_files", files.len()),
        ("injected_file_path_bytes", longest(|file| file.path.len())),
        ("injected_file_content_bytes", longest(|file| file.content.len())),
    ] {
        let wanted = wanted as u64;
        if let Some(limit) = quota.limit(resource).filter(|limit| wanted > *limit) {
            return Err(AcceptError::OverQuota { resources: resource.to_owned(), wanted, used: 0, limit });
        }
    }
    let bytes: usize = files.iter().map(|file| file.path.len() + file.content.len()).sum();
    if files.len() > node_spec::CONTENTS_MAX || bytes > BYTES_MAX {
        return Err(AcceptError::Invalid(format!(
            "The request injects {} files with {bytes} bytes; at most {} files with {BYTES_MAX} bytes in all \
             are possible, regardless of the quota.",
            files.len(),
            node_spec::CONTENTS_MAX
        )));
    }
    Ok(())
}
