//! Fence programs, and automatic fencing of unreachable nodes.
//!
//! A node's programs are configured in the file `fence/NODE` in a coordinator's home, so the passwords of power
//! switches stay out of the store.

mod automatic;
mod evidence;
mod file;
mod programs;

use placement::Node;
use store::CompleteView;
use telemetry::problems::ProblemKind;

pub use automatic::AutomaticFencing;
pub(crate) use automatic::is_network_suspected;
pub use programs::FencePrograms;

impl FencePrograms {
    /// Adds the problems of the fence files to the health report of the process.
    pub fn report_problems(self, view: &CompleteView, health: &rpc::Health) {
        let view = view.clone();
        health.add_problem_source(ProblemKind::FenceFileInvalid, move || {
            self.problems(|name| view.peek(|reader| !matches!(reader.get::<Node>(name), Ok(None))))
        });
    }
}
