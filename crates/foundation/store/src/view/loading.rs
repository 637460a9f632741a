//! How a view is loaded, kept up to date, and read meanwhile.
//!
//! A view that is opened at once begins with one request, for the newest revision. From there on it follows the store, while a
//! listing adds the other entries to the same state. A listing that fails is continued in pages of the newest state,
//! because a busy store may never retain one revision for long enough. A second task loads the large ranges that reads wait for, so that a list of servers needs only their table.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::{Either, OptionFuture, join, select};
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::sync::{mpsc, oneshot};
use world::World;

use super::cache::Caching;
use super::pages::{MissingRanges, Pages, RANGE_ENTRIES_MAX};
use super::schema::{PreparedChange, Schema};
use super::state::State;
use super::{CATCH_UP_WAIT_MAX, View, check_continuity};
use crate::port::{Entry, Key, KeyRange, Page, ReadError, Revision, Snapshot, WatchError};

/// How long to wait after a failure before asking the store again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How often a read is retried after fetching its missing keys. Each round gets further; chains of references between
/// records are short.
const ROUNDS_MAX: usize = 24;
/// Ranges that are fetched at the same time.
const CONCURRENT_FETCHES_MAX: usize = 32;
/// The maximum pause per page while a large range is loaded: the load has to finish, however many reads there are.
const LOAD_PAUSE_MAX: Duration = Duration::from_millis(20);
/// Entries that one task decodes, and that are inserted under one hold of the lock.
const CHUNK_ENTRIES: usize = 256;
/// Chunks that are decoded at the same time.
const CONCURRENT_CHUNKS_MAX: usize = 4;
/// Entries per request for a large range.
const LARGE_PAGE_ENTRIES: usize = 8192;
/// Pages of the listing that wait to be decoded. The store is slower for tables of small entries, and this process for the
/// others, so with a single page each would often wait for the other.
const PREFETCHED_PAGES_MAX: usize = 16;

/// A page of the listing; empty at its end.
type ListedPage = Result<Vec<(Key, Entry)>, ReadError>;

/// The store's response to a request for `range`.
struct FirstPage {
    range: KeyRange,
    page: Page,
}

