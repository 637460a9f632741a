//! Bare etcd over tonic's own channel with mutual TLS: one transaction per create.
//!
//! Without the counter, this is etcd's upper bound for unbatched creates. With it, each client reads the counter and
//! retries its update until there is no conflict: a typical compare-and-swap loop.

use anyhow::{Context, bail};
use bytes::Bytes;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

use self::wire::etcdserverpb as pb;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::kv_client::KvClient;
use pb::request_op::Request;
use pb::response_op::Response;

/// etcd's messages.
#[expect(clippy::all, reason = "generated code; the .proto files are documented")]
pub mod wire {
    include!(concat!(env!("OUT_DIR"), "/etcd.rs"));
}

/// A client of one cell's keys.
#[derive(Clone)]
pub struct Bare {
    client: KvClient<Channel>,
    prefix: String,
    /// The revision of the limit's record.
    limit: i64,
}

impl Bare {
    /// Connects to all members, and writes the limit's record. `own` is the client certificate; `None` uses plaintext.
    pub async fn open(
        etcd: &test_servers::etcd::Etcd,
        own: Option<&pki::IssuedCertificate>,
        prefix: &str,
    ) -> anyhow::Result<Bare> {
        let tls = own.map(|own| {
            ClientTlsConfig::new()
                .identity(Identity::from_pem(&own.certificate_pem, &own.key_pem))
                .ca_certificate(Certificate::from_pem(etcd.authority_pem()))
        });
        let endpoints = etcd.endpoints().into_iter().map(|text| {
            let endpoint = Endpoint::from_shared(text)?;
            tls.iter().try_fold(endpoint, |endpoint, tls| endpoint.tls_config(tls.clone()))
        });
        let channel = Channel::balance_list(endpoints.collect::<Result<Vec<_>, _>>()?.into_iter());
        let mut bare = Bare { client: KvClient::new(channel), prefix: prefix.to_owned(), limit: 0 };
        let request = pb::TxnRequest { success: vec![put(bare.key("limit"), Bytes::new())], ..Default::default() };
        let answer = bare.client.txn(request).await?.into_inner();
        bare.limit = answer.header.context("the response has no header")?.revision;
        Ok(bare)
    }

    fn key(&self, name: &str) -> Bytes {
        format!("{}{name}", self.prefix).into()
    }

    /// The writes and preconditions of a create.
    fn create(&self, number: u64, record: &Bytes, log: &Bytes) -> pb::TxnRequest {
        let (one, two) = (self.key(&format!("server/{number:016x}")), self.key(&format!("log/{number:016x}")));
        let limit = TargetUnion::ModRevision(self.limit);
        pb::TxnRequest {
            compare: vec![absent(one.clone()), absent(two.clone()), is(self.key("limit"), CompareTarget::Mod, limit)],
            success: vec![put(one, record.clone()), put(two, log.clone())],
            failure: Vec::new(),
        }
    }

    /// A create without the counter.
    pub async fn plain(&self, number: u64, record: &Bytes, log: &Bytes) -> anyhow::Result<()> {
        let answer = self.client.clone().txn(self.create(number, record, log)).await?.into_inner();
        if answer.succeeded { Ok(()) } else { bail!("a create conflicts") }
    }

    /// A create with the counter, retried until it succeeds or `over` is true.
    pub async fn naive(
        &self,
        number: u64,
        record: &Bytes,
        log: &Bytes,
        over: impl Fn() -> bool,
    ) -> anyhow::Result<bool> {
        let counter = self.key("counter");
        let read = pb::RangeRequest { key: counter.clone(), ..Default::default() };
        let mut current = self.client.clone().range(read.clone()).await?.into_inner().kvs.pop();
        while !over() {
            let (value, modified) = match &current {
                None => (0, 0),
                Some(current) => (u64::from_be_bytes(current.value.as_ref().try_into()?), current.mod_revision),
            };
            let mut request = self.create(number, record, log);
            request.compare.push(is(counter.clone(), CompareTarget::Mod, TargetUnion::ModRevision(modified)));
            request.success.push(put(counter.clone(), Bytes::copy_from_slice(&(value + 1).to_be_bytes())));
            request.failure.push(pb::RequestOp { request: Some(Request::RequestRange(read.clone())) });
            let mut answer = self.client.clone().txn(request).await?.into_inner();
            if answer.succeeded {
                return Ok(true);
            }
            let Some(Response::ResponseRange(mut range)) = answer.responses.pop().and_then(|one| one.response) else {
                bail!("a failed transaction did not read the counter");
            };
            current = range.kvs.pop();
        }
        Ok(false)
    }
}

fn put(key: Bytes, value: Bytes) -> pb::RequestOp {
    pb::RequestOp { request: Some(Request::RequestPut(pb::PutRequest { key, value })) }
}

fn is(key: Bytes, target: CompareTarget, with: TargetUnion) -> pb::Compare {
    pb::Compare { result: CompareResult::Equal.into(), target: target.into(), key, target_union: Some(with) }
}

fn absent(key: Bytes) -> pb::Compare {
    is(key, CompareTarget::Version, TargetUnion::Version(0))
}
