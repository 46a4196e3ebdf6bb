//! Runs protocols in virtual time with simulated faults. All randomness comes from one seed.

mod cluster;
pub mod golden;

pub use self::cluster::{
    Change, Counts, DropReason, Envelope, FaultProfile, FaultRate, MessageId, NodeStatus,
    Simulator, Step,
};
