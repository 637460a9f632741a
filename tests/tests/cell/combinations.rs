//! The beginning of the suite `combinations`, which fails when a kind, an attribute or an action is added without it.

use std::path::Path;
use std::process::Command;

#[test]
fn short_walk_and_takeover_have_no_finding() {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../xtask/src/test/client");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut suite = Command::new("unshare");
    suite.args(["--pid", "--mount-proc", "--kill-child", "--net", "python3", "-uB"]);
    suite.env("PYTHONPATH", &scripts).arg(scripts.join("combinations/main.py"));
    suite.arg(harness::binary::path()).arg(dir.path().join("findings"));
    let output = suite.args(["--takeover", "--steps=20", "--shrink=0"]).output().expect("the suite starts");
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{printed}\nIts files are in {}", dir.keep().display());
}
