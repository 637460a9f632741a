//! The client of the cell's takeover service. It blocks, and repeats calls until they are answered.

use std::io::{self, Read};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::{Either, select};
use images::original::OriginalData;
use importer::journal::DocumentSet;
use importer::{Action, ImportError, Outcome, Presence};
use proto::takeover::v1 as wire;
use proto::takeover::v1::takeover_service_client::TakeoverServiceClient;
use rpc::{Channel, Verdict};
use serde::de::DeserializeOwned;
use store::Record;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tonic::{Code, Response, Status};
use world::World;

use crate::cell::{Batch, Begin, Capacity, Cell, CellError, Journal, Progress, Run};
use crate::document::{Inventory, Key};
use crate::encoding::{self, EncodingError, MESSAGE_BYTES_MAX, encode_batch, encode_run, from_json, to_json};
use crate::heartbeat;

/// The timeout of one attempt.
const CALL_TIMEOUT: Duration = Duration::from_secs(40);
/// How long a failing call or item is repeated: longer than a restart of the API, or an election in etcd.
const RETRY_TIME_MAX: Duration = Duration::from_secs(60);
/// How long the operations of a batch may run without any of them ending.
const PENDING_TIME_MAX: Duration = Duration::from_secs(10 * 60);
/// The same for activations, in which nodes fetch copied disks.
const ACTIVATION_TIME_MAX: Duration = Duration::from_secs(4 * 3600);
/// The timeout of an upload: terabytes over a slow link. The keepalives of the connection notice a process that hangs.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// The size of an upload's messages, and how many are read ahead.
const PART_BYTES: usize = 1 << 20;
const PARTS_AHEAD: usize = 4;
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Finds an API process.
pub trait Connector: Send + Sync {
    /// A channel for a call within `timeout`. `failures` counts the client's failed calls, and selects the process.
    fn connect(&self, runtime: &Runtime, timeout: Duration, failures: u64) -> Result<Channel, CellError>;
}

/// A cell behind RPCs. It must not be used within an asynchronous task.
pub struct RpcCell {
    connector: Box<dyn Connector>,
    world: World,
    failures: AtomicU64,
    sequence: AtomicU64,
    runtime: Runtime,
}

impl RpcCell {
    /// A client whose `world` runs on `runtime`, which needs a worker thread.
    pub fn new(runtime: Runtime, world: World, connector: Box<dyn Connector>) -> RpcCell {
        RpcCell { connector, world, failures: AtomicU64::new(0), sequence: AtomicU64::new(1), runtime }
    }

    /// Runs `future` on the client's runtime.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(Box::pin(future))
    }

    /// Makes one attempt at a call.
    pub fn call_once<T>(
        &self,
        timeout: Duration,
        send: impl AsyncFnOnce(Channel) -> Result<Response<T>, Status>,
    ) -> Result<T, CellError> {
        let failures = self.failures.load(Ordering::Relaxed);
        let channel = self.connector.connect(&self.runtime, timeout, failures);
        let result = channel.and_then(|channel| {
            self.block_on(async {
                // The channel's deadline ends with the head of the response, and a process may hang after that.
                match select(pin!(send(channel)), self.world.sleep(timeout)).await {
                    Either::Left((result, _)) => result.map(Response::into_inner).map_err(classify),
                    Either::Right(_) => Err(CellError::Unavailable("no answer before the deadline".to_owned())),
                }
            })
        });
        if matches!(result, Err(CellError::Unavailable(_))) {
            // Concurrent failures count as one, so that no process is skipped.
            self.failures.fetch_max(failures + 1, Ordering::Relaxed);
        }
        result
    }

    /// Makes a call that is safe to repeat.
    pub fn call<T>(
        &self,
        timeout: Duration,
        send: impl AsyncFn(Channel) -> Result<Response<T>, Status>,
    ) -> Result<T, CellError> {
        let mut first_failure = None;
        loop {
            let result = self.call_once(timeout, &send);
            let now = self.world.now();
            let waited = now.since(*first_failure.get_or_insert(now));
            if !matches!(result, Err(CellError::Unavailable(_))) || waited >= RETRY_TIME_MAX {
                return result;
            }
            self.pause(waited);
        }
    }

    fn send<Q: Clone, T>(
        &self,
        request: Q,
        method: impl AsyncFn(&mut Client, Q) -> Result<Response<T>, Status>,
    ) -> Result<T, CellError> {
        self.call(CALL_TIMEOUT, async |channel| {
            method(&mut Client::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX), request.clone()).await
        })
    }

    /// Backs off in proportion to the time that was `waited` already.
    fn pause(&self, waited: Duration) {
        self.block_on(async { self.world.sleep((waited / 2).clamp(PAUSE_MIN, PAUSE_MAX)).await });
    }
}

