//! Which operations have ended, by the revisions that created them. Nodes forget those, and refuse their late commands.
//!
//! All operations below the *floor* have ended. One stuck operation holds the floor, so the gaps between unfinished
//! operations are reported too. Both statements stay true for ever: an outdated one only delays the nodes' cleanup.

use std::ops::Range;
use std::sync::Arc;

use world::inputs;

/// Returns the ended operations; `None` if no operation is unfinished.
pub(crate) type FloorSource = Arc<dyn Fn() -> Option<EndedOperations> + Send + Sync>;

/// Creation revisions that no unfinished operation has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndedOperations {
    /// All below this one.
    pub floor: u64,
    /// Ranges above the floor.
    pub gaps: Vec<Range<u64>>,
}

impl inputs::Value for EndedOperations {
    fn to_texts(&self) -> Vec<String> {
        let bounds = self.gaps.iter().flat_map(|gap| [gap.start, gap.end]);
        std::iter::once(self.floor).chain(bounds).map(|revision| revision.to_string()).collect()
    }

    fn from_texts(texts: Vec<String>) -> EndedOperations {
        let mut revisions = texts.iter().map_while(|text| text.parse::<u64>().ok());
        let floor = revisions.next().unwrap_or(0);
        let gaps = std::iter::from_fn(|| Some(revisions.next()?..revisions.next()?)).collect();
        EndedOperations { floor, gaps }
    }
}
