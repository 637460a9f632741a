//! The RPC service: queries and verification for operators, replication for the other coordinators.

use std::pin::Pin;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use proto::audit::v1 as wire;
use proto::audit::v1::log_service_server::{LogService, LogServiceServer};
use tonic::{Request, Response, Status};
use world::DiskError;

use crate::action::ActionFilter;
use crate::archive::Archive;
use crate::block_set::label;
use crate::filter::Filter;
use crate::page::{Page, PageRequest, Position};
use crate::read::{FoundEntry, ReadError, Scan};
use crate::{json, segment, verify};

/// The highest limit of a query. Its matches are in memory together; without a limit they are streamed.
const LIMIT_MAX: u32 = 100_000;
/// The highest limit of a page.
const PAGE_LIMIT_MAX: u32 = 2000;
/// A response message ends with the item that passes this size.
const MESSAGE_BYTES: usize = 1 << 20;

struct Service(Arc<Archive>);

/// The service over `archive`.
pub fn service(archive: &Arc<Archive>) -> LogServiceServer<impl LogService + use<>> {
    LogServiceServer::new(Service(Arc::clone(archive)))
}

type Responses = Pin<Box<dyn Stream<Item = Result<wire::QueryResponse, Status>> + Send>>;

fn read_error(error: ReadError) -> Status {
    rpc::Error::from(error).into()
}

impl Service {
    async fn filter(&self, request: &wire::QueryRequest) -> Result<Filter, Status> {
        let context = &self.0.context;
        let action = ActionFilter::parse(request).map_err(rpc::Error::no)?;
        let one = |text: &str| if text.is_empty() { Vec::new() } else { vec![text.to_owned()] };
        let mut projects = one(&request.project);
        if !request.project.is_empty() {
            projects.extend(context.view.peek(|reader| (context.project_ids)(reader, &request.project)));
            projects.extend(self.0.logged_projects(&request.project, request.since_us).await.map_err(read_error)?);
            projects.sort_unstable();
            projects.dedup();
        }
        Ok(Filter {
            resources: one(&request.resource),
            users: one(&request.user),
            projects,
            since_us: request.since_us,
            until_us: (request.until_us > 0).then_some(request.until_us),
            with_usage: false,
            action,
            of_operations: request.of_operations,
        })
    }
}

#[async_trait]
impl LogService for Service {
    type QueryStream = Responses;

    async fn query(&self, request: Request<wire::QueryRequest>) -> Result<Response<Responses>, Status> {
        let request = request.into_inner();
        if request.limit > LIMIT_MAX {
            return Err(rpc::Error::no(format!("the limit is at most {LIMIT_MAX}; use 0 for all entries")).into());
        }
        let filter = self.filter(&request).await?;
        let mut scan = self.0.search(filter).await.map_err(read_error)?;
        let since_us = request.since_us;
        if request.limit > 0 {
            let (found, more) = scan.newest(request.limit as usize).await.map_err(read_error)?;
            let mut responses = messages(found);
            responses.push(last_message(&scan, since_us, more));
            return Ok(Response::new(Box::pin(stream::iter(responses).map(Ok))));
        }
        let parts = stream::try_unfold(Some(scan), move |scan| async move {
            let Some(mut scan) = scan else { return Ok::<_, Status>(None) };
            Ok(Some(match scan.next_oldest().await.map_err(read_error)? {
                Some(found) => (messages(found), Some(scan)),
                None => (vec![last_message(&scan, since_us, false)], None),
            }))
        });
        Ok(Response::new(Box::pin(parts.map_ok(|part| stream::iter(part).map(Ok)).try_flatten())))
    }

