//! The API with an operator's certificate.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use cell_tests::{Cell, Client, Process, until};

const WITHIN: Duration = Duration::from_secs(60);

/// Creates a CA `NAME-ca.crt`, and its certificate `NAME.crt` with `NAME.key` for a subject alternative name.
fn issue(dir: &Path, name: &str, alternative_name: &str) {
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 90";
    for line in [
        format!("{request} -subj /CN={name}-ca -keyout {name}-ca.key -out {name}-ca.crt"),
        format!(
            "{request} -subj /CN={name} -keyout {name}.key -out {name}.crt -CA {name}-ca.crt -CAkey {name}-ca.key \
             -addext basicConstraints=CA:FALSE -addext subjectAltName={alternative_name}"
        ),
    ] {
        let output =
            Command::new("openssl").args(line.split(' ')).current_dir(dir).output().expect("openssl is installed");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

/// Points the served files at those of `name`, as certbot does.
fn link(dir: &Path, name: &str, extensions: &[&str]) {
    for extension in extensions {
        std::os::unix::fs::symlink(format!("{name}{extension}"), dir.join("link")).expect("a link can be made");
        std::fs::rename(dir.join("link"), dir.join(format!("live{extension}"))).expect("a link can be renamed");
    }
}

#[test]
fn certificate_is_reloaded_and_a_bad_one_is_reported() {
    let mut cell = Cell::of_fakes(0);
    let dir = cell.dir().to_owned();
    for name in ["first", "second"] {
        issue(&dir, name, "IP:127.0.0.1");
    }
    link(&dir, "first", &[".crt", ".key", "-ca.crt"]);
    let [chain, key, ca] = ["live.crt", "live.key", "live-ca.crt"].map(|name| dir.join(name).display().to_string());
    cell.set_options(&["--tls-cert", &chain, "--tls-key", &key, "--tls-ca", &ca]);
    cell.run();
    let openrc = std::fs::read_to_string(cell.home().join("openrc")).unwrap();
    let cacert = Path::new(openrc.lines().find_map(|line| line.strip_prefix("export OS_CACERT=")).unwrap());
    let connect = |trusted: &Path| Client::anonymous(&cell.url(), trusted).ask("GET", "/identity/v3", None).map(drop);
    let connected = Client::anonymous(&cell.url(), cacert);
    connected.get("/identity/v3").is(200);

    link(&dir, "second", &[".crt"]);
    let is_reported = || cell.operator_text(&["status"]).1.contains("still uses its previous certificate");
    until("status reports the wrong key", WITHIN, || is_reported().then_some(()).ok_or_else(String::new));
    connect(&dir.join("first-ca.crt")).unwrap();
    connected.get("/identity/v3").is(200);

    link(&dir, "second", &[".key", "-ca.crt"]);
    until("the second certificate is served", WITHIN, || connect(&dir.join("second-ca.crt")));
    connect(cacert).unwrap();
    connect(&dir.join("first-ca.crt")).unwrap_err();
    until("the report ends", WITHIN, || (!is_reported()).then_some(()).ok_or_else(String::new));
}

#[test]
fn certificate_for_another_name_ends_the_start() {
    let cell = Cell::of_fakes(0);
    issue(cell.dir(), "other", "DNS:other.example");
    let (dir, home) = (cell.dir().display(), cell.home());
    let line = format!(
        "dev --home {} --driver fake --nodes 0 --listen 127.0.0.1:0 --tls-cert {dir}/other.crt --tls-key {dir}/other.key",
        home.display()
    );
    let mut dev = Process::start(&line.split(' ').map(str::to_owned).collect::<Vec<_>>(), &cell.log("dev"));
    until("the process ends", WITHIN, || dev.has_ended().then_some(()).ok_or_else(String::new));
    let log = std::fs::read_to_string(cell.log("dev")).unwrap();
    assert!(log.contains("other.crt is valid for [\"other.example\"], not for 127.0.0.1"), "{log}");
}
