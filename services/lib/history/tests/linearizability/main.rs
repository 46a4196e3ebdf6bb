//! Tests of the search with the models of a register and of a store.

mod register;
mod store;
