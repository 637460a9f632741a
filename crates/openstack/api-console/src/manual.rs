//! Serves the files of the manual from this host's disk, so that it needs no internet and matches the release.
//!
//! The browser renders the Markdown. Like the console's scripts, the files need no login.

use std::path::{Component, Path, PathBuf};
use std::sync::LazyLock;

use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};

use crate::error::ConsoleError;

/// The manual's directory in the package.
const INSTALLED: &str = "/usr/share/doc/mainstay";
/// An SVG file that is opened directly must run no script in the console's origin.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; sandbox";

static DIRECTORY: LazyLock<PathBuf> = LazyLock::new(|| find_in_source_tree().unwrap_or_else(|| INSTALLED.into()));

/// The manual beside the `target` directory in which this program was built.
fn find_in_source_tree() -> Option<PathBuf> {
    let program = std::env::current_exe().ok()?;
    let targets = program.ancestors().filter(|dir| dir.ends_with("target"));
    targets.map(|target| target.with_file_name("docs")).find(|docs| docs.is_dir())
}

/// `GET /console/manual/{*path}`
pub(crate) async fn serve(axum::extract::Path(path): axum::extract::Path<String>) -> Result<Response, ConsoleError> {
    let path = Path::new(&path);
    let content_type = find_content_type(path).ok_or_else(explain_absence)?;
    let content = std::fs::read(DIRECTORY.join(path)).map_err(|_| explain_absence())?;
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-cache"),
    ];
    Ok((headers, content).into_response())
}

/// `None` if `path` leaves the directory, or is neither a page nor a picture.
fn find_content_type(path: &Path) -> Option<&'static str> {
    if !path.components().all(|part| matches!(part, Component::Normal(_))) {
        return None;
    }
    match path.extension()?.to_str()? {
        "md" => Some("text/markdown; charset=utf-8"),
        "png" => Some("image/png"),
        "svg" => Some("image/svg+xml"),
        _ => None,
    }
}

fn explain_absence() -> ConsoleError {
    let text = if DIRECTORY.join("README.md").is_file() {
        "The manual has no such page. Begin at its index.".to_owned()
    } else {
        format!(
            "The manual is not installed on this control host. An operator can copy it from the package to {INSTALLED}."
        )
    };
    ConsoleError(StatusCode::NOT_FOUND, text)
}
