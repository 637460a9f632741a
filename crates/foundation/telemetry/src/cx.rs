//! The context of a request, and spans.

use std::fmt::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use world::{Mono, Wall, World};

use crate::ring::{Record, Ring};
use crate::short_text::ShortText;

/// One request and all that follows from it, across processes. W3C Trace Context's trace-id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TraceId(pub u128);

impl fmt::Display for TraceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for TraceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// One span within a trace; 0 stands for "none" on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SpanId(pub u64);

/// The id that a client was given for its request (`req-…`).
pub type RequestId = Arc<str>;

/// The context of a request, which goes with it through a process. Cloning is cheap.
#[derive(Clone)]
pub struct Cx {
    scope: Arc<Scope>,
    span: SpanId,
    deadline: Mono,
}

/// The part of a context that its spans share.
#[derive(Clone)]
struct Scope {
    ring: Arc<Ring>,
    trace: TraceId,
    request: Option<RequestId>,
    subject: Option<Arc<str>>,
    operation: Option<Arc<str>>,
    /// Replaces the world of the ring, except for spans.
    world: Option<World>,
}

/// The text of `value`, in one allocation if it is as short as an id.
fn shared_text(value: &impl fmt::Display) -> Arc<str> {
    let mut text = ShortText::default();
    if write!(text, "{value}").is_ok() { text.as_str().into() } else { value.to_string().into() }
}

impl Cx {
    /// The start of a trace in this process, with nothing above it.
    pub fn root(ring: &Arc<Ring>, request: Option<RequestId>, deadline: Mono) -> Cx {
        let trace = TraceId(u128::from_le_bytes(ring.world().random()));
        Cx::continued(ring, trace, SpanId(0), request, deadline)
    }

    /// A trace that began elsewhere.
    pub fn continued(
        ring: &Arc<Ring>,
        trace: TraceId,
        parent: SpanId,
        request: Option<RequestId>,
        deadline: Mono,
    ) -> Cx {
        let scope = Scope { ring: Arc::clone(ring), trace, request, subject: None, operation: None, world: None };
        Cx { scope: Arc::new(scope), span: parent, deadline }
    }

    /// The same context after `change`, without a copy unless it is shared.
    fn changed(mut self, change: impl FnOnce(&mut Scope)) -> Cx {
        change(Arc::make_mut(&mut self.scope));
        self
    }

    /// [`Cx::about`] and [`Cx::within`] in one step. `None` changes nothing.
    #[must_use]
    pub fn labelled(self, subject: Option<&str>, operation: Option<&str>) -> Cx {
        self.changed(|scope| {
            scope.subject = subject.map(Arc::from).or(scope.subject.take());
            scope.operation = operation.map(Arc::from).or(scope.operation.take());
        })
    }

    /// The start of another trace, with the world and the deadline of this context.
    #[must_use]
    pub fn new_trace(&self, request: Option<RequestId>) -> Cx {
        Cx::root(self.ring(), request, self.deadline).changed(|scope| scope.world.clone_from(&self.scope.world))
    }

    /// The same context, in which [`Cx::world`] returns `world`: one that records its inputs, for example.
    #[must_use]
    pub fn in_world(self, world: &World) -> Cx {
        self.changed(|scope| scope.world = Some(world.clone()))
    }

    /// The same context for a particular resource: its spans are found by the resource's id.
    #[must_use]
    pub fn about(&self, subject: &impl fmt::Display) -> Cx {
        self.clone().changed(|scope| scope.subject = Some(shared_text(subject)))
    }

    /// The same context within an operation: its spans name it.
    #[must_use]
    pub fn within(&self, operation: &impl fmt::Display) -> Cx {
        self.clone().changed(|scope| scope.operation = Some(shared_text(operation)))
    }

    /// The same context with a new deadline, `time` from now: for a call from an operation that may last for hours.
    #[must_use]
    pub fn with_timeout(&self, time: Duration) -> Cx {
        Cx { deadline: self.world().now() + time, ..self.clone() }
    }

    /// The same context with `deadline`, if that is sooner than its own.
    #[must_use]
    pub fn until(&self, deadline: Mono) -> Cx {
        Cx { deadline: self.deadline.min(deadline), ..self.clone() }
    }

