//! A `kube-apiserver` with its own etcd, on loopback.

use std::path::{Path, PathBuf};
use std::process::Command;

use cell_tests::{Process, free_port, until};
use serde_json::{Value, json};

use super::{WITHIN, start};

pub(super) struct ApiServer {
    dir: PathBuf,
    url: String,
    token: String,
    server: Process,
    _etcd: Process,
}

impl ApiServer {
    pub(super) fn start(dir: &Path) -> ApiServer {
        let dir = dir.join("kubernetes");
        std::fs::create_dir(&dir).expect("the test's own directory");
        let (files, port, etcd_url) = (dir.display(), free_port(), format!("http://127.0.0.1:{}", free_port()));
        let etcd = [
            format!("--data-dir={files}/etcd"),
            format!("--listen-client-urls={etcd_url}"),
            format!("--advertise-client-urls={etcd_url}"),
            "--listen-peer-urls=http://127.0.0.1:0".to_owned(),
        ];
        let etcd = start("etcd", &etcd, &dir);

        let token = openssl(&["rand", "-hex", "16"]).trim().to_owned();
        std::fs::write(dir.join("tokens"), format!("{token},admin,admin,system:masters\n")).expect("the test's file");
        let key = openssl(&["ecparam", "-name", "prime256v1", "-genkey", "-noout"]);
        std::fs::write(dir.join("accounts.key"), key).expect("the test's file");
        let arguments = [
            format!("--etcd-servers={etcd_url}"),
            format!("--secure-port={port}"),
            format!("--cert-dir={files}"),
            format!("--token-auth-file={files}/tokens"),
            format!("--service-account-key-file={files}/accounts.key"),
            format!("--service-account-signing-key-file={files}/accounts.key"),
            "--service-account-issuer=test".to_owned(),
            "--service-cluster-ip-range=10.96.0.0/24".to_owned(),
            "--bind-address=127.0.0.1".to_owned(),
            "--advertise-address=127.0.0.1".to_owned(),
            "--endpoint-reconciler-type=none".to_owned(),
        ];
        let server = start("kube-apiserver", &arguments, &dir);
        let started = ApiServer { dir, url: format!("https://127.0.0.1:{port}"), token, server, _etcd: etcd };
        until("the API server is ready", WITHIN, || {
            let found = started.request("GET", "/api/v1/namespaces/default/services/kubernetes", None);
            found.map_err(|error| format!("{error}\n{}", started.server.log_end()))
        });
        started
    }

    /// Writes the configuration of a client, and returns its path.
    pub(super) fn kubeconfig(&self) -> PathBuf {
        let cluster = json!({ "server": self.url, "certificate-authority": self.dir.join("apiserver.crt") });
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{ "name": "test", "cluster": cluster }],
            "users": [{ "name": "test", "user": { "token": self.token } }],
            "contexts": [{ "name": "test", "context": { "cluster": "test", "user": "test" } }],
        });
        let file = self.dir.join("kubeconfig");
        std::fs::write(&file, config.to_string()).expect("the test's file");
        file
    }

    pub(super) fn request(&self, method: &str, path: &str, body: Option<&Value>) -> Result<Value, String> {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--fail-with-body", "--noproxy", "*", "--max-time", "60"]);
        curl.args(["--request", method, "--oauth2-bearer", &self.token]);
        curl.arg("--cacert").arg(self.dir.join("apiserver.crt")).arg(format!("{}{path}", self.url));
        if let Some(body) = body {
            curl.args(["--json", &body.to_string()]);
        }
        json_output(&mut curl)
    }
}

/// The JSON that a program prints, or its complaint.
pub(super) fn json_output(command: &mut Command) -> Result<Value, String> {
    let output = command.output().map_err(|error| error.to_string())?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned());
    }
    serde_json::from_slice(&output.stdout).map_err(|error| error.to_string())
}

fn openssl(arguments: &[&str]) -> String {
    let output = Command::new("openssl").args(arguments).output().expect("openssl is installed");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("the output is text")
}