type Client = TakeoverServiceClient<Channel>;

fn classify(status: Status) -> CellError {
    if status.code() == Code::Aborted {
        return CellError::Fenced;
    }
    let error = rpc::Error::from(status);
    match error.verdict {
        Verdict::No => CellError::Refused(error.reason),
        Verdict::NotNow | Verdict::Unknown => CellError::Unavailable(error.reason),
    }
}

/// Sends `part`, and then `data` up to an empty part, unless the call ends earlier.
fn send_parts(
    mut part: wire::UploadImageRequest,
    mut data: impl Read,
    parts: &mpsc::Sender<wire::UploadImageRequest>,
) -> io::Result<()> {
    let mut is_last = false;
    while parts.blocking_send(part).is_ok() && !is_last {
        let mut bytes = Vec::with_capacity(PART_BYTES);
        is_last = data.by_ref().take(PART_BYTES as u64).read_to_end(&mut bytes)? == 0;
        part = wire::UploadImageRequest { data: bytes.into(), ..Default::default() };
    }
    Ok(())
}

/// Decodes one result for each of `count` items.
fn decode_results<T: DeserializeOwned>(text: &str, count: usize) -> Result<Vec<T>, EncodingError> {
    Some(from_json::<Vec<T>>(text)?).filter(|results| results.len() == count).ok_or(EncodingError)
}

/// The final result of an item whose batch has made no progress for the time `stalled`; `None`: repeat it.
fn conclude(outcome: Outcome, action: Action, stalled: Duration) -> Option<Result<(), ImportError>> {
    match outcome {
        Outcome::Done => Some(Ok(())),
        Outcome::Failed(ImportError::Unavailable(_)) if stalled < RETRY_TIME_MAX => None,
        Outcome::Failed(error) => Some(Err(error)),
        Outcome::Pending => {
            let limit = if action == Action::Activate { ACTIVATION_TIME_MAX } else { PENDING_TIME_MAX };
            let cause = "no node has confirmed it yet. See `mainstay status` and `mainstay operation list`";
            (stalled >= limit).then(|| Err(ImportError::Unavailable(cause.to_owned())))
        }
    }
}

impl Cell for RpcCell {
    fn draw_number(&self) -> u64 {
        u64::from_le_bytes(self.world.random())
    }

    fn list_journals(&self) -> Result<Vec<Journal>, CellError> {
        let mut journals: Vec<Journal> = Vec::new();
        loop {
            let after = journals.last().map(|journal| journal.id.clone()).unwrap_or_default();
            let page = self.send(wire::ListJournalsRequest { after }, Client::list_journals)?.journals;
            if page.is_empty() {
                return Ok(journals);
            }
            for journal in page {
                journals.push(Journal::from_stored(journal).map_err(|_| EncodingError)?);
            }
        }
    }

    fn begin(&self, begin: &Begin) -> Result<Journal, CellError> {
        let request = wire::BeginRunRequest {
            previous: Some(wire::Run { journal: begin.journal.clone(), epoch: begin.epoch }),
            source: begin.source.clone(),
            projects: begin.projects.clone(),
            phase: begin.phase.to_stored(),
            options: begin.options.clone(),
            nonce: self.draw_number(),
        };
        let journal = self.send(request, Client::begin_run)?.journal.unwrap_or_default();
        Ok(Journal::from_stored(journal).map_err(|_| EncodingError)?)
    }

