//! Images for Secure Boot: `tiny` behind Debian's shim and GRUB. They also boot with plain UEFI.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::Client;

const TINY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/guest/tiny.qcow2");

/// A console line of the signed image under Secure Boot.
pub const ENABLED: &str = "UEFI Secure Boot is enabled";
/// The last console line of the unsigned image under Secure Boot.
pub const REJECTED: &str = "the kernel was rejected";

/// The kernel of an image.
#[derive(Clone, Copy, Debug)]
pub enum Kernel {
    /// Debian's signed kernel.
    Signed,
    /// The same without its signature.
    Unsigned,
}

/// Builds an image from `tiny`, and uploads it with `hw_firmware_type=uefi` and `properties`. Returns its id.
pub fn upload(admin: &Client, kernel: Kernel, properties: &Value) -> String {
    let name = match kernel {
        Kernel::Signed => "signed",
        Kernel::Unsigned => "unsigned",
    };
    let dir = tempfile::tempdir().expect("a temporary directory can be created");
    let mut build = Command::new("sh");
    build.args(["-c", include_str!("secure_boot.sh"), "secure_boot.sh"]).arg(TINY).arg(dir.path());
    let output = build.output().expect("a shell is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut properties = properties.clone();
    properties["hw_firmware_type"] = json!("uefi");
    upload_file(admin, &dir.path().join(format!("{name}.qcow2")), &properties)
}

/// Uploads a qcow2 file as an image with these properties, and returns its id.
pub fn upload_file(admin: &Client, file: &Path, properties: &Value) -> String {
    let content = std::fs::read(file).expect("the image was built");
    let name = file.file_stem().map(|name| name.to_string_lossy());
    let mut body = json!({ "name": name, "disk_format": "qcow2", "container_format": "bare" });
    properties.as_object().into_iter().flatten().for_each(|(key, value)| body[key] = value.clone());
    let id = admin.post("/image/v2/images", &body).is(201).text("/id");
    let types = [("content-type", "application/octet-stream")];
    let sent = admin.send("PUT", &format!("/image/v2/images/{id}/file"), &types, Some(&content));
    sent.expect("the upload is answered").is(204);
    id
}
