//! Passes the commit of the sources to the compiler. Builds from an archive can set `MAINSTAY_COMMIT`.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=MAINSTAY_COMMIT");
    // The reflog changes with every commit and checkout.
    let files = ["HEAD", "logs/HEAD"]
        .into_iter()
        .filter_map(|file| git(&["rev-parse", "--path-format=absolute", "--git-path", file]));
    for file in files.filter(|file| Path::new(file).exists()) {
        println!("cargo::rerun-if-changed={file}");
    }
    let commit = std::env::var("MAINSTAY_COMMIT").ok().or_else(|| git(&["rev-parse", "--short=8", "HEAD"]));
    println!("cargo::rustc-env=MAINSTAY_BUILD_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
