//! The scenario `random`: independent tenants mix storage operations with faults, and verify their disks after each.
//!
//! Every step runs at least once. The seed fixes the draws, but not the timing or the scheduler's choices.

mod faults;
mod server_steps;
mod step;
mod tenant;
mod undo_steps;
mod volume_steps;

use std::sync::RwLock;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, bail, ensure};
use clap::ValueEnum;
use harness::SeededRng;

pub(super) use self::step::Step;
use self::tenant::{Skip, Tenant};
use super::bucket::Bucket;
use super::site::{NODES, Site};
use super::tally::Category;

/// A step that is skipped this often in a row fails the run, which would otherwise pass without testing it.
const ATTEMPTS_MAX: usize = 8;
/// Long enough for an undo, and so short that expiries erase disks beside the other operations.
const RETENTION_SECONDS: &str = "60";

pub(super) struct Plan<'a> {
    pub(super) seed: u64,
    pub(super) operations: usize,
    pub(super) faults: usize,
    /// Empty: all.
    pub(super) steps: &'a [Step],
}

struct Runner<'a> {
    site: &'a Site,
    bucket: Bucket,
    plan: Plan<'a>,
    /// A drain migrates the resources of all tenants, so it excludes their steps.
    drain_lock: RwLock<()>,
    has_finding: AtomicBool,
}

pub(super) fn run(site: &mut Site, plan: &Plan<'_>) -> anyhow::Result<()> {
    let bucket = Bucket::start()?;
    site.configure("image.bucket", &bucket.url)?;
    site.configure("image.replicas", "1")?;
    site.add_pools()?;
    site.configure("bin.retention_seconds", RETENTION_SECONDS)?;
    let steps = if plan.steps.is_empty() { Step::value_variants() } else { plan.steps };
    let plan = Plan { steps, ..*plan };
    let mut seeds = SeededRng::new(plan.seed);
    let runner = &Runner { site, bucket, plan, drain_lock: RwLock::new(()), has_finding: false.into() };
    std::thread::scope(|scope| {
        for index in 0..NODES.len() {
            let seed = seeds.below(usize::MAX) as u64;
            std::thread::Builder::new().name(format!("tenant-{index}")).spawn_scoped(scope, move || {
                if let Err(finding) = runner.run_tenant(index, seed) {
                    runner.site.tally.log(&format!("FINDING: {finding:#}"));
                    runner.has_finding.store(true, Ordering::Relaxed);
                }
            })?;
        }
        anyhow::Ok(())
    })?;
    ensure!(!runner.has_finding.load(Ordering::Relaxed), "see the lines with FINDING above");
    site.await_clean_audit()?;
    site.cell.purge_bin();
    site.await_clean_audit()
}

impl Runner<'_> {
    /// The other tenants continue after a finding, so one run can have several.
    fn run_tenant(&self, index: usize, seed: u64) -> anyhow::Result<()> {
        let mut tenant = {
            let _no_drain = self.drain_lock.read();
            Tenant::start(self.site, &self.bucket, NODES[index], seed)?
        };
        let mut required: Vec<Step> = self.plan.steps.iter().copied().skip(index).step_by(NODES.len()).collect();
        while !self.site.tally.is_out_of_time() {
            let step = match required.len() {
                0 => self.draw(&mut tenant),
                count => Some(required.swap_remove(tenant.rng.below(count))),
            };
            let Some(step) = step else { break };
            let _drain = (step == Step::Drain).then(|| self.drain_lock.write());
            let _no_drain = (step != Step::Drain).then(|| self.drain_lock.read());
            self.complete(&mut tenant, step)
                .with_context(|| format!("{step:?} on server {}", tenant.guest.server.id))?;
        }
        let _no_drain = self.drain_lock.read();
        tenant.verify_everything().context("the final verification")
    }

    /// Draws a fault or an operation, whichever is further from its target. `None`: both are reached.
    fn draw(&self, tenant: &mut Tenant<'_>) -> Option<Step> {
        let Plan { operations, faults, steps, .. } = self.plan;
        let has_steps = |is_fault| steps.iter().any(|step| step.is_fault() == is_fault);
        let needs_operations = has_steps(false) && tenant.operations * NODES.len() < operations;
        let needs_faults = has_steps(true) && tenant.faults * NODES.len() < faults;
        let is_fault = needs_faults && (!needs_operations || tenant.faults * operations <= tenant.operations * faults);
        let candidates = steps.iter().filter(|step| step.is_fault() == is_fault);
        let weighted: Vec<Step> = candidates.flat_map(|step| std::iter::repeat_n(*step, step.weight())).collect();
        (needs_operations || needs_faults).then(|| tenant.choose(&weighted))
    }

    fn complete(&self, tenant: &mut Tenant<'_>, step: Step) -> anyhow::Result<()> {
        for _ in 0..ATTEMPTS_MAX {
            self.site.tally.log(&format!("{step:?}"));
            let skip = step.perform(tenant).err().map(anyhow::Error::downcast::<Skip>).transpose()?;
            tenant.guest.lock().verify_all()?;
            tenant.prune()?;
            let Some(Skip(reason)) = skip else { return Ok(()) };
            self.site.tally.record(Category::Skip, &format!("{step:?}"), &reason);
        }
        bail!("the step had no effect in {ATTEMPTS_MAX} attempts")
    }
}
