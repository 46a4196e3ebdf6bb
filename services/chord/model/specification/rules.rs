//! The rules of the specification. `checks.rs` switches off each of them in turn, and expects the
//! model checker to find a run that breaks a guarantee.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// A voter promises each term to one candidate only.
    OnePromisePerTerm,
    /// A candidate needs promises from a majority of each old group.
    MajorityOfOldGroup,
    /// A candidate that has heard of no old group must not assume that there is none.
    KnownOldGroup,
    /// A quorum never shrinks by itself.
    MinimumGroupSize,
    /// A candidate waits for the leases that its voters have confirmed, unless their holder has
    /// promised too.
    WaitForLease,
    /// An owner stops serving when it promises a later term.
    OwnPromiseEndsTerm,
    /// Nodes outside the old groups delete their items.
    Discard,
    /// They ignore a duplicate of that request.
    DiscardOnlyOnce,
    /// The candidate fetches the items of the old voters that have promised.
    Fetch,
    /// It copies the result to a quorum of its group.
    Copy,
    /// It tells the old voters and the new ones about its group before it commits.
    Accept,
    /// Until the commit, they remember the old groups too.
    AcceptKeepsOldGroups,
    /// A voter that has promised a later term doesn't accept a group.
    AcceptNeedsPromise,
    /// A voter that deletes its item because of a commit withdraws its promise.
    DeletionVoidsPromise,
    /// A voter that has promised a later term confirms no lease.
    LeaseNeedsPromise,
    /// An owner serves only while a quorum confirms its lease.
    LeaseNeedsQuorum,
    /// A restarted voter assumes that it has just confirmed a lease.
    RestartAssumesLease,
    /// A voter that has promised a later term stores no write.
    WriteNeedsPromise,
    /// A write is acknowledged only once a quorum has stored it.
    WriteNeedsQuorum,
    /// A read waits for the write in progress.
    ReadWaitsForWrite,
    /// A tombstone expires only once the whole group has it.
    TombstoneWaitsForGroup,
    /// A node that has lost its disk gets a new identity.
    NewDiskIsNewVoter,
    /// A candidate counts a vote only if it comes from the identity that has promised.
    ResponseFromSameVoter,
    /// `forget` reports a loss if a majority is missing.
    MissingMajorityIsReported,
    /// It also does if a quorum is missing, which may be less while a group grows.
    MissingQuorumIsReported,
}
