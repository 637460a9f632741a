//! Packs the files of the guest image (`guest/`) into the program, which may run where there are no sources.

use std::path::PathBuf;

fn main() -> std::io::Result<()> {
    let sources = "../../../guest";
    println!("cargo::rerun-if-changed={sources}");
    let out = PathBuf::from(std::env::var_os("OUT_DIR").expect("cargo sets it")).join("guest.tar");
    let mut archive = tar::Builder::new(std::fs::File::create(out)?);
    archive.append_dir_all(".", sources)?;
    archive.finish()
}
