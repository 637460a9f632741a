//! The rules of the queue one by one, and the control loop against a model server.

mod load;
mod model;
mod rules;

use crate::Flow;

fn project(name: impl ToString) -> Flow {
    Flow::Project(name.to_string())
}
