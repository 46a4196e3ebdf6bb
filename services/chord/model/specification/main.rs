//! Checks the specification of Chord's voting, and that the real nodes follow it.

mod checks;
mod clients;
mod rules;
mod set;
mod state;
mod traces;
mod voting;
