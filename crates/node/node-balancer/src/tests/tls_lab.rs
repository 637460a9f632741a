//! A [`Lab`] with a certificate authority, and with `curl` and `openssl` as clients.

use std::process::{Child, Command, Stdio};

use node_spec::balancer::{BalancerSpec, ListenerProtocol, ListenerTls, PoolProtocol, TlsFile, TlsFileId, Trust};

use super::lab::{Lab, PEERS, VIP};

/// The arguments of `openssl req` for a new key.
pub(super) const EC: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
pub(super) const RSA: &str = "rsa:2048";

pub(super) struct TlsLab {
    pub(super) lab: Lab,
    /// One terminating listener on port 80, with the certificate `first` for `a.test`.
    pub(super) spec: BalancerSpec,
    dir: tempfile::TempDir,
}

impl TlsLab {
    pub(super) fn new() -> TlsLab {
        let lab = Lab::new();
        let member = lab.server(PEERS[0], 8001);
        let spec = lab.spec(ListenerProtocol::TerminatedHttps, lab.pool(PoolProtocol::Http, &[&member]));
        let mut site = TlsLab { lab, spec, dir: tempfile::tempdir().unwrap() };
        site.create_authority("ca");
        site.spec.listeners[0].tls = Some(ListenerTls::new(site.issue("first", "a.test", EC)));
        site
    }

    pub(super) fn ensure(&self) {
        self.lab.ensure(&self.spec);
    }

    pub(super) fn tls(&mut self, listener: usize) -> &mut ListenerTls {
        self.spec.listeners[listener].tls.as_mut().unwrap()
    }

    /// Adds a listener for the first pool.
    pub(super) fn add_listener(&mut self, port: u16, tls: Option<ListenerTls>) {
        let protocol = if tls.is_some() { ListenerProtocol::TerminatedHttps } else { ListenerProtocol::Http };
        let mut listener = self.lab.listener(protocol, port, &self.spec.pools[0]);
        listener.tls = tls;
        self.spec.listeners.push(listener);
    }

    /// Starts a script in the namespace of the clients.
    pub(super) fn spawn(&self, script: &str) -> Child {
        let mut command = Command::new("/usr/bin/timeout");
        command.args(["60", "sh", "-c", script]).env_clear().env("PATH", "/usr/bin").current_dir(&self.dir);
        self.lab.peers.enter(|| command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()).unwrap()
    }

    /// The output and the errors of a script, which may fail.
    pub(super) fn run(&self, script: &str) -> String {
        let output = self.spawn(&format!("exec 2>&1; {script}")).wait_with_output().unwrap();
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Delivers a file of the directory to the balancer.
    pub(super) fn deliver(&self, name: &str) -> TlsFileId {
        let pem = std::fs::read_to_string(self.dir.path().join(name)).unwrap();
        let file = TlsFile { id: TlsFileId::random(&self.lab.world), pem };
        self.lab.balancers.tls_files().store(self.lab.id, &file).unwrap();
        file.id
    }

    /// Writes a self-signed certificate and its key to `NAME.pem`.
    pub(super) fn create_authority(&self, name: &str) {
        self.run(&format!("openssl req -x509 -nodes -newkey {EC} -subj /CN={name} -keyout - > {name}.pem"));
    }

    /// Writes a certificate of `ca` and its key to `NAME.pem`, and delivers that.
    pub(super) fn issue(&self, name: &str, host: &str, key: &str) -> TlsFileId {
        let names = format!("-subj '/O=Shop/CN={name}' -addext 'subjectAltName=DNS:{host}'");
        self.run(&format!("openssl req -x509 -CA ca.pem -nodes -newkey {key} {names} -keyout - > '{name}.pem'"));
        self.deliver(&format!("{name}.pem"))
    }

    /// Delivers `ca`, and a list that revokes one of its certificates.
    pub(super) fn trust_all_but(&self, name: &str) -> Trust {
        let ca = "openssl ca -config ca.conf -name ca -cert ca.pem -keyfile ca.pem -md sha256";
        self.run(r"printf '[ca]\ndatabase = index\n' > ca.conf; : > index; openssl x509 -in ca.pem -out ca.crt");
        self.run(&format!("{ca} -revoke {name}.pem && {ca} -gencrl -crldays 1 -out ca.crl"));
        Trust { authorities: self.deliver("ca.crt"), revocations: Some(self.deliver("ca.crl")) }
    }

    /// The response with its head, or curl's error. Every host name is the VIP.
    pub(super) fn curl(&self, arguments: &str) -> String {
        self.run(&format!("curl -q -sSi --cacert ca.pem --connect-to ::{VIP}: {arguments}"))
    }

    /// OpenSSL's report on a handshake, with names as `CN=first`.
    pub(super) fn handshake(&self, port: u16, arguments: &str) -> String {
        self.run(&format!("openssl s_client -nameopt RFC2253 -connect {VIP}:{port} {arguments}"))
    }
}

#[track_caller]
pub(super) fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in: {text}");
}