    async fn list_entries(
        &self,
        request: Request<wire::ListEntriesRequest>,
    ) -> Result<Response<wire::ListEntriesResponse>, Status> {
        let wire::ListEntriesRequest { query, marker, tenant } = request.into_inner();
        let (query, before) = (query.unwrap_or_default(), Position::parse(&marker));
        if !(1..=PAGE_LIMIT_MAX).contains(&query.limit) {
            return Err(rpc::Error::no(format!("the limit of a page must be 1 to {PAGE_LIMIT_MAX}")).into());
        }
        if before.is_none() && !marker.is_empty() {
            return Err(rpc::Error::no("the marker is invalid; begin with the first page").into());
        }
        let is_tenant = !tenant.is_empty();
        // The actions and failures of operations name nodes.
        if is_tenant && query.of_operations {
            return Err(rpc::Error::no("only operators may read the history of operations").into());
        }
        let filter = self.filter(&query).await?;
        let page = PageRequest { filter, before, limit: query.limit as usize, tenant: is_tenant.then_some(tenant) };
        let Page { entries, next, scan } = Box::pin(page.read(&self.0)).await.map_err(read_error)?;
        // The scan's own warnings name files and hosts.
        let warnings = if is_tenant && !scan.warnings().is_empty() {
            vec!["some entries may be missing; contact an operator".to_owned()]
        } else {
            last_message(&scan, query.since_us, next.is_some()).warnings
        };
        let matches = entries.into_iter().map(|it| wire::Match { sequence: it.sequence, entry: it.entry }).collect();
        let next_marker = next.map(|position| position.to_string()).unwrap_or_default();
        Ok(Response::new(wire::ListEntriesResponse { matches, next_marker, warnings }))
    }

    async fn verify(&self, _: Request<wire::VerifyRequest>) -> Result<Response<wire::VerifyResponse>, Status> {
        Ok(Response::new(wire::VerifyResponse { replicas: self.0.verify().await }))
    }

    async fn verify_replica(
        &self,
        _: Request<wire::VerifyReplicaRequest>,
    ) -> Result<Response<wire::VerifyReplicaResponse>, Status> {
        Ok(Response::new(wire::VerifyReplicaResponse { report: Some(verify::verify_replica(&self.0).await) }))
    }

    async fn replicate(
        &self,
        request: Request<wire::ReplicateRequest>,
    ) -> Result<Response<wire::ReplicateResponse>, Status> {
        let block = request.into_inner().block;
        let snapshot = self.0.read_head().await.map_err(rpc::Error::not_now)?;
        self.0.store_head(&snapshot).await.map_err(rpc::Error::not_now)?;
        // The chain has moved on otherwise, and the caller's commits will fail.
        if snapshot.head().is_none_or(|head| head.header.number() < block) {
            return Err(rpc::Error::no(format!("block {} is not in the chain", label(block))).into());
        }
        Ok(Response::new(wire::ReplicateResponse {}))
    }

    async fn fetch(&self, request: Request<wire::FetchRequest>) -> Result<Response<wire::FetchResponse>, Status> {
        let blocks = first_blocks(&self.0, request.get_ref()).await.map_err(rpc::Error::not_now)?;
        Ok(Response::new(wire::FetchResponse { blocks }))
    }
}

fn messages(found: Vec<FoundEntry>) -> Vec<wire::QueryResponse> {
    let (mut messages, mut matches, mut bytes) = (Vec::new(), Vec::new(), 0);
    let count = found.len();
    for (position, FoundEntry { sequence, entry }) in found.into_iter().enumerate() {
        bytes += entry.len();
        matches.push(wire::Match { sequence, entry });
        if bytes >= MESSAGE_BYTES || position + 1 == count {
            messages.push(wire::QueryResponse { matches: std::mem::take(&mut matches), ..Default::default() });
            bytes = 0;
        }
    }
    messages
}

fn last_message(scan: &Scan, since_us: u64, more: bool) -> wire::QueryResponse {
    let expired = scan.expired_before().filter(|before| !more && since_us < before.as_micros());
    let expired = expired.map(|before| format!("entries before {} have expired", json::timestamp(before.as_micros())));
    let warnings = scan.warnings().iter().take(100).cloned().chain(expired).collect();
    wire::QueryResponse { matches: Vec::new(), warnings, more }
}

/// The first intact blocks of the requested range.
async fn first_blocks(archive: &Archive, request: &wire::FetchRequest) -> Result<Bytes, DiskError> {
    archive.replica.open().await?;
    for segment in archive.replica.segments() {
        let wanted = request.first.max(segment.first)..=request.last.min(segment.summary.last);
        if wanted.is_empty() {
            continue;
        }
        let (mut blocks, mut bytes) = (segment::parse(&archive.replica.read(&segment).await?).blocks, 0);
        blocks.retain(|block| {
            let is_sent = bytes < MESSAGE_BYTES && wanted.contains(&block.header.number());
            bytes += if is_sent { block.header.block_bytes() } else { 0 };
            is_sent
        });
        if !blocks.is_empty() {
            return Ok(segment::encode(&blocks));
        }
    }
    Ok(Bytes::new())
}
