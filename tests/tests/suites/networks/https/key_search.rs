//! Searches files for the private keys of a test.

use std::path::{Path, PathBuf};
use std::process::Command;

use cell_tests::base64;

/// Short enough that some fragments lie within a line of PEM.
const FRAGMENT_BYTES: usize = 18;
const FRAGMENTS: usize = 4;
/// Before these last bytes, each format of an RSA key has secret numbers, and no footer or MAC.
const TRAILER_BYTES: usize = 200;

/// A file of patterns for `grep`.
pub(super) struct KeySearch(PathBuf);

impl KeySearch {
    /// Searches for the files `NAME.key`, `NAME.der` and `NAME.p12` of `dir`.
    pub(super) fn new(dir: &Path, name: &str) -> KeySearch {
        let mut patterns = Vec::new();
        for extension in ["key", "der", "p12"] {
            let file = std::fs::read(dir.join(format!("{name}.{extension}"))).expect("the key exists");
            patterns
                .extend(file[..file.len() - TRAILER_BYTES].rchunks(FRAGMENT_BYTES).take(FRAGMENTS).flat_map(encode));
        }
        // It would split the pattern.
        patterns.retain(|pattern| !pattern.contains(&b'\n'));
        let path = dir.join(format!("{name}.patterns"));
        std::fs::write(&path, patterns.join(&b'\n')).expect("the directory can be written");
        KeySearch(path)
    }

    /// The files below `dir` that contain the key. `enter` is a command prefix.
    pub(super) fn find(&self, enter: &[String], dir: &Path) -> Vec<String> {
        let mut grep = Command::new("env");
        let output = grep.arg("LC_ALL=C").args(enter).args(["grep", "-rlaFf"]).arg(&self.0).arg(dir).output();
        let output = output.expect("grep is installed");
        // A daemon may rename a file meanwhile.
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(dir.exists() && errors.lines().all(|line| line.ends_with("No such file or directory")), "{errors}");
        String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
    }
}

/// A fragment raw, in base64 at any offset, in hexadecimal, and as Rust and JSON print bytes.
fn encode(fragment: &[u8]) -> Vec<Vec<u8>> {
    let aligned = (0..3).map(|skipped| base64(&fragment[skipped..][..FRAGMENT_BYTES - 3]));
    let alphabets = aligned.flat_map(|text| [text.replace('+', "-").replace('/', "_"), text]);
    let numbers: Vec<String> = fragment.iter().map(u8::to_string).collect();
    let others = [
        hex::encode(fragment),
        hex::encode_upper(fragment),
        numbers.join(", "),
        numbers.join(","),
        fragment.escape_ascii().to_string(),
    ];
    alphabets.chain(others).map(String::into_bytes).chain([fragment.to_vec()]).collect()
}
