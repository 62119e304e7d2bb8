//! Failpoints: the steps of the protocols that a simulation counts and can delay
//! ([`meridian_truetime::failpoints`]).

#[doc(hidden)]
pub use crate::compat::failpoint_names::*;

// Do not reword these strings: they have been released, and they identify the failpoints in traces
// and in seeded simulations.
meridian_truetime::points! {
    NEW_LEADER: "a new leader takes up what earlier ones have left",
    LOCKS_RESTORED: "a prepared transaction has its locks again under a new leader",
    WRITES: "a write within one tablet has its locks",
    WRITTEN: "a write within one tablet is applied",
    READS: "a read has its timestamp",
    BEFORE_SPLIT: "a tablet is about to be split or frozen",
    SPLIT: "a tablet was split",
    MERGED: "a tablet has absorbed its neighbour",
    STAGES_CHUNK: "a tablet is about to keep a piece of a large transaction",
    DISCARDED: "what was sent ahead is thrown away",
    PREPARE_REQUESTED: "a participant is asked for its vote",
    REFUSED: "a participant refuses",
    VOTES: "a participant has its locks and is about to log its vote",
    PREPARED: "a participant has logged its vote",
    CARRIED: "a participant votes with its writes instead of logging them",
    RECALLED: "a new leader has fetched writes from a coordinator",
    AGREED: "a coordinator has all votes",
    LATE: "a coordinator has all votes, but too late",
    DECIDED: "a coordinator has logged a commit",
    DUPLICATE_COMMIT: "a commit is asked for whose outcome is known",
    OUTCOME_RECEIVED: "a participant hears of an outcome",
    STATUS_REQUESTED: "a coordinator is asked what became of a transaction",
    ABORTED: "a coordinator aborts what it knows nothing of",
    WOUND_REQUESTED: "an older transaction waits for one that is about to commit",
    COMMITS: "a gateway asks for a commit over several tablets",
    CONFIRMS: "a gateway asks whether locks are held that a transaction has only read under",
    STALE: "a replica serves a read in the past by itself",
    CLOSED_TOGETHER: "an idle node closes a timestamp for all its tablets",
    LEASED: "a replica serves a read under a read lease",
    RELOCKED: "a transaction locks what it has read under a read lease",
    LOGS_VOTE: "a participant of a parallel commit has pinned its locks",
    AWAITS_GATEWAY: "a participant leaves a parallel commit to its gateway",
    VOTES_LOGGED: "a gateway has all votes of a parallel commit",
    RECOVERS: "a coordinator recovers a parallel commit from its votes",
    VOTE_BARRED: "a participant has logged that it will not vote",
    VALIDATED: "a leader has validated the reads of an optimistic transaction",
    UNCERTAIN: "a read meets a version within its uncertainty",
    ISSUES: "the oracle has issued a timestamp",
    SEQUENCES: "a sequencer has a new leader",
    EXECUTES: "an input has its locks",
    ASSEMBLED: "a large transaction is put together from its pieces",
    RESTORED: "a node has another's copy of everything",
    REEXECUTES: "a procedure is re-executed at its sequence position",
    LOADS_CHUNK: "a tablet is about to log a chunk of a direct load",
}
