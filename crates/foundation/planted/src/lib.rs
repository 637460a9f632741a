//! Planted bugs, which prove that the simulator detects such bugs.
//!
//! A simulator that reports nothing is either right or blind. Each [`Bug`] is one branch in the product, written like a
//! realistic mistake and disabled by default: `if planted::is(Bug::X)`. The simulator enables one at a time and must
//! report a failure.
//!
//! Without the feature `switches`, [`is`] is a constant `false`: the compiler removes the branch, so the production
//! binary (`cargo build -p mainstay`) cannot misbehave. With it, a thread-local holds the enabled bug; a simulated run
//! has one thread. Only the simulator requests the feature. A workspace-wide build, as for tests, has it everywhere
//! because Cargo unifies features. In such a build, if it is not optimised, `MAINSTAY_PLANTED_BUG=NAME` enables a bug in a
//! whole process: for tests of real processes, and for practising with `mainstay replay`.
//!
//! Out of scope: two bugs at once, and test hooks of any other kind. Tests observe and inject faults through
//! `world::World` and the ports.

#[cfg(feature = "switches")]
mod switch;

#[cfg(feature = "switches")]
pub use switch::{Guard, in_process, plant};

macro_rules! bugs {
    ($($bug:ident $name:literal $what:literal)*) => {
        /// A realistic programming mistake.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Bug {
            $(#[doc = $what] $bug,)*
        }

        impl Bug {
            /// All planted bugs.
            pub const ALL: &[Bug] = &[$(Bug::$bug),*];

            /// Its name on a command line.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Bug::$bug => $name,)*
                }
            }

            /// A description of the faulty behaviour.
            pub const fn what(self) -> &'static str {
                match self {
                    $(Bug::$bug => $what,)*
                }
            }
        }
    };
}

