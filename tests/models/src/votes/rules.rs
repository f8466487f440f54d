//! The model's safety rules, each of which can be disabled, and the bounds of its state space.

use super::state::Time;

/// The lease duration. The guard budget and the clock margin are zero in this model.
pub const LEASE: Time = 2;

/// The safety rules. [`Rules::ALL`] enables all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// R1: a lease ends one lease after the leader sent the round that a quorum answered.
    pub r1_from_the_sending: bool,
    /// R2: a new, empty grant table assumes that every server holds a full lease.
    pub r2_an_empty_table_waits: bool,
    /// R2a: a new leader takes its wait from a quorum of its voters, not from itself alone.
    pub r2a_a_quorum_says: bool,
    /// R2a: a voter that restarted counts as having answered at its start.
    pub r2a_a_start_counts: bool,
    /// R2a: a voter records its ack of a quorum check, as it does an answer to Raft.
    pub r2a_an_ack_is_recorded: bool,
    /// R4: declaring a server dead stops its grants in the same step.
    pub r4_judging_withholds: bool,
    /// R4: a grant counts only once what was in the leader's log has been applied.
    pub r4_a_grant_names_the_log: bool,
    /// R11: a voter acks no quorum check of a term older than its own.
    pub r11_acks_own_term: bool,
    /// R11: an ack counts only for the quorum check that it answers.
    pub r11_an_ack_names_its_check: bool,
    /// R11: a quorum check counts only when a quorum has acked it.
    pub r11_a_quorum_acks: bool,
    /// R13: a group gets a new owner only after the old one has released it.
    pub r13_released_first: bool,
    /// R14: the record never expires.
    pub r14_never_expires: bool,
    /// R15: the record is narrowed before the voters change.
    pub r15_narrowed_first: bool,
    /// R15: and widened to both only after {A, B} is committed (the release's order).
    pub r15_widened_last: bool,
    /// R15: only by a leader that has just committed.
    pub r15_by_a_confirmed_leader: bool,
    /// R16: a claim raises the term before it appends.
    pub r16_freeze: bool,
    /// R16: and reads where the log ends only after that.
    pub r16_read_after_freeze: bool,
    /// R17: a blank record is a refusal.
    pub r17_blank_refuses: bool,
    /// A returning server starts no election until it has read the record or heard from its owner.
    pub hold: bool,
    /// R38: the lease clock keeps counting during a pause.
    pub r38_pauses_count: bool,
}

impl Rules {
    pub const ALL: Self = Self {
        r1_from_the_sending: true,
        r2_an_empty_table_waits: true,
        r2a_a_quorum_says: true,
        r2a_a_start_counts: true,
        r2a_an_ack_is_recorded: true,
        r4_judging_withholds: true,
        r4_a_grant_names_the_log: true,
        r11_acks_own_term: true,
        r11_an_ack_names_its_check: true,
        r11_a_quorum_acks: true,
        r13_released_first: true,
        r14_never_expires: true,
        r15_narrowed_first: true,
        r15_widened_last: true,
        r15_by_a_confirmed_leader: true,
        r16_freeze: true,
        r16_read_after_freeze: true,
        r17_blank_refuses: true,
        hold: true,
        r38_pauses_count: true,
    };
}

/// Bounds on the state space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Two, with a tie-break record, or three.
    pub servers: usize,
    pub time: Time,
    pub term: u8,
    pub log: u8,
    pub crashes: u8,
    pub cuts: u8,
    pub pauses: u8,
    /// How often the record is lost (or expires, if it can).
    pub losses: u8,
    /// Clients' writes.
    pub writes: u8,
    /// Restarts of the node alone count as crashes; changes of voters are tried.
    pub changes: bool,
    /// Replies to log replication can be lost.
    pub lost_answers: bool,
    /// Elections can fail.
    pub vain_elections: bool,
    /// Groups are moved by an operator.
    pub moves: bool,
    /// A new leader asks its voters when they last answered another leader (R2a).
    pub asks: bool,
    /// Leaders confirm themselves by quorum checks instead of Raft's rounds (R11). To keep the states few, they
    /// grant leases only to themselves then: the group's owner is always a present or former leader.
    pub quorum_checks: bool,
}
