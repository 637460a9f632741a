//! Migration and reconfiguration of real guests. Each keeps a counter in memory, on its root disk and on a volume, and
//! reports on its console whether they agree.

mod cds;
mod changes;
mod check;
mod convergence;
mod disk_buses;
mod drain;
mod flavor_limits;
mod hosts;
mod local_disks;
mod lost_responses;
mod own_disks;
mod pauses;
mod refusals;
mod replaced;
mod sparse;
mod steering;
mod storm;
mod tpm;
mod watchdog;
mod witness;
