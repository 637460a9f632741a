//! A bucket with Object Lock in radosgw, and an intruder who has its credentials.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;

use cell_tests::ceph::Ceph;

const PORT: u16 = 7480;

pub(super) struct Bucket {
    pub(super) url: String,
    _ceph: Ceph,
}

fn list_elements<'a>(document: &'a str, name: &str) -> Vec<&'a str> {
    let end = format!("</{name}>");
    document.split(&format!("<{name}>")).skip(1).filter_map(|rest| Some(rest.split_once(&end)?.0)).collect()
}

impl Bucket {
    /// With the credentials of the manual.
    pub(super) fn start(dir: &Path, address: Ipv4Addr) -> Bucket {
        let endpoint = SocketAddr::from((address, PORT));
        let mut ceph = Ceph::start(dir, &address.to_string());
        ceph.start_gateway(endpoint, "KEY", "SECRET");
        let bucket = Bucket { url: format!("http://{endpoint}/backups"), _ceph: ceph };
        assert_eq!(bucket.request("PUT", "", &["-H", "x-amz-bucket-object-lock-enabled: true"]), "");
        bucket
    }

    fn request(&self, method: &str, path: &str, options: &[&str]) -> String {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "-u", "KEY:SECRET", "-X", method]);
        curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]).args(options).arg(format!("{}{path}", self.url));
        String::from_utf8_lossy(&curl.output().expect("curl is installed").stdout).into_owned()
    }

    /// All versions and delete markers.
    pub(super) fn list_versions(&self) -> String {
        let listing = self.request("GET", "?versions=", &[]);
        assert!(listing.contains("<IsTruncated>false"), "{listing}");
        listing
    }

    /// Whether a current object contains this text.
    pub(super) fn contains(&self, text: &str) -> bool {
        list_elements(&self.request("GET", "", &[]), "Key")
            .iter()
            .any(|key| self.request("GET", &format!("/{key}"), &[]).contains(text))
    }

    /// Erases every version that is not locked, overwrites every object, and then deletes it.
    pub(super) fn destroy(&self) {
        let listing = self.list_versions();
        for version in list_elements(&listing, "Version") {
            let key = list_elements(version, "Key")[0];
            let erased =
                self.request("DELETE", &format!("/{key}?versionId={}", list_elements(version, "VersionId")[0]), &[]);
            assert_eq!(
                erased.contains("AccessDenied"),
                key.contains("/data/") || key.contains("/snapshots/"),
                "{key}: {erased}"
            );
            assert_eq!(self.request("PUT", &format!("/{key}"), &["--data-binary", "ransom"]), "");
            assert_eq!(self.request("DELETE", &format!("/{key}"), &[]), "");
        }
        assert_eq!(list_elements(&self.request("GET", "", &[]), "Key"), [""; 0]);
    }
}