impl View {
    /// Fetches the keys that a read lacked. If they are too many, or after the last round, it waits for the whole state instead and
    /// returns true. Boxed, so that it is compiled once.
    pub(super) fn load_missing(
        &self,
        missing: MissingRanges,
        round: usize,
    ) -> world::BoxFuture<'_, Result<bool, ReadError>> {
        Box::pin(async move {
            if let Some(ranges) = missing.ranges() {
                self.fetch(&ranges).await?;
                self.world
                    .timeout(CATCH_UP_WAIT_MAX, self.large_loaded(&ranges))
                    .await
                    .map_err(|_| self.still_loading())?;
                if round < ROUNDS_MAX {
                    return Ok(false);
                }
            }
            self.world.timeout(CATCH_UP_WAIT_MAX, self.request_load()).await.map_err(|_| self.still_loading())?;
            Ok(true)
        })
    }

    pub(super) fn still_loading(&self) -> ReadError {
        let loaded = self.loaded_entries();
        ReadError {
            reason: format!("this process is still loading its views ({loaded} entries so far); try again soon"),
        }
    }

    /// Asks `question` about the known part; `None`: the state is complete.
    fn ask_pages<T>(&self, question: impl FnOnce(&Pages) -> T) -> Option<T> {
        self.inner.read().pages.as_ref().map(question)
    }

    async fn fetch(&self, ranges: &[KeyRange]) -> Result<(), ReadError> {
        let small = self.ask_pages(|pages| Vec::from_iter(ranges.iter().filter(|it| !pages.is_large(it)).cloned()));
        let asked = small.unwrap_or_default().into_iter().map(|range| async move {
            let page = self.plain.range(&range, RANGE_ENTRIES_MAX).await?;
            Ok::<_, ReadError>((range, page))
        });
        let pages: Vec<_> = stream::iter(asked).buffer_unordered(CONCURRENT_FETCHES_MAX).try_collect().await?;
        let newest = pages.iter().map(|(_, page)| page.revision).max().unwrap_or_default();
        self.reach(newest).await?;
        pages.into_iter().for_each(|(range, page)| self.admit_fetched(range, page));
        Ok(())
    }

    /// Adds the entries of `range`, or requests its load if it has more. A page that is older than the state's beginning
    /// is dropped, and fetched again in the next round.
    fn admit_fetched(&self, range: KeyRange, page: Page) {
        let fetched = if page.more { Vec::new() } else { prepare(&self.schema, page.entries) };
        let mut inner = self.inner.write();
        if !inner.admits(page.revision) {
            return;
        }
        inner.admit(fetched);
        let Some(pages) = &mut inner.pages else { return };
        if page.more {
            pages.note_large(range);
            self.range_requested.notify_one();
            self.load_requested.notify_one();
        } else {
            pages.know(range);
        }
    }

    /// Completes when the large ones of `ranges` are loaded.
    async fn large_loaded(&self, ranges: &[KeyRange]) {
        self.wait_while(|pages| ranges.iter().any(|it| pages.is_large(it) && !pages.knows(it))).await;
    }

    /// Waits while the state is incomplete and `condition` holds for its known part.
    async fn wait_while(&self, condition: impl Fn(&Pages) -> bool) {
        loop {
            let mut advanced = std::pin::pin!(self.advanced.notified());
            advanced.as_mut().enable();
            if self.ask_pages(&condition) != Some(true) {
                return;
            }
            advanced.await;
        }
    }

    /// Loads the large ranges that reads have asked for.
    async fn load_large(&self) -> Result<(), ReadError> {
        while let Some(rest) = self.ask_pages(Pages::next_large).flatten() {
            let end = rest.end.clone();
            let mut page = Some(self.page_of(rest).await?);
            while let Some(current) = page {
                // The listing may have reached this range meanwhile.
                let is_next = |pages: &Pages| pages.next_large().is_some_and(|next| next.end == end);
                page = self.admit_page(current, is_next).await?;
            }
        }
        Ok(())
    }

    /// The first page of `range`, at a revision that the view has reached.
    async fn page_of(&self, range: KeyRange) -> Result<FirstPage, ReadError> {
        let page = self.plain.range(&range, LARGE_PAGE_ENTRIES).await?;
        self.reach(page.revision).await?;
        Ok(FirstPage { range, page })
    }

    /// Adds the first page of `range`. Meanwhile it fetches the next one that is unknown, if `should_continue`.
    async fn admit_page(
        &self,
        FirstPage { range, page }: FirstPage,
        should_continue: impl Fn(&Pages) -> bool,
    ) -> Result<Option<FirstPage>, ReadError> {
        let end = if page.more { end_of(&page.entries, &range.start) } else { range.end.clone() };
        let rest = end.clone().map(|start| KeyRange { start, end: range.end });
        let rest = rest.filter(|_| self.ask_pages(should_continue) == Some(true));
        let rest = rest.and_then(|rest| self.ask_pages(|pages| pages.unknown_part(&rest)).flatten());
        let admitting = self.admit_range(KeyRange { start: range.start, end }, page.entries, page.revision);
        let (admitted, next) = join(admitting, OptionFuture::from(rest.map(|rest| self.page_of(rest)))).await;
        admitted.and(next.transpose())
    }

    /// Completes a range that had `entries` at `revision`, which the view has reached. Other tasks decode them.
    async fn admit_range(
        &self,
        range: KeyRange,
        entries: Vec<(Key, Entry)>,
        revision: Revision,
    ) -> Result<(), ReadError> {
        {
            let inner = self.inner.read();
            if inner.pages.is_some() && !inner.admits(revision) {
                let reason =
                    format!("the store has answered with revision {revision}, which is older than this process");
                return Err(ReadError { reason });
            }
        }
        let (mut rest, mut decoding) = (entries.into_iter(), VecDeque::new());
        loop {
            while decoding.len() < CONCURRENT_CHUNKS_MAX && rest.len() > 0 {
                let chunk = Vec::from_iter(rest.by_ref().take(CHUNK_ENTRIES));
                if self.knows_all(&chunk) {
                    continue;
                }
                let (schema, (done, decoded)) = (Arc::clone(&self.schema), oneshot::channel());
                self.world.spawn("decoding for the view", async move { drop(done.send(prepare(&schema, chunk))) });
                decoding.push_back(decoded);
            }
            let Some(decoded) = decoding.pop_front() else { break };
            let fetched = decoded.await.map_err(|_| task_ended())?;
            self.inner.write().admit(fetched);
        }
        if let Some(pages) = &mut self.inner.write().pages {
            pages.know(range);
        }
        self.advanced.notify_waiters();
        Ok(())
    }

    /// Whether these entries, which are in order, lie in one known range.
    fn knows_all(&self, entries: &[(Key, Entry)]) -> bool {
        let Some((first, _)) = entries.first() else { return true };
        let range = KeyRange { start: first.clone(), end: end_of(entries, first) };
        self.ask_pages(|pages| pages.knows(&range)) != Some(false)
    }

    fn note_listed_to(&self, key: &Key) {
        if let Some(pages) = &mut self.inner.write().pages {
            pages.note_listed_to(key.clone());
        }
    }

    /// Delays the listing's next request while the store sends a large range, for which a read waits.
    async fn yield_to_large_ranges(&self) {
        let loaded = self.wait_while(|pages| pages.next_large().is_some());
        let _continues_either_way = self.world.timeout(LOAD_PAUSE_MAX, loaded).await;
    }

    /// Lists everything, and replaces the state with it.
    pub(super) async fn list(&self) -> Result<(), ReadError> {
        let seen = self.revision();
        let mut snapshot = self.plain.snapshot().await?;
        check_continuity(seen, snapshot.revision())?;
        let mut fresh = State::empty(&self.schema, snapshot.revision());
        self.loaded_entries.store(0, Ordering::Relaxed);
        loop {
            let page = snapshot.next().await?;
            if page.is_empty() {
                break;
            }
            self.loaded_entries.fetch_add(page.len(), Ordering::Relaxed);
            fresh.set_all(prepare(&self.schema, page));
            if !self.is_complete() {
                // Lets other tasks run: a store in this process never makes this one wait.
                tokio::task::yield_now().await;
            }
        }
        self.replace(fresh);
        self.confirm();
        Ok(())
    }

    /// Adds all other entries to the incomplete state, while the view follows the store.
    async fn load(self: &Arc<Self>) -> Result<(), ReadError> {
        match self.ask_pages(|pages| pages.unknown_part(&KeyRange::all())).flatten() {
            Some(rest) if rest == KeyRange::all() => self.load_snapshot().await?,
            Some(rest) => self.load_rest(rest).await?,
            None => {}
        }
        let mut inner = self.inner.write();
        let _freed_without_the_lock = inner.pages.take();
        self.is_complete.store(true, Ordering::SeqCst);
        drop(inner);
        self.range_requested.notify_one();
        self.advanced.notify_waiters();
        Ok(())
    }

    /// Continues a listing that has failed.
    async fn load_rest(&self, rest: KeyRange) -> Result<(), ReadError> {
        let mut page = Some(self.page_of(rest).await?);
        while let Some(current) = page {
            self.loaded_entries.fetch_add(current.page.entries.len(), Ordering::Relaxed);
            self.note_listed_to(&current.range.start);
            page = self.admit_page(current, |_| true).await?;
            self.yield_to_large_ranges().await;
        }
        Ok(())
    }

    async fn load_snapshot(self: &Arc<Self>) -> Result<(), ReadError> {
        let seen = self.revision();
        let snapshot = self.plain.snapshot().await?;
        let revision = snapshot.revision();
        check_continuity(seen, revision)?;
        self.reach(revision).await?;
        self.loaded_entries.store(0, Ordering::Relaxed);
        let (sender, mut pages) = mpsc::channel(PREFETCHED_PAGES_MAX);
        self.world.spawn("listing for the view", Arc::clone(self).prefetch(snapshot, sender));
        loop {
            // Only an empty page proves that nothing is missing. A closed channel does not.
            let page = pages.recv().await.ok_or_else(task_ended)??;
            if page.is_empty() || self.is_complete() {
                return Ok(());
            }
            self.loaded_entries.fetch_add(page.len(), Ordering::Relaxed);
            let start = KeyRange::all().start;
            let listed = KeyRange { end: end_of(&page, &start), start };
            self.admit_range(listed, page, revision).await?;
        }
    }

    /// Sends the pages of `snapshot`, up to its end or its first error. It skips ranges that were loaded for reads.
    async fn prefetch(self: Arc<Self>, mut snapshot: Box<dyn Snapshot>, pages: mpsc::Sender<ListedPage>) {
        loop {
            let page = snapshot.next().await;
            let last = page.as_ref().ok().and_then(|entries| entries.last());
            let rest = last.map(|(key, _)| KeyRange::all().after(key));
            let is_wanted = pages.send(page).await.is_ok();
            let Some(rest) = rest.filter(|_| is_wanted) else { return };
            self.note_listed_to(&rest.start);
            self.yield_to_large_ranges().await;
            // A known range stays known: only a complete state ever replaces this one.
            for known in self.ask_pages(|known| known.list_skippable(&rest.start)).unwrap_or_default() {
                snapshot.skip(&known);
            }
        }
    }

    /// Starts the view at the newest revision, without any entries.
    async fn start_at_head(&self) -> Result<(), ReadError> {
        let head = self.plain.head().await?;
        self.replace(State::unknown(&self.schema, head));
        Ok(())
    }
}