    /// Opens a span. The returned context is the span's inside; the span ends when the guard is dropped.
    pub fn span(&self, name: &'static str) -> (Cx, Span) {
        let world = self.ring().world();
        let inside = Cx { span: self.ring().next_span_id(), ..self.clone() };
        let span = Span {
            parent: self.span,
            name,
            start: world.now(),
            start_wall: world.wall(),
            error: None,
            facts: Vec::new(),
            cx: inside.clone(),
        };
        (inside, span)
    }

    /// The trace.
    pub fn trace(&self) -> TraceId {
        self.scope.trace
    }

    /// The innermost open span; 0: none.
    pub fn span_id(&self) -> SpanId {
        self.span
    }

    /// The request id, if it is known.
    pub fn request(&self) -> Option<&RequestId> {
        self.scope.request.as_ref()
    }

    /// The id of the resource concerned, if it is known.
    pub fn subject(&self) -> Option<&str> {
        self.scope.subject.as_deref()
    }

    /// The id of the operation that this belongs to, if it is known.
    pub fn operation(&self) -> Option<&str> {
        self.scope.operation.as_deref()
    }

    /// The deadline of the request.
    pub fn deadline(&self) -> Mono {
        self.deadline
    }

    /// The time left until the deadline.
    pub fn left(&self) -> Duration {
        self.deadline.since(self.world().now())
    }

    /// The world of this process.
    pub fn world(&self) -> &World {
        self.scope.world.as_ref().unwrap_or_else(|| self.ring().world())
    }

    /// The ring of this process.
    pub fn ring(&self) -> &Arc<Ring> {
        &self.scope.ring
    }
}

impl fmt::Debug for Cx {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cx").field("trace", &self.trace()).field("request", &self.request()).finish_non_exhaustive()
    }
}

/// An open span; recorded when dropped.
pub struct Span {
    cx: Cx,
    parent: SpanId,
    name: &'static str,
    start: Mono,
    start_wall: Wall,
    error: Option<String>,
    facts: Vec<(&'static str, String)>,
}

impl Span {
    /// Marks the span as failed.
    pub fn failed(&mut self, error: &impl fmt::Display) {
        self.error = Some(error.to_string());
    }

    /// Adds an attribute to the span.
    pub fn set_attribute(&mut self, name: &'static str, value: &impl fmt::Display) {
        // The ring retains it, and most spans have one or two.
        self.facts.reserve_exact(usize::from(self.facts.is_empty()) * 2);
        self.facts.push((name, value.to_string()));
    }

    /// Records the error of `result`, if any, and returns `result`.
    pub fn note<T, E: fmt::Display>(&mut self, result: Result<T, E>) -> Result<T, E> {
        result.inspect_err(|error| self.failed(error))
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        let scope = &*self.cx.scope;
        let took = scope.ring.world().now().since(self.start);
        scope.ring.push(Record {
            process: Arc::clone(scope.ring.name()),
            trace: scope.trace,
            id: self.cx.span,
            parent: self.parent,
            name: self.name,
            start: self.start_wall,
            took,
            request: scope.request.clone(),
            subject: scope.subject.clone(),
            operation: scope.operation.clone(),
            error: self.error.take(),
            facts: std::mem::take(&mut self.facts),
        });
    }
}

#[cfg(test)]
mod tests {
    use world::os::OsHost;

    use super::*;

    #[tokio::test]
    async fn derived_context_leaves_its_parent_unchanged() {
        let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let (ring, long) = (Ring::new(&world, "api/one"), "é".repeat(200));
        let parent = Cx::root(&ring, None, world.now()).about(&"web");
        let child = parent.within(&long).labelled(Some("db"), None);
        assert_eq!((parent.subject(), parent.operation()), (Some("web"), None));
        assert_eq!((child.subject(), child.operation(), child.trace()), (Some("db"), Some(&*long), parent.trace()));

        let (inside, outer) = parent.span("outer");
        drop(inside.span("inner"));
        drop(outer);
        let spans = ring.select(|record| record.subject.as_deref() == Some("web"));
        assert_eq!((spans[0].parent, spans[1].parent), (spans[1].id, SpanId(0)));
        assert_ne!(spans[0].id, spans[1].id);
    }
}