    fn record(&self, run: &Run, progress: &Progress) -> Result<(), CellError> {
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed);
        let request =
            wire::RecordProgressRequest { run: encode_run(run), progress: Some(progress.clone().into()), sequence };
        self.send(request, Client::record_progress).map(drop)
    }

    fn confirm(&self, run: &Run) -> Result<(), CellError> {
        self.send(wire::ConfirmRunRequest { run: encode_run(run), is_heartbeat: false }, Client::confirm_run).map(drop)
    }

    fn send_heartbeat(&self, run: &Run) {
        let request = wire::ConfirmRunRequest { run: encode_run(run), is_heartbeat: true };
        // A failure selects another process for the next one. The run's own calls notice a fence.
        let _best_effort = self
            .call_once(2 * heartbeat::INTERVAL, async move |channel| Client::new(channel).confirm_run(request).await);
    }

    fn save_documents(&self, run: &Run, set: &str, documents: &Inventory) -> Result<(), CellError> {
        let texts = encoding::encode_set(documents);
        let chunks = u32::try_from(texts.len()).map_err(|_| EncodingError)?;
        let set = DocumentSet { name: set.to_owned(), upload: self.draw_number(), chunks };
        for (number, text) in (0..chunks).zip(texts) {
            let request = wire::PutChunkRequest { run: encode_run(run), set: Some(set.clone().into()), number, text };
            self.send(request, Client::put_chunk)?;
        }
        self.send(wire::FinishSetRequest { run: encode_run(run), set: Some(set.into()) }, Client::finish_set).map(drop)
    }

    fn load_documents(&self, journal: &str, set: &str) -> Result<Option<Inventory>, CellError> {
        let fetch = |number| {
            self.send(
                wire::GetChunkRequest { journal: journal.to_owned(), set: set.to_owned(), number },
                Client::get_chunk,
            )
        };
        let first = fetch(0)?;
        let Some(found) = first.set else { return Ok(None) };
        let mut text = first.text;
        for number in 1..found.chunks {
            let next = fetch(number)?;
            // Only another run can have replaced it.
            if next.set.as_ref() != Some(&found) {
                return Err(CellError::Fenced);
            }
            text += &next.text;
        }
        Ok(Some(encoding::decode_set(&text)?))
    }

    fn close(&self, run: &Run) -> Result<(), CellError> {
        self.send(wire::CloseJournalRequest { run: encode_run(run) }, Client::close_journal).map(drop)
    }

    fn list_owned(&self, project: &str) -> Result<Vec<Key>, CellError> {
        Ok(from_json(&self.send(wire::ListOwnedRequest { project: project.to_owned() }, Client::list_owned)?.keys)?)
    }

    fn read_capacity(&self) -> Result<Capacity, CellError> {
        let free = self.send(wire::GetCapacityRequest {}, Client::get_capacity)?;
        Ok(Capacity { vcpus: free.vcpus, memory_mib: free.memory_mib, disk_gib: free.disk_gib })
    }

    fn upload_image(
        &self,
        run: &Run,
        id: &str,
        expected: &OriginalData,
        data: Box<dyn Read + Send>,
    ) -> Result<(), CellError> {
        let first = wire::UploadImageRequest {
            run: encode_run(run),
            image: id.to_owned(),
            hashes: to_json(expected),
            ..Default::default()
        };
        let (parts, mut queue) = mpsc::channel(PARTS_AHEAD);
        let (failure, failures) = std::sync::mpsc::channel();
        // It is not joined: after a refusal it may be waiting for the source. It ends with the request's stream.
        std::thread::spawn(move || {
            if let Err(error) = send_parts(first, data, &parts) {
                let _call_has_ended = failure.send(error);
            }
        });
        let stream = futures_util::stream::poll_fn(move |context| queue.poll_recv(context));
        let result =
            self.call_once(UPLOAD_TIMEOUT, async move |channel| Client::new(channel).upload_image(stream).await);
        match failures.try_recv() {
            Ok(error) => Err(CellError::Unavailable(format!("the download from the source failed: {error}"))),
            Err(_) => result.map(drop),
        }
    }

    fn check_batch(&self, batch: &Batch<'_>) -> Result<Vec<Presence>, CellError> {
        let request = wire::CheckItemsRequest { batch: encode_batch(batch.options, &batch.items) };
        Ok(decode_results(&self.send(request, Client::check_items)?.presences, batch.items.len())?)
    }

    fn apply_batch(
        &self,
        run: &Run,
        action: Action,
        batch: &Batch<'_>,
    ) -> Result<Vec<Result<(), ImportError>>, CellError> {
        let mut results = vec![None; batch.items.len()];
        let mut progressed = self.world.now();
        loop {
            let open: Vec<usize> = (0..results.len()).filter(|position| results[*position].is_none()).collect();
            let items: Vec<_> = open.iter().map(|position| batch.items[*position]).collect();
            let request = wire::ApplyItemsRequest {
                run: encode_run(run),
                action: to_json(&action),
                batch: encode_batch(batch.options, &items),
            };
            let outcomes: Vec<Outcome> =
                decode_results(&self.send(request, Client::apply_items)?.outcomes, open.len())?;
            if outcomes.contains(&Outcome::Done) {
                progressed = self.world.now();
            }
            let stalled = self.world.now().since(progressed);
            for (position, outcome) in open.into_iter().zip(outcomes) {
                results[position] = conclude(outcome, action, stalled);
            }
            if results.iter().all(Option::is_some) {
                return Ok(results.into_iter().flatten().collect());
            }
            self.pause(stalled);
        }
    }
}