fn task_ended() -> ReadError {
    ReadError { reason: "a task of the view's load has ended".into() }
}

fn prepare(schema: &Schema, entries: Vec<(Key, Entry)>) -> Vec<PreparedChange> {
    entries.into_iter().map(|(key, entry)| schema.prepare(key, Some(entry), Caching::Bypass)).collect()
}

/// The end of the range from `start` that a page with these entries covers.
fn end_of(entries: &[(Key, Entry)], start: &Key) -> Option<Key> {
    entries.last().map_or_else(|| Some(start.clone()), |(last, _)| KeyRange::one(last).end)
}

/// Loads an empty view, once a caller waits for that, and keeps it up to date.
pub(super) fn begin(view: &Arc<View>) {
    let (world, weak, wanted) = (view.world.clone(), Arc::downgrade(view), Arc::clone(&view.load_requested));
    let ranges = Arc::clone(&view.range_requested);
    view.world.spawn("view", async move {
        if retry(&world, &weak, async |view: Arc<View>| view.start_at_head().await).await {
            let (own, loaded) = (world.clone(), weak.clone());
            world.spawn("load of the view", async move {
                wanted.notified().await;
                retry(&own, &loaded, async |view: Arc<View>| view.load().await).await;
            });
            let (own, loaded) = (world.clone(), weak.clone());
            world.spawn("large ranges of the view", async move {
                while loaded.upgrade().is_some_and(|view| !view.is_complete()) {
                    ranges.notified().await;
                    retry(&own, &loaded, async |view: Arc<View>| view.load_large().await).await;
                }
            });
            keep_up(weak).await;
        }
    });
}

