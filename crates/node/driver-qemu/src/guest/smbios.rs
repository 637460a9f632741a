//! The SMBIOS strings that describe a guest's machine.
//!
//! cloud-init uses these strings to detect that it runs in a cloud: without them it finds no data source on a server
//! without a config drive, and disables itself. They are identical to Nova's.

use driver::GuestId;

const MANUFACTURER: &str = "OpenStack Foundation";
const PRODUCT: &str = "OpenStack Nova";

/// The value of `-smbios` for the system table of `guest`.
pub(crate) fn system(guest: GuestId) -> String {
    format!("type=1,manufacturer={MANUFACTURER},product={PRODUCT},serial={guest},uuid={guest},family=Virtual Machine")
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};
    use std::process::Command;

    use crate::tests_support;

    /// Debian's ds-identify, unpacked once below the target directory; its package is not installed.
    fn ds_identify() -> PathBuf {
        let target = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../target/cloud-init");
        let script = target.join("usr/lib/cloud-init/ds-identify");
        if !script.exists() {
            std::fs::create_dir_all(&target).unwrap();
            let fresh = tempfile::tempdir_in(&target).unwrap();
            let fetch = "apt-get download -qq cloud-init && dpkg-deb -x cloud-init_*.deb unpacked";
            let done = Command::new("sh").args(["-c", fetch]).current_dir(fresh.path()).output().unwrap();
            let stderr = String::from_utf8_lossy(&done.stderr);
            assert!(done.status.success(), "cannot download Debian's cloud-init package (`apt-get update`?): {stderr}");
            std::fs::create_dir_all(script.parent().unwrap()).unwrap();
            std::fs::rename(fresh.path().join("unpacked/usr/lib/cloud-init/ds-identify"), &script).unwrap();
        }
        script
    }

    /// The data sources that cloud-init would try on a machine with these strings; `None`: it disables itself.
    fn data_sources(manufacturer: &str, product: &str) -> Option<String> {
        let root = tempfile::tempdir().unwrap();
        let put = |path: &str, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, text).unwrap();
            path
        };
        put("sys/class/dmi/id/sys_vendor", &format!("{manufacturer}\n"));
        put("sys/class/dmi/id/product_name", &format!("{product}\n"));
        put("proc/uptime", "1.0 1.0\n");
        put("proc/cmdline", "root=/dev/vda\n");
        for empty in ["proc/1", "etc/cloud"] {
            std::fs::create_dir_all(root.path().join(empty)).unwrap();
        }
        // The script uses these to detect containers and read disk labels.
        for (name, text) in [("systemd-detect-virt", "#!/bin/sh\necho qemu\n"), ("blkid", "#!/bin/sh\n")] {
            use std::os::unix::fs::PermissionsExt;
            std::fs::set_permissions(put(&format!("bin/{name}"), text), PermissionsExt::from_mode(0o755)).unwrap();
        }
        let path = format!("{}/bin:/usr/sbin:/usr/bin:/sbin:/bin", root.path().display());
        let mut command = Command::new("sh");
        command.arg(ds_identify()).arg("--force").env("PATH", path).env("PATH_ROOT", root.path());
        command.output().unwrap().status.success().then(|| {
            let found = std::fs::read_to_string(root.path().join("run/cloud-init/cloud.cfg")).unwrap();
            found.trim().to_owned()
        })
    }

    #[test]
    fn guest_recognizes_openstack_by_its_firmware() {
        let spec = tests_support::spec();
        let line = crate::guest::argv::argv(&tests_support::plan(&spec), &mut tests_support::hardware_record());
        let table = line.iter().skip_while(|word| *word != "-smbios").nth(1).expect("the command line has the table");
        let field = |name: &str| table.split(',').find_map(|part| part.strip_prefix(name)).unwrap();
        assert_eq!((field("uuid="), field("serial=")), (&*spec.id.to_string(), &*spec.id.to_string()));
        let found = data_sources(field("manufacturer="), field("product="));
        assert!(found.as_ref().is_some_and(|found| found.contains("OpenStack")), "{found:?}");
        assert_eq!(
            data_sources("QEMU", "Standard PC (i440FX + PIIX, 1996)"),
            None,
            "the script distinguishes clouds from other machines"
        );
    }
}
