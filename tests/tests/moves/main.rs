//! Real guests that change and move. Each counts in its memory, on its own disk and on a volume, and says on its console whether the three
//! agree.

#[path = "../networks/tenant.rs"]
#[expect(dead_code, reason = "the suite of networks needs more of a tenant")]
mod tenant;

mod changes;
mod drain;
mod hosts;
mod refusals;
mod steering;
mod storm;
mod witness;
