//! Inputs that come from a process's memory, such as the address of a connected node, as a recording sees them.
//!
//! The source of such a value wraps it in [`read`] or [`wait`]. In a task that is being recorded, the value is logged; in one
//! that is being replayed, the logged value is returned instead. In any other task the wrapper does nothing.
//!
//! Out of scope: the recording itself, which implements [`Inputs`].

use std::any::Any;
use std::future::Future;
use std::sync::Arc;

tokio::task_local! {
    static CURRENT: Option<Arc<dyn Inputs>>;
}

/// The value of every secret in a replay.
const SECRET: &str = "redacted";

/// Records or replays the inputs of a task.
pub trait Inputs: Any + Send + Sync {
    /// Begins the next input from the source `name`.
    fn begin(&self, name: &'static str) -> Source;

    /// Records the value of an input whose source was [`Source::Live`].
    fn complete(&self, slot: usize, texts: Vec<String>);
}

/// The origin of an input's value.
pub enum Source {
    /// The real source. The value is to be recorded in this slot.
    Live(usize),
    /// A recording.
    Recorded(Vec<String>),
    /// A recording that has no value for it.
    Missing,
}

/// A value that can be recorded.
pub trait Value {
    /// Its recorded form.
    fn to_texts(&self) -> Vec<String>;
    /// The value with this recorded form.
    fn from_texts(texts: Vec<String>) -> Self;
}

/// Runs `future` with its inputs passing through `inputs`.
pub fn scope<F: Future>(inputs: Option<Arc<dyn Inputs>>, future: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(inputs, future)
}

/// Runs `future` outside any recording. Its result must not influence a decision.
pub fn unrecorded<F: Future>(future: F) -> impl Future<Output = F::Output> {
    scope(None, future)
}

/// [`unrecorded`] for a function.
pub fn unrecorded_sync<T>(run: impl FnOnce() -> T) -> T {
    CURRENT.sync_scope(None, run)
}

/// The recording or replay of the running task.
pub fn current() -> Option<Arc<dyn Inputs>> {
    CURRENT.try_with(Clone::clone).ok().flatten()
}

/// The result of `live`, or the recorded one.
pub fn read<T: Value>(name: &'static str, live: impl FnOnce() -> T) -> T {
    let Some(inputs) = current() else { return live() };
    match inputs.begin(name) {
        Source::Live(slot) => {
            let value = unrecorded_sync(live);
            inputs.complete(slot, value.to_texts());
            value
        }
        Source::Recorded(texts) => T::from_texts(texts),
        Source::Missing => unrecorded_sync(live),
    }
}

/// [`read`] for a secret. Only its error is recorded, and a replay gets a placeholder.
pub fn read_secret(name: &'static str, live: impl FnOnce() -> Result<String, String>) -> Result<String, String> {
    let mut secret = SECRET.to_owned();
    read(name, || live().map(|value| secret = value))?;
    Ok(secret)
}

/// The output of `live`, or the recorded one. In a replay it never completes if it did not in the recording.
///
/// The input begins with this call, not with the first poll: a timer that is never polled retains its position.
pub fn wait<T: Value, F: Future<Output = T>>(name: &'static str, live: F) -> impl Future<Output = T> {
    let begun = current().map(|inputs| (inputs.begin(name), inputs));
    async move {
        match begun {
            None => live.await,
            Some((Source::Live(slot), inputs)) => {
                let value = unrecorded(live).await;
                inputs.complete(slot, value.to_texts());
                value
            }
            Some((Source::Recorded(texts), _)) => T::from_texts(texts),
            Some((Source::Missing, _)) => std::future::pending().await,
        }
    }
}

impl Value for () {
    fn to_texts(&self) -> Vec<String> {
        Vec::new()
    }
    fn from_texts(_texts: Vec<String>) {}
}

impl Value for bool {
    fn to_texts(&self) -> Vec<String> {
        if *self { vec!["yes".to_owned()] } else { Vec::new() }
    }
    fn from_texts(texts: Vec<String>) -> bool {
        !texts.is_empty()
    }
}

impl Value for u64 {
    fn to_texts(&self) -> Vec<String> {
        if *self == 0 { Vec::new() } else { vec![self.to_string()] }
    }
    fn from_texts(texts: Vec<String>) -> u64 {
        texts.first().and_then(|text| text.parse().ok()).unwrap_or(0)
    }
}

impl Value for String {
    fn to_texts(&self) -> Vec<String> {
        vec![self.clone()]
    }
    fn from_texts(mut texts: Vec<String>) -> String {
        texts.pop().unwrap_or_default()
    }
}

impl Value for Option<String> {
    fn to_texts(&self) -> Vec<String> {
        self.iter().cloned().collect()
    }
    fn from_texts(mut texts: Vec<String>) -> Option<String> {
        texts.pop()
    }
}

impl Value for Vec<String> {
    fn to_texts(&self) -> Vec<String> {
        self.clone()
    }
    fn from_texts(texts: Vec<String>) -> Vec<String> {
        texts
    }
}

impl Value for Result<(), String> {
    fn to_texts(&self) -> Vec<String> {
        self.as_ref().err().into_iter().cloned().collect()
    }
    fn from_texts(mut texts: Vec<String>) -> Result<(), String> {
        texts.pop().map_or(Ok(()), Err)
    }
}