/// Retries `attempt` until it succeeds; `false`: the view is no longer in use.
async fn retry(world: &World, view: &Weak<View>, attempt: impl AsyncFn(Arc<View>) -> Result<(), ReadError>) -> bool {
    loop {
        let Some(view) = view.upgrade() else { return false };
        match attempt(view).await {
            Ok(()) => return true,
            // Readers get the reason meanwhile.
            Err(_) => world.sleep(throttle::jitter(world, RETRY_PAUSE)).await,
        }
    }
}

/// Keeps a complete view up to date.
pub(super) fn follow(view: &Arc<View>) {
    view.world.spawn("view", keep_up(Arc::downgrade(view)));
}

/// Keeps a view up to date until it is no longer in use (noticed with the next commit) or the process ends.
async fn keep_up(view: Weak<View>) {
    loop {
        let Some((world, compacted)) = follow_once(&view).await else { return };
        if let Some(view) = view.upgrade()
            && (compacted || view.reloads.is_requested())
            && view.reload().await.is_ok()
        {
            continue;
        }
        world.sleep(throttle::jitter(&world, RETRY_PAUSE)).await;
    }
}

/// Follows one watch to its end, or until a reload is requested. Returns whether the history that is needed next is gone.
/// `None`: the view is dropped.
async fn follow_once(view: &Weak<View>) -> Option<(World, bool)> {
    let requests = view.upgrade()?.reloads.requests();
    let mut requested = std::pin::pin!(requests.notified());
    let (world, mut watch) = {
        let view = view.upgrade()?;
        let watch = view.open_watch().await;
        (view.world.clone(), watch)
    };
    loop {
        let batches = match &mut watch {
            Ok(watch) => match select(requested.as_mut(), watch.next()).await {
                Either::Left(_) => return Some((world, false)),
                Either::Right((batches, _)) => batches,
            },
            Err(error) => Err(error.clone()),
        };
        match batches {
            // The view is held only while it is written, so that following does not keep an unused view alive.
            Ok(batches) => view.upgrade()?.apply(&batches),
            Err(WatchError::Compacted { .. }) => return Some((world, true)),
            Err(WatchError::Closed { .. }) => return Some((world, false)),
        }
    }
}

#[cfg(test)]
mod tests;
