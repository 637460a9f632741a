//! A real `nats-server` on loopback, with mutual TLS under a cell's CA. It is killed when its handle is dropped.

use std::io::Write as _;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use pki::Authority;
use rpc::tls::Credentials;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use world::World;

pub(crate) struct Server {
    dir: tempfile::TempDir,
    port: u16,
    pub(crate) child: Option<Child>,
}

impl Server {
    /// On this port of loopback.
    pub(crate) fn start(world: &World, authority: &Authority, port: u16) -> Server {
        let dir = tempfile::tempdir().unwrap();
        let issued = authority.issue_public(world, &["127.0.0.1".to_owned()]).unwrap();
        let put = |name: &str, text: &str| {
            let path = dir.path().join(name);
            std::fs::File::create(&path).unwrap().write_all(text.as_bytes()).unwrap();
            path.display().to_string()
        };
        let (certificate, key) = (put("server.crt", &issued.certificate_pem), put("server.key", &issued.key_pem));
        let authority = put("authority.crt", &authority.certificate_pem);
        put(
            "nats.conf",
            &format!(
                "listen: \"127.0.0.1:{port}\"\ntls {{ cert_file: \"{certificate}\", key_file: \"{key}\", ca_file: \
                 \"{authority}\", verify: true }}\n"
            ),
        );
        let mut server = Server { dir, port, child: None };
        server.restart();
        server
    }

    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub(crate) fn restart(&mut self) {
        let mut command = Command::new("nats-server");
        command.arg("-c").arg(self.dir.path().join("nats.conf")).stdout(Stdio::null()).stderr(Stdio::null());
        self.child = Some(command.spawn().expect("nats-server is installed"));
    }

    /// `kill -9`.
    pub(crate) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    /// Subscribes to `subject`.
    pub(crate) async fn subscribe(&self, credentials: &Credentials, subject: &str) -> Subscriber {
        let mut config = credentials.client_config().unwrap();
        config.alpn_protocols.clear();
        let tls = TlsConnector::from(Arc::new(config));
        loop {
            if let Ok(tcp) = TcpStream::connect(self.address()).await {
                let mut plain = BufReader::with_capacity(1, tcp);
                let mut info = String::new();
                plain.read_line(&mut info).await.unwrap();
                let name = ServerName::try_from("127.0.0.1").unwrap();
                // The server waits for a greeting no longer than two seconds.
                let Ok(greeted) = tls.connect(name, plain.into_inner()).await else { continue };
                let mut stream = BufReader::new(greeted);
                let hello =
                    format!("CONNECT {{\"verbose\":false,\"tls_required\":true}}\r\nSUB {subject} 1\r\nPING\r\n");
                stream.write_all(hello.as_bytes()).await.unwrap();
                let mut subscriber = Subscriber { stream };
                while subscriber.line().await != "PONG" {}
                return subscriber;
            }
            tokio::task::yield_now().await;
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

pub(crate) struct Subscriber {
    stream: BufReader<TlsStream<TcpStream>>,
}

impl Subscriber {
    async fn line(&mut self) -> String {
        let mut line = String::new();
        assert!(self.stream.read_line(&mut line).await.unwrap() > 0, "nats-server has ended");
        line.trim_end().to_owned()
    }

    /// The next message: its subject and its bytes.
    pub(crate) async fn next(&mut self) -> (String, Vec<u8>) {
        loop {
            let line = self.line().await;
            if line == "PING" {
                self.stream.write_all(b"PONG\r\n").await.unwrap();
            }
            let words: Vec<&str> = line.split(' ').collect();
            if let ["MSG", subject, .., length] = words.as_slice() {
                let mut bytes = vec![0; length.parse::<usize>().unwrap() + 2];
                self.stream.read_exact(&mut bytes).await.unwrap();
                bytes.truncate(bytes.len() - 2);
                return ((*subject).to_owned(), bytes);
            }
        }
    }
}