bugs! {
    // The store.
    RepliesBeforeTheSync "replies-before-the-sync" "The store acknowledges commits before they are durable."
    WatchLosesTheRest "watch-loses-the-rest" "A watch that finds several commits delivers the first and skips the others."
    ReadsDoNotWait "reads-do-not-wait" "A view serves reads without catching up with the store."
    AddsKnowNoLimit "adds-know-no-limit" "A bounded add ignores its bound."
    ZerosAreRecords "zeros-are-records" "The zeros at the end of a torn log are parsed as an empty record."
    AuditEntryAfterChange "audit-entry-after-change" "A change and its audit log entry are committed in separate transactions."
    TrustsLaggingView "trusts-lagging-view" "A busy sole writer of etcd trusts that a key is absent although its view lacks writes of other processes."
    ForwardedCommitIsUnfenced "forwarded-commit-is-unfenced" "A process commits a forwarded transaction that its sender has cancelled."
    LoadRevivesDeleted "load-revives-deleted" "A loading view adds a listed entry that has been deleted since."
    // Identity.
    SweepRevocationsByWallClock "sweep-revocations-by-wall-clock" "Revocations are deleted as soon as the wall clock shows that their tokens have expired."
    // The coordinator.
    SkipsTheName "skips-the-name" "A coordinator takes over operations without checking that it still holds its name."
    DrivesOtherIncarnation "drives-anothers-life" "A coordinator drives operations that were assigned to another incarnation of its name."
    TakesUnderTheOldEpoch "takes-under-the-old-epoch" "A coordinator takes over another's operation without raising its epoch."
    TakesOverUnchecked "takes-without-a-look" "A coordinator takes over another's operation without checking for concurrent changes."
    GoesOnAfterAGap "goes-on-after-a-gap" "After a gap in its watch, a coordinator continues its operations without rechecking their owner."
    JournalsWithoutTheOperation "journals-without-the-work" "A step is committed even if the operation has changed owner or is to be aborted."
    JournalsAfterwards "journals-afterwards" "A step's change and its journal entry are committed in separate transactions."
    AFailureIsClean "a-failure-is-clean" "A failed step is assumed to have had no effect, and is not undone."
    ForgetsSentStep "forgets-what-it-sent" "An interrupted step is assumed not to have been sent."
    UndoIsGivenUp "undo-is-given-up" "A failed undo is treated as successful."
    ReturnIsPossible "return-is-possible" "An operation that keeps failing past its point of no return is undone."
    UnknownIsNo "unknown-is-no" "A call with an unknown outcome is treated as refused: the step fails, and its claims are released."
    // Servers.
    UndoKeepsThePorts "undo-keeps-the-ports" "The undo of a claim releases the capacity but not the ports."
    DeleteKeepsTheClaim "delete-keeps-the-claim" "A deletion does not release the capacity."
    DeletesWithoutTheNode "deletes-without-the-node" "A deletion whose node is unreachable continues as if the node had confirmed."
    TriesAnotherNode "tries-another-node" "After an unknown outcome of a build the next node is tried."
    RefundsTwice "refunds-twice" "The quota of a server is returned when its boot fails, and again when it is deleted."
    ReusesAttachmentEpoch "all-turns-are-one" "Every attachment of a volume in a pool has the same attachment epoch, so no writer is fenced."
    SourceKeepsMigratedGuest "keeps-what-was-taken" "A guest stays on the source of a migration without a check with the destination."
    DestinationTakesRetainedGuest "takes-what-was-kept" "The destination of a migration is commanded to take over a guest that has not left its source."
    ResumesUnasked "resumes-unasked" "After a boot a node starts its guests before confirming that it still owns them."
    EvacuatesBeforeExpiry "evacuates-before-expiry" "Servers of an isolated node start elsewhere before its lease has expired."
    RenewsWithStaleGuest "renews-with-stale-guest" "An isolated node takes a new lease while it still runs an evacuated guest."
    EvacuatesUnfenced "evacuates-unfenced" "Servers of an unreachable node are evacuated without fencing."
    HandsOverTheEnded "hands-over-the-ended" "A guest that exited before its server was handed over is shown as running."
    UnknownIsAccepted "unknown-is-accepted" "A request whose commit has an unknown outcome is answered as accepted."
    UnknownIsRefused "unknown-is-refused" "A request whose commit has an unknown outcome is answered with a conflict."
    // Data.
    RestoresUnverified "restores-unverified" "A restore erases the volume although the backup has no intact replica."
    IgnoresFailedCopy "ignores-failed-copy" "A volume migration erases the source although the copy has failed."
    ReleasesDuringRestore "releases-during-restore" "The recycle bin releases an entry whose restore has begun."
    // Clocks.
    ExpiresByWallClock "expires-by-wall-clock" "Expiry trusts a wall clock that has jumped ahead."
    ScheduleStaysAhead "schedule-stays-ahead" "A backup that a wrong clock has scheduled stays in the future."
    // The agent.
    ActsBeforeTheLog "acts-before-the-log" "The agent proceeds before its log entry is durable."
    AnswersWhenBegun "answers-when-begun" "The agent answers a command as soon as its start is logged."
    AcceptsStaleCommands "takes-overtaken-orders" "The agent accepts a command although a later step of the same operation has begun."
    ForgetsEndedSteps "forgets-ended-steps" "The agent executes a completed command again."
    ForgetsNoOpRemoval "forgets-what-found-nothing" "The agent does not record a command to remove a resource that does not exist."
    SilentAboutEnds "silent-about-ends" "The agent does not report guests that exited while it was down."
    StartsUnderTheOldNumber "starts-under-the-old-number" "After its own restart the agent starts a guest under a run number that may already have been used."
    DestroysUnknownGuests "destroys-unknown" "The agent removes guests that are not in its log."
}

/// Whether this bug is enabled. Always `false` in the product.
#[cfg(not(feature = "switches"))]
#[inline(always)]
pub const fn is(_bug: Bug) -> bool {
    false
}

/// Whether this bug is enabled in this thread or process.
#[cfg(feature = "switches")]
pub fn is(bug: Bug) -> bool {
    switch::is(bug)
}

/// The bug that the environment enables in this process. Always `None` in the product.
#[cfg(not(feature = "switches"))]
pub const fn in_process() -> Option<Bug> {
    None
}

#[cfg(test)]
mod tests {
    use super::Bug;

    #[test]
    fn names_are_unique() {
        let names: std::collections::BTreeSet<_> = Bug::ALL.iter().map(|bug| bug.name()).collect();
        assert_eq!(names.len(), Bug::ALL.len());
    }
}
