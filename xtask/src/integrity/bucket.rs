//! An S3 bucket in memory, whose objects can be lost or corrupted.
//!
//! It serves the requests of the image service, and checks no signatures. The suite `buckets` has a real service.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};

use anyhow::{Context, bail};

#[derive(Default)]
pub(super) struct BucketState {
    pub(super) objects: BTreeMap<String, Vec<u8>>,
    /// The numbered parts of unfinished uploads. Object names are unique, so they identify the upload too.
    uploads: BTreeMap<String, BTreeMap<u32, Vec<u8>>>,
}

#[derive(Clone)]
pub(super) struct Bucket {
    pub(super) url: String,
    state: Arc<Mutex<BucketState>>,
}

struct Request {
    method: String,
    path: String,
    query: String,
    range: Option<String>,
    body: Vec<u8>,
}

impl Bucket {
    /// Serves it on loopback until the process ends.
    pub(super) fn start() -> anyhow::Result<Bucket> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let bucket = Bucket { url: format!("http://{}/images", listener.local_addr()?), state: Arc::default() };
        let served = bucket.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let bucket = served.clone();
                std::thread::spawn(move || bucket.serve(&stream));
            }
        });
        Ok(bucket)
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, BucketState> {
        self.state.lock().expect("no thread panics with the lock")
    }

    fn serve(&self, mut stream: &TcpStream) -> anyhow::Result<()> {
        stream.set_nodelay(true)?;
        let mut reader = BufReader::new(stream);
        loop {
            let request = read_request(&mut reader)?;
            let has_body = request.method != "HEAD";
            let response = self.lock().respond(request)?;
            let mut head = format!("HTTP/1.1 {}\r\nContent-Length: {}\r\n", response.status(), response.body().len());
            for (name, value) in response.headers() {
                head += &format!("{name}: {}\r\n", value.to_str()?);
            }
            stream.write_all((head + "\r\n").as_bytes())?;
            if has_body {
                stream.write_all(response.body())?;
            }
        }
    }
}

fn read_request(reader: &mut BufReader<&TcpStream>) -> anyhow::Result<Request> {
    let lines: Vec<String> = reader.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let mut words = lines.first().context("the connection is closed")?.split(' ');
    let method = words.next().unwrap_or_default().to_owned();
    let target = words.next().context("the request has no target")?;
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let find = |prefix| lines.iter().find_map(|line| line.to_lowercase().strip_prefix(prefix).map(str::to_owned));
    let mut body = vec![0; find("content-length: ").map_or(Ok(0), |length| length.parse())?];
    reader.read_exact(&mut body)?;
    Ok(Request { method, path: path.to_owned(), query: query.to_owned(), range: find("range: bytes="), body })
}

impl BucketState {
    fn respond(
        &mut self,
        Request { method, path, query, range, body }: Request,
    ) -> anyhow::Result<http::Response<Vec<u8>>> {
        let response =
            http::Response::builder().header("ETag", "\"0\"").header("Last-Modified", "Thu, 01 Jan 2026 00:00:00 GMT");
        let response = match method.as_str() {
            "POST" if query.starts_with("uploads") => response.body("<Result><UploadId>0</UploadId></Result>".into()),
            "PUT" => {
                let part = query.split('&').find_map(|pair| pair.strip_prefix("partNumber="));
                self.uploads.entry(path).or_default().insert(part.context("not a multipart upload")?.parse()?, body);
                response.body(Vec::new())
            }
            "POST" => {
                let parts: Vec<Vec<u8>> = self.uploads.remove(&path).unwrap_or_default().into_values().collect();
                self.objects.insert(path, parts.concat());
                response.body("<Result><ETag>0</ETag></Result>".into())
            }
            "DELETE" => {
                self.uploads.remove(&path);
                self.objects.remove(&path);
                response.status(204).body(Vec::new())
            }
            "GET" | "HEAD" => match (self.objects.get(&path), range) {
                (None, _) => response.status(404).body("<Error><Code>NoSuchKey</Code></Error>".into()),
                (Some(object), None) => response.body(object.clone()),
                (Some(object), Some(range)) => {
                    let (first, last) = range.split_once('-').context("the range is malformed")?;
                    let last = last.parse().unwrap_or(usize::MAX).min(object.len().saturating_sub(1));
                    let bytes = object.get(first.parse()?..=last).context("the range is outside the object")?;
                    let range = format!("bytes {first}-{last}/{}", object.len());
                    response.status(206).header("Content-Range", range).body(bytes.to_vec())
                }
            },
            _ => bail!("the method {method} is not supported"),
        };
        Ok(response?)
    }
}
